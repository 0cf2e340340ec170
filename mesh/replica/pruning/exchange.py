"""
The peer protocol of pruning: members offer the order that they have, and serve what it keeps.

A mesh that has never pruned sends none of these messages.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable
from typing import Final

from capability.errors import FormError
from capability.form import array, binary, fixed, record, unsigned
from capability.ids import ID_BYTES, NodeKey
from capability.limits import ENTRY_BYTES_MAX
from capability.pruning import Order, Pruning, read_order
from crdt.classes import define, field, frozen
from crdt.codec import Value, decode, encode
from crdt.errors import CodecError
from mesh.core.compression import inflate
from mesh.core.durations import span
from mesh.core.effects import Effect, Reply, Send
from mesh.core.errors import MeshError, NotHereYet, ProtocolViolation, Unavailable
from mesh.core.inputs import FetchKept, Now, Wanted
from mesh.core.limits import CONGESTED_MS_MAX, MESSAGE_BYTES_MAX, SKEW_MS_MAX
from mesh.core.ports import Peer
from mesh.replica.pruning.safeguards import PruningRefused
from mesh.replica.replica import Replica

#: Entries per request.
IDS_MAX: Final = 256
#: An answer ends with the entry that reaches this size. A slow line carries it within `ANSWER_MS`.
PART_BYTES: Final = 128 * 1024
_ANSWER_BYTES_MAX: Final = 2 * (PART_BYTES + ENTRY_BYTES_MAX)
#: Shorter than a request may take in the driver.
ANSWER_MS: Final = 20_000
#: The pause after a failed attempt, which doubles up to the maximum. A refusal gets the maximum.
RETRY_MS_MIN: Final = 1_000
RETRY_MS_MAX: Final = 3_600_000
CLOCK_RETRY_MS: Final = 5_000


@frozen
class Offer:
    """The sender has pruned its log by this order."""

    order: Order


@frozen
class GetKept:
    """A request, which `Kept` answers with the same *number*."""

    number: int
    wanted: Wanted


@frozen
class Kept:
    """A part of the manifest, or the first of the wanted entries. Empty if the sender has none."""

    number: int
    parts: tuple[bytes, ...]


PruningMessage = Offer | GetKept | Kept


def write_message(message: PruningMessage) -> tuple[Value, ...]:
    match message:
        case Offer(order):
            return order.value()
        case GetKept(number, wanted):
            return number, wanted.digest, wanted.offset, wanted.ids
        case Kept(number, parts):
            # Blanked bodies are mostly padding.
            return number, zlib.compress(encode(parts), 1)


def read_offer(fields: tuple[Value, ...]) -> Offer:
    return Offer(read_order(fields))


def read_get_kept(fields: tuple[Value, ...]) -> GetKept:
    number, digest, offset, listed = record(fields, 4, "get kept")
    ids = tuple(fixed(it, ID_BYTES, "id") for it in array(listed, "ids", most=IDS_MAX))
    wanted = Wanted(fixed(digest, ID_BYTES, "digest"), unsigned(offset, "offset"), ids)
    return GetKept(unsigned(number, "number"), wanted)


def read_kept(fields: tuple[Value, ...]) -> Kept:
    number, packed = record(fields, 2, "kept")
    try:
        data = inflate(binary(packed, "kept", most=MESSAGE_BYTES_MAX), _ANSWER_BYTES_MAX)
        listed = array(decode(data, size_max=_ANSWER_BYTES_MAX), "kept", most=IDS_MAX)
    except CodecError as error:
        raise FormError(f"malformed kept: {error}") from error
    parts = tuple(binary(part, "kept", most=ENTRY_BYTES_MAX) for part in listed)
    return Kept(unsigned(number, "number"), parts)


@define
class Attempt:
    """This node's progress with an offered order."""

    order: Order
    #: Set once the manifest has arrived.
    pruning: Pruning | None = None
    #: Why the last try failed, how many have, and when the next is due.
    error: MeshError | None = None
    failures: int = 0
    retry_ms: int = 0

    def fail(self, error: MeshError, now: Now) -> None:
        pause_ms = min(RETRY_MS_MIN << min(self.failures, 32), RETRY_MS_MAX)
        self.error, self.failures = error, self.failures + 1
        is_refused = isinstance(error, PruningRefused)
        self.retry_ms = now.mono_ms + (RETRY_MS_MAX if is_refused else pause_ms)

    def postpone_if_ahead(self, now: Now) -> bool:
        """
        Wait for this node's clock if the order is too far ahead of it, and return whether it is.

        A pruning restates what it keeps in entries of its own time. They would be parked, and until
        they are due, this node would have an empty tree.
        """
        ahead_ms = self.order.at_ms - now.wall_ms
        if ahead_ms <= SKEW_MS_MAX:
            return False
        self.error = Unavailable(
            f"the pruning is dated {span(ahead_ms // 1_000)} ahead of this node's clock",
            hint="correct the clock of this machine or of the keeper; the node then follows it",
        )
        self.failures += 1
        self.retry_ms = now.mono_ms + CLOCK_RETRY_MS
        return True


