"""
Lending: a new member of a large mesh is given the whole log and its fold, to be at work at once.

It asks for one part after the other, on a link of its own, and looks at all signatures afterwards.
Mostly the state comes first, and the log while the member works
(`mesh.replica.bootstrap.backfill`). A small log comes as quickly by repair, which believes nothing
that it has not checked.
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

#: In the hello: this node lends its log.
FEATURE_LOANS: Final = 2
#: It also lends the state alone, and the log after it.
FEATURE_STATES: Final = 4
#: Fewer entries are not lent: repair brings them within two seconds.
LENT_ENTRIES_MIN: Final = 4_096
#: Of so many entries one may be younger than the snapshot that is lent: the new member folds these.
TAIL_DIVISOR: Final = 512
#: A part has less than twice so many bytes, which fits one message.
PART_BYTES: Final = 480 * 1024
#: Loans at once; each holds a snapshot in memory.
LOANS_MAX: Final = 4
#: Who was lent the state asks for the log every few seconds. If not for so long, it has given up.
OWED_MS: Final = 30_000


@frozen
class Borrow:
    """Give me the next part."""


@frozen
class BorrowPart:
    """Give me the next part of the log after entry *after* up to *until*; of the state at 0."""

    after: int
    until: int


@frozen
class Lent:
    """The next part of the stream; *done* is said with nothing, after the last or instead of it."""

    data: bytes
    done: bool


def read_borrow(fields: tuple[Value, ...]) -> Borrow:
    """The question in its fields. Raises FormError."""
    record(fields, 0, "borrow")
    return Borrow()


def read_part(fields: tuple[Value, ...]) -> BorrowPart:
    """The question in its fields. Raises FormError."""
    after, until = record(fields, 2, "borrow part")
    return BorrowPart(unsigned(after, "after"), unsigned(until, "until"))


def read_lent(fields: tuple[Value, ...]) -> Lent:
    """The answer in its fields. Raises FormError."""
    data, done = record(fields, 2, "lent")
    if type(done) is not bool:
        raise FormError(f"done: expected a flag, got {done!r:.80}")
    return Lent(binary(data, "lent", most=MESSAGE_BYTES_MAX), done)


@define
class Lending:
    """Answers who borrows."""

    replica: Replica
    reader: LogReader
    encode: Callable[[Lent], bytes]
    #: What was asked for on each link, and what of that is still to be sent.
    loans: dict[int, tuple[Borrow | BorrowPart, Iterator[bytes]]] = field(factory=dict)
    #: Who is at the other end of each link.
    peers: dict[int, NodeKey] = field(factory=dict)
    #: When members last asked for a part who do not have all of the log yet.
    asked_ms: dict[NodeKey, int] = field(factory=dict)

    hears: tuple[type, ...] = (Borrow, BorrowPart)
    deadline: int | None = None

    def ready(self, link: int, peer: Peer, now: Now) -> list[Effect]:
        self.peers[link] = peer.key
        if peer.key in self.asked_ms:
            self.asked_ms[peer.key] = now.mono_ms
        return []

    def closed(self, link: int) -> None:
        self.loans.pop(link, None)
        self.peers.pop(link, None)

    def owed(self, now: Now) -> frozenset[NodeKey]:
        """Members who say that they hold everything, and still wait for the log of it."""
        since_ms = now.mono_ms - OWED_MS
        return frozenset(key for key, at_ms in self.asked_ms.items() if at_ms > since_ms)

    def tick(self, now: Now) -> list[Effect]:  # noqa: ARG002 - as declared
        return []

    def handle(
        self,
        link: int,
        message: Borrow | BorrowPart,
        now: Now,
    ) -> list[Effect]:
        """The next part; on the first question none yet, and a fresh snapshot if one is needed."""
        peer = self.peers[link]
        if peer in self.asked_ms:
            self.asked_ms[peer] = now.mono_ms
        asked, left = self.loans.get(link, (None, iter(())))
        if asked == message:
            part = next(left, b"")
            if not part and isinstance(message, BorrowPart) and message.until:
                # That link stays, and this is no loan any more.
                del self.loans[link], self.asked_ms[peer]
            return [Send(link, self.encode(Lent(part, done=not part)))]
        if not self._lends(link, message):
            return [Send(link, self.encode(Lent(b"", done=True)))]
        effects: list[Effect] = []
        if isinstance(message, BorrowPart):
            self.asked_ms[peer] = now.mono_ms
        if isinstance(message, BorrowPart) and message.until:
            pieces = self.reader.lend_log(message.after, message.until)
        else:
            # It begins with what is on disk when the second question comes.
            is_whole = isinstance(message, Borrow)
            pieces = self.reader.lend() if is_whole else self.reader.lend_state()
            effects += self.replica.snapshot(least=max(1, self.replica.table.last // TAIL_DIVISOR))
        self.loans[link] = message, parts_of(pieces)
        return [*effects, Send(link, self.encode(Lent(b"", done=False)))]

    def _lends(self, link: int, message: Borrow | BorrowPart) -> bool:
        replica, held = self.replica, self.replica.held
        is_small = replica.table.last < LENT_ENTRIES_MIN
        # Who is lent something itself has not looked at all of it.
        if is_small or len(self.loans.keys() - {link}) >= LOANS_MAX or held.lent_n:
            return False
        if isinstance(message, Borrow):
            return True
        if message.until:
            return message.after <= message.until <= replica.table.last
        # What a start folds again needs the log.
        return not (held.table.adopted or held.table.parked or replica.forked())


def parts_of(pieces: Iterator[bytes]) -> Iterator[bytes]:
    """The same bytes in parts of `PART_BYTES` or somewhat more, the last of what there is."""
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
