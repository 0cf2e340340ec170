"""
Backfill: a new member that received a snapshot downloads the log while it works.

It asks the peer that sent the snapshot, because the entries carry that peer's local numbers. Each
part is committed before the next is requested, so the download resumes after a crash. If that peer
is gone and another has the whole log, the transferred data is discarded and fetched again by
anti-entropy.
"""

from __future__ import annotations

from collections.abc import Callable
from io import BytesIO
from typing import Final

from capability.ids import WORKNODE_BYTES, NodeKey
from capability.keys import PUBLIC_BYTES
from crdt.classes import define, field
from mesh.core.chunks import ENTRIES, META_BEHIND, TOUCHES, read_pieces, split
from mesh.core.effects import Effect, Log, Persist, Send
from mesh.core.inputs import Now
from mesh.core.ports import LogReader, Peer
from mesh.core.records import PutLent, PutMeta, PutTouches, Record
from mesh.replica.bootstrap.sender import FEATURE_STATES, BorrowPart, Lent
from mesh.replica.replica import Replica
from mesh.replica.state.entry_store import META_FALSE

#: Delay before the backfill starts, so that it does not slow the member's first task. An estimate.
FIRST_MS: Final = 2_000
#: Interval between requests for a link to the sender. Shorter than `NEEDED_MS`, for which a
#: requested link is kept.
REACH_MS: Final = 2_500
#: The sender is considered gone after being unreachable this long while other peers are reachable.
#: An estimate, long enough for a machine to restart.
GONE_MS: Final = 60_000
#: Size of an incomplete chunk: the largest entry plus the rest of its bundle.
PIECE_BYTES_MAX: Final = 8 * 1024 * 1024
#: A probe for other peers. Only one with a complete, verified log offers this range.
_WHOLE: Final = BorrowPart(1, 1)
_NUMBER_BYTES: Final = 8


def behind(lender: NodeKey, after: int) -> PutMeta:
    """Return the record that marks the log after entry *after* as still due from *lender*."""
    return PutMeta(META_BEHIND, lender + after.to_bytes(_NUMBER_BYTES, "big"))


@define
class Following:
    """Requests the missing part of the log. Idle on a node that has all of it."""

    replica: Replica
    encode: Callable[[BorrowPart], bytes]
    #: Opens or keeps a link to a node.
    reach: Callable[[NodeKey, Now], list[Effect]]
    lender: NodeKey = NodeKey(b"")
    after: int = 0
    #: The link to the sender, and links to other peers that may have the log.
    link: int | None = None
    others: set[int] = field(factory=set)
    deadline: int | None = None
    hears: tuple[type, ...] = (Lent,)
    _asked: BorrowPart | None = None
    _begun: bytes = b""
    _gone_ms: int | None = None

    @classmethod
    def load(
        cls,
        replica: Replica,
        reader: LogReader,
        encode: Callable[[BorrowPart], bytes],
        reach: Callable[[NodeKey, Now], list[Effect]],
    ) -> Following:
        """Restore the backfill position from storage."""
        said = reader.meta(META_BEHIND) or b""
        lender, after = NodeKey(said[:PUBLIC_BYTES]), int.from_bytes(said[PUBLIC_BYTES:], "big")
        return cls(replica, encode, reach, lender, after, deadline=0 if lender else None)

    def ready(self, link: int, peer: Peer, now: Now) -> list[Effect]:
        """Schedule a request if the new link leads to the sender."""
        if not self.lender:
            return []
        if not peer.features & FEATURE_STATES:
            return []
        if peer.key != self.lender:
            self.others.add(link)
            return []
        self.link, self._asked, self._begun, self._gone_ms = link, None, b"", None
        self.deadline = now.mono_ms + FIRST_MS
        return []

    def closed(self, link: int) -> None:
        self.others.discard(link)
        if link == self.link:
            self.link, self._asked = None, None
            self.deadline = 0

    def tick(self, now: Now) -> list[Effect]:
        """Send a request if one is due, or try to reach a peer that can answer it."""
        if self.deadline is None or now.mono_ms < self.deadline:
            return []
        if self.link is not None:
            # After the first request, the responses set the pace.
            self.deadline = None
            return [] if self._asked is not None else self._ask()
        self.deadline = now.mono_ms + REACH_MS
        if not self.others:
            self._gone_ms = None
        elif self._gone_ms is None:
            self._gone_ms = now.mono_ms + GONE_MS
        elif now.mono_ms >= self._gone_ms:
            # Check first: they may be new members too, leaving this as the only copy.
            asked = [Send(link, self.encode(_WHOLE)) for link in sorted(self.others)]
            return [*self.reach(self.lender, now), *asked]
        return self.reach(self.lender, now)

    def _ask(self) -> list[Effect]:
        assert self.link is not None
        if self._asked is None:
            self._asked = BorrowPart(self.after, self.replica.held.lent_n)
        return [Send(self.link, self.encode(self._asked))]

    def handle(self, link: int, message: Lent, now: Now) -> list[Effect]:
        """Handle the next part of the log, or its end."""
        if link in self.others and self.link is None and self.lender and not message.done:
            return self._give_up("the peer that sent the state is gone")
        if link != self.link or self._asked is None:
            return []
        if message.done:
            return self._end(now)
        whole, self._begun = split(self._begun + message.data)
        try:
            records = self._read(whole)
        except (TypeError, ValueError) as error:
            return self._give_up(str(error))
        kept = [Persist((*records, behind(self.lender, self.after)))] if records else []
        return [*kept, *self.reach(self.lender, now), *self._ask()]

    def _read(self, pieces: bytes) -> list[Record]:
        """Decode chunks into records. Raises TypeError or ValueError if they are malformed."""
        if len(self._begun) > PIECE_BYTES_MAX:
            raise ValueError(f"chunk larger than {PIECE_BYTES_MAX} bytes")
        records: list[Record] = []
        until = self.replica.held.lent_n
        for kind, *fields, data in read_pieces(BytesIO(pieces)):
            if kind == ENTRIES:
                first, last = fields
                if first != self.after + 1 or not first <= last <= until:
                    raise ValueError(f"entries {first} to {last} follow entry {self.after}")
                records.append(PutLent(first, last, data))
                self.after = last
            elif kind == TOUCHES:
                if any(len(node) != WORKNODE_BYTES or n > until for node, n, _ in fields):
                    raise ValueError("the index refers to other entries")
                records.append(PutTouches(tuple(fields)))
            else:
                raise ValueError(f"unexpected chunk kind {kind}")
        return records

    def _end(self, now: Now) -> list[Effect]:
        self._asked = None
        if self.after < self.replica.held.lent_n:
            # The sender is busy, or has restarted its own bootstrap.
            self.deadline = now.mono_ms + REACH_MS
            return []
        # The whole log is on disk: each part was committed before the next was requested.
        self.lender, self.deadline = NodeKey(b""), None
        self.replica.held.is_behind = False
        return [Persist((PutMeta(META_BEHIND, b""),)), Log("info", "loan.whole", ())]

    def _give_up(self, why: str) -> list[Effect]:
        # The bootstrap verifier sees this mark and rebuilds the engine without the data.
        self.lender, self.deadline, self._asked = NodeKey(b""), None, None
        return [Persist((PutMeta(META_FALSE, why.encode()),))]
