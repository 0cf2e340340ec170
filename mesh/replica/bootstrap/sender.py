"""
The sending side of bootstrap: transfers the state and log to a new member of a large mesh.

The new member requests one part at a time on a dedicated link and verifies the signatures
afterwards. Usually the state goes first, and the log follows while the member works
(`mesh.replica.bootstrap.backfill`). A small log is left to anti-entropy, which is as fast and
verifies everything up front.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from capability.errors import FormError
from capability.form import binary, record, unsigned
from capability.ids import NodeKey
from crdt.classes import define, field, frozen
from crdt.codec import Value
from mesh.core.effects import Effect, Send
from mesh.core.inputs import Now
from mesh.core.limits import MESSAGE_BYTES_MAX
from mesh.core.ports import LogReader, Peer
from mesh.replica.replica import Replica

#: Hello feature bit: this node can transfer its log.
FEATURE_BOOTSTRAP: Final = 2
#: Hello feature bit: it can also transfer the state first and the log later.
FEATURE_STATES: Final = 4
#: Hello feature bit: it can read a snapshot that refers to pages of finished tasks.
FEATURE_PAGED_STATES: Final = 64
#: Hello feature bit: it can also read a snapshot whose pages hold files and results.
FEATURE_EVICTED_FILES: Final = 128
#: Smaller logs are not transferred; anti-entropy delivers them within two seconds.
BOOTSTRAP_ENTRIES_MIN: Final = 4_096
#: At most one entry in this many may be newer than the snapshot. The new member applies these.
TAIL_DIVISOR: Final = 512
#: A part is smaller than twice this size, so it fits one message.
PART_BYTES: Final = 480 * 1024
#: Concurrent transfers. Each keeps a snapshot in memory.
TRANSFERS_MAX: Final = 4
#: A backfilling member sends a request every few seconds. After this much silence it has given up.
BACKFILL_TIMEOUT_MS: Final = 30_000


@frozen
class BootstrapRequest:
    """A request for the next part."""


@frozen
class RangeRequest:
    """A request for the next part of the log in (*after*, *until*], or of the state if 0."""

    after: int
    until: int


@frozen
class BootstrapData:
    """The next part of the stream. *done*, with no data, marks the end or a refusal."""

    data: bytes
    done: bool


def read_bootstrap_request(fields: tuple[Value, ...]) -> BootstrapRequest:
    """Decode a `BootstrapRequest`. Raises FormError."""
    record(fields, 0, "borrow")
    return BootstrapRequest()


def read_range_request(fields: tuple[Value, ...]) -> RangeRequest:
    """Decode a `RangeRequest`. Raises FormError."""
    after, until = record(fields, 2, "borrow part")
    return RangeRequest(unsigned(after, "after"), unsigned(until, "until"))


def read_bootstrap_data(fields: tuple[Value, ...]) -> BootstrapData:
    """Decode a `BootstrapData`. Raises FormError."""
    data, done = record(fields, 2, "lent")
    if type(done) is not bool:
        raise FormError(f"a bootstrap message's `done` must be a boolean, got {done!r:.80}")
    return BootstrapData(binary(data, "lent", most=MESSAGE_BYTES_MAX), done)


@define
class BootstrapSender:
    """Streams this node's snapshot and log to new members that request them."""

    replica: Replica
    reader: LogReader
    encode: Callable[[BootstrapData], bytes]
    #: The request on each link, and its remaining parts.
    transfers: dict[int, tuple[BootstrapRequest | RangeRequest, Iterator[bytes]]] = field(
        factory=dict
    )
    #: The peer on each link.
    peers: dict[int, Peer] = field(factory=dict)
    #: When each member that still lacks part of the log last sent a request.
    asked_ms: dict[NodeKey, int] = field(factory=dict)

    message_types: tuple[type, ...] = (BootstrapRequest, RangeRequest)
    deadline: int | None = None

    def ready(self, link: int, peer: Peer, now: Now) -> list[Effect]:
        self.peers[link] = peer
        if peer.key in self.asked_ms:
            self.asked_ms[peer.key] = now.mono_ms
        return []

    def closed(self, link: int) -> None:
        self.transfers.pop(link, None)
        self.peers.pop(link, None)

    def backfilling_members(self, now: Now) -> frozenset[NodeKey]:
        """Return the members that report a full frontier but are still backfilling the log."""
        since_ms = now.mono_ms - BACKFILL_TIMEOUT_MS
        return frozenset(key for key, at_ms in self.asked_ms.items() if at_ms > since_ms)

    def tick(self, now: Now) -> list[Effect]:  # noqa: ARG002 - as declared
        return []

    def handle(
        self,
        link: int,
        message: BootstrapRequest | RangeRequest,
        now: Now,
    ) -> list[Effect]:
        """
        Respond to a new member's request with the next part of the snapshot or log.

        The first request of a transfer gets an empty part, and triggers a fresh snapshot if needed.
        """
        peer = self.peers[link].key
        if peer in self.asked_ms:
            self.asked_ms[peer] = now.mono_ms
        asked, left = self.transfers.get(link, (None, iter(())))
        if asked == message:
            part = next(left, b"")
            if not part and isinstance(message, RangeRequest) and message.until:
                # The link stays open, but the transfer is over.
                del self.transfers[link], self.asked_ms[peer]
            return [Send(link, self.encode(BootstrapData(part, done=not part)))]
        if not self._can_serve(link, message):
            return [Send(link, self.encode(BootstrapData(b"", done=True)))]
        effects: list[Effect] = []
        if isinstance(message, RangeRequest):
            self.asked_ms[peer] = now.mono_ms
        if isinstance(message, RangeRequest) and message.until:
            pieces = self.reader.export_log(message.after, message.until)
        else:
            # The stream starts from what is on disk when the second request arrives.
            is_whole = isinstance(message, BootstrapRequest)
            pieces = self.reader.export_all() if is_whole else self.reader.export_state()
            effects += self.replica.snapshot(least=max(1, self.replica.table.last // TAIL_DIVISOR))
            if self.replica.store.pages and not self.peers[link].features & FEATURE_EVICTED_FILES:
                # The new member cannot read the snapshot, and gets the log by anti-entropy.
                self.asked_ms.pop(peer, None)
                return [*effects, Send(link, self.encode(BootstrapData(b"", done=True)))]
        self.transfers[link] = message, parts_of(pieces)
        return [*effects, Send(link, self.encode(BootstrapData(b"", done=False)))]

    def _can_serve(self, link: int, message: BootstrapRequest | RangeRequest) -> bool:
        replica, entry_store = self.replica, self.replica.entry_store
        is_small = replica.table.last < BOOTSTRAP_ENTRIES_MIN
        # A node with unverified bootstrap data of its own must not pass it on.
        if (
            is_small
            or len(self.transfers.keys() - {link}) >= TRANSFERS_MAX
            or entry_store.unverified_n
        ):
            return False
        if isinstance(message, BootstrapRequest):
            return True
        if message.until:
            return message.after <= message.until <= replica.table.last
        # Entries that are reapplied at start-up need the log.
        return not (entry_store.table.adopted or entry_store.table.parked or replica.forked())


def parts_of(pieces: Iterator[bytes]) -> Iterator[bytes]:
    """Regroup a byte stream into parts of at least `PART_BYTES`; the last may be shorter."""
    found: list[memoryview] = []
    size = 0
    for piece in pieces:
        view = memoryview(piece)
        for at in range(0, len(view), PART_BYTES):
            found.append(view[at : at + PART_BYTES])
            size += len(found[-1])
            if size >= PART_BYTES:
                yield b"".join(found)
                found, size = [], 0
    if found:
        yield b"".join(found)
