"""
Bisection: finds the first entry at which two replicas' copies of a lane differ.

The copies agree at seq 0 (the mesh id) and differ at *high*. Each request asks for up to
`HEADERS_MAX` signed headers in between, so a lane of n entries takes log₁₇ n requests. Where an
equal position is followed by a different one, the two differing headers prove the fork.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from capability.entry import SignedHeader
from crdt.classes import define, frozen
from mesh.gossip.limits import BISECTION_STEPS_MAX, HEADERS_MAX
from mesh.gossip.ranges import LaneKey


@frozen
class ForkFound:
    """
    Two unverified headers with the same author, lane and seq, ascending by id.

    The receiver must verify both signatures and pass the pair to the replica.
    """

    first: SignedHeader
    second: SignedHeader


@frozen
class SearchFailed:
    """The search found no fork: the copies no longer differ, or the peer did not cooperate."""

    reason: str


def _as_fork(mine: SignedHeader, theirs: SignedHeader) -> ForkFound:
    return ForkFound(mine, theirs) if mine.id < theirs.id else ForkFound(theirs, mine)


@define
class Bisection:
    """A search for where a log differs from a peer's copy: equal at *low*, not at *high*."""

    key: LaneKey
    high: int
    low: int = 0
    request: int = -1
    requested: tuple[int, ...] = ()
    steps: int = 0

    def ask(self, request: int) -> tuple[int, ...]:
        """Return the seqs to request, spread evenly over (low, high] and including high."""
        width = self.high - self.low
        parts = min(width, HEADERS_MAX)
        self.requested = tuple(self.low + -(-width * i // parts) for i in range(1, parts + 1))
        self.request = request
        self.steps += 1
        return self.requested

    def answer(
        self,
        headers: Sequence[SignedHeader | None],
        local_header: Callable[[int], SignedHeader | None],
    ) -> ForkFound | SearchFailed | None:
        """
        Narrow the search with the peer's headers. None means that another request is needed.

        A lying peer can only end the search or prolong it to its limit, because a fork proof needs
        two signatures by the author.
        """
        lane, author = self.key
        if len(headers) != len(self.requested):
            return SearchFailed(f"{len(headers)} headers for {len(self.requested)} numbers")
        for seq, theirs in zip(self.requested, headers, strict=True):
            mine = local_header(seq)
            if mine is None or theirs is None:
                return SearchFailed(f"no header at {seq}")
            if (theirs.header.author, theirs.header.lane, theirs.header.seq) != (author, lane, seq):
                return SearchFailed(f"a header of another lane or number for {seq}")
            if mine.id == theirs.id:
                self.low = seq
                continue
            self.high = seq
            if seq - self.low > 1:
                break
            if mine.header.prev != theirs.header.prev:
                return SearchFailed(f"no common predecessor at {seq}")
            return _as_fork(mine, theirs)
        else:
            return SearchFailed("the copies do not differ")
        return None if self.steps < BISECTION_STEPS_MAX else SearchFailed("too many steps")
