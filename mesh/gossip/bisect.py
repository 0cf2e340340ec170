"""
Bisection: finds the first entry at which two replicas' copies of a lane differ.

The copies agree at sequence number 0 (the mesh id) and differ at *high*. Each request asks for up
to `HEADERS_MAX` signed headers in between, so a lane of n entries takes log₁₇ n requests. Where an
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
    Unverified evidence of a fork: two different entry headers for one position of a log.

    The headers are ordered by id. The caller must verify the author's signature on both, and then
    pass the pair to the replica.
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
    """A search for where a lane differs from a peer's copy: equal at *low*, not at *high*."""

    key: LaneKey
    high: int
    low: int = 0
    request: int = -1
    requested: tuple[int, ...] = ()
    steps: int = 0

    def next_request(self, request: int) -> tuple[int, ...]:
        """
        Choose the log positions whose entry headers to request from the peer next.

        They are spread evenly over the remaining search interval (low, high], and include high.
        """
        width = self.high - self.low
        parts = min(width, HEADERS_MAX)
        self.requested = tuple(self.low + -(-width * i // parts) for i in range(1, parts + 1))
        self.request = request
        self.steps += 1
        return self.requested

    def on_headers(
        self,
        headers: Sequence[SignedHeader | None],
        local_header: Callable[[int], SignedHeader | None],
    ) -> ForkFound | SearchFailed | None:
        """
        Narrow the search with the peer's headers.

        Return the two conflicting headers or the failure, or None if another request is needed. A
        lying peer can only end the search or prolong it to its step limit, because proving a fork
        takes two signatures by the lane's author.
        """
        lane, author = self.key
        if len(headers) != len(self.requested):
            return SearchFailed(f"expected {len(self.requested)} headers, got {len(headers)}")
        for seq, theirs in zip(self.requested, headers, strict=True):
            mine = local_header(seq)
            if mine is None or theirs is None:
                return SearchFailed(f"no header at {seq}")
            if (theirs.header.author, theirs.header.lane, theirs.header.seq) != (author, lane, seq):
                return SearchFailed(f"the header for {seq} belongs to another log or position")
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