@define
class Prunings:
    """Tracks the orders that peers offer, and carries a rewrite's requests to them."""

    replica: Replica
    encode: Callable[[PruningMessage], bytes]
    pin_link: Callable[[NodeKey, Now], list[Effect]]
    peers: dict[int, NodeKey] = field(factory=dict)
    offers: dict[int, Order] = field(factory=dict)
    message_types: tuple[type, ...] = (Offer, GetKept, Kept)
    deadline: int | None = None
    _attempt: Attempt | None = None
    #: The link and the number of the request in flight.
    _asked: tuple[int, int] | None = None
    _asked_ms: int = 0
    #: The encoded manifest, while a peer is downloading it.
    _manifest: bytes = b""

    @property
    def own(self) -> Order | None:
        pruning = self.replica.entry_store.ledger.pruning
        return None if pruning is None else pruning.order

    def attempt(self) -> Attempt | None:
        """Return the state of the latest order that a peer offers and this node should follow."""
        later = filter(self.is_later, self.offers.values())
        order = max(later, key=lambda it: (it.generation, it.digest), default=None)
        if order is None:
            return None
        if self._attempt is None or self._attempt.order != order:
            self._attempt = Attempt(order)
        return self._attempt

    def is_later(self, order: Order) -> bool:
        """Whether the current keeper signed *order*, and it supersedes this node's."""
        own = self.own
        is_keeper = self.replica.entry_store.ledger.is_keeper
        if order == own or not is_keeper(order.keeper):
            return False
        return own is None or order.generation > own.generation or not is_keeper(own.keeper)

    def holds_claims(self) -> bool:
        """Whether this node may have missed results that it can now learn only by pruning."""
        if not self.offers or (attempt := self.attempt()) is None:
            return False
        if attempt.pruning is None:
            return True
        ledger = self.replica.entry_store.ledger
        floors = attempt.pruning.manifest.floors.items()
        return any((lane := ledger.lane(*key)) is None or lane.lacks(tip[0]) for key, tip in floors)

    def swapped(self) -> list[Effect]:
        """Offer the order that this node has just followed."""
        self._attempt = None
        self._manifest = b""
        return [effect for link in self.peers for effect in self._offer(link)]

    def ready(self, link: int, peer: Peer, now: Now) -> list[Effect]:  # noqa: ARG002 - as declared
        self.peers[link] = peer.key
        return self._offer(link)

    def _offer(self, link: int) -> list[Effect]:
        return [] if self.own is None else [Send(link, self.encode(Offer(self.own)))]

    def closed(self, link: int) -> None:
        self.peers.pop(link, None)
        self.offers.pop(link, None)
        if self._asked is not None and self._asked[0] == link:
            self.deadline = 0

    def tick(self, now: Now) -> list[Effect]:
        is_due = self.deadline is not None and now.mono_ms >= self.deadline
        return self._give_up() if is_due else []

    def _give_up(self) -> list[Effect]:
        asked = self._asked
        self._asked = None
        self.deadline = None
        return [] if asked is None else [Reply(asked[1], error=_unanswered())]

    def fetch(self, item: FetchKept, now: Now) -> list[Effect]:
        """Ask a peer that offers the order. Each failed attempt moves on to the next peer."""
        effects = self._give_up()
        digest = item.wanted.digest
        links = sorted(link for link, order in self.offers.items() if order.digest == digest)
        if not links:
            return [*effects, Reply(item.request, error=_unanswered())]
        link = links[(self._attempt.failures if self._attempt else 0) % len(links)]
        self._asked, self.deadline = (link, item.request), now.mono_ms + ANSWER_MS
        self._asked_ms = now.mono_ms
        question = Send(link, self.encode(GetKept(item.request, item.wanted)))
        return [*effects, *self.pin_link(self.peers[link], now), question]

    def congested(self, link: int, now: Now) -> None:
        """Restart the wait for an answer on a link that is busy with a large transfer."""
        is_awaited = self._asked is not None and self._asked[0] == link
        if is_awaited and now.mono_ms < self._asked_ms + CONGESTED_MS_MAX:
            self.deadline = now.mono_ms + ANSWER_MS

    def handle(self, link: int, message: PruningMessage, now: Now) -> list[Effect]:
        match message:
            case Offer(order):
                if not order.is_signed(
                    self.replica.mesh_id, self.replica.admission.verifier.verify
                ):
                    raise ProtocolViolation("the offered pruning has a bad signature")
                self.offers[link] = order
                if self._attempt is not None and isinstance(self._attempt.error, Unavailable):
                    # This peer may send what the others did not.
                    soon_ms = now.mono_ms + RETRY_MS_MIN
                    self._attempt.retry_ms = min(self._attempt.retry_ms, soon_ms)
            case GetKept(number, wanted):
                answer = Send(link, self.encode(Kept(number, self._read(wanted))))
                return [*self.pin_link(self.peers[link], now), answer]
            case Kept(number, parts) if self._asked == (link, number):
                self._asked = None
                self.deadline = None
                return [Reply(number, parts)]
        return []

    def _read(self, wanted: Wanted) -> tuple[bytes, ...]:
        entry_store = self.replica.entry_store
        pruning = entry_store.ledger.pruning
        if pruning is None or pruning.order.digest != wanted.digest:
            return ()
        if not wanted.ids:
            manifest = self._manifest or pruning.manifest.encode()
            end = wanted.offset + PART_BYTES
            self._manifest = manifest if end < len(manifest) else b""
            return (manifest[wanted.offset : end],)
        parts = []
        size = 0
        for n in map(entry_store.table.number.get, wanted.ids):
            if n is None or size >= PART_BYTES:
                break
            try:
                parts.append(entry_store.read(n).encode())
            except NotHereYet:
                break
            size += len(parts[-1])
        return tuple(parts)


def _unanswered() -> Unavailable:
    return Unavailable("no peer with the pruning has answered", hint="the node tries again")
