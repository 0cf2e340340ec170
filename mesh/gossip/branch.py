"""
Fetching the selected branch of a forked lane: headers first, then entries.

The head that a node advertises for a forked lane covers one branch. A node that followed another
branch lacks the selected one from an unknown position, so it requests headers from the tip down.
The pin names the tip and each header names its predecessor, so a peer cannot substitute other
entries. The entries are then requested by id, lowest first, and the replica accepts them even if
the lane has reached its size limit.

Source: docs/development/formats/wire.md §Forks.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from itertools import islice

from capability.entry import SignedHeader
from crdt.classes import define, field
from mesh.gossip.bisect import SearchFailed
from mesh.gossip.limits import BRANCH_IDS_MAX, HEADERS_MAX, IDS_MAX
from mesh.gossip.ranges import LaneKey


@define
class BranchFetch:
    """
    The download from one peer of a forked lane's selected branch.

    The download walks the entry headers from the branch's newest entry back to one that is stored
    locally, and is abandoned if the walk is incomplete at *until_ms*. Only the oldest
    `BRANCH_IDS_MAX` entry ids are kept; once those entries are stored, the walk restarts. These
    limits are needed because a malicious author can sign a branch of any length.
    """

    key: LaneKey
    seq: int
    tip: bytes
    until_ms: int
    request: int = -1
    requested: tuple[int, ...] = ()
    #: The known ids that are not stored yet, from the tip downwards.
    ids: deque[bytes] = field(factory=lambda: deque(maxlen=BRANCH_IDS_MAX))
    #: How many positions the walk has covered, including the tip.
    depth: int = 0
    #: Whether the walk has reached a stored entry.
    is_walk_complete: bool = False
    _next: bytes = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._next = self.tip

    def next_request(self, request: int) -> tuple[int, ...]:
        """Return the next log positions whose headers to request, ascending within the batch."""
        top = self.seq - self.depth
        self.requested = tuple(range(max(top - HEADERS_MAX + 1, 1), top + 1))
        self.request = request
        return self.requested

    def on_headers(
        self,
        headers: Sequence[SignedHeader | None],
        is_stored: Callable[[int, bytes], bool],
    ) -> SearchFailed | None:
        """
        Check that a peer's entry headers continue the branch's hash chain, and record their ids.

        *is_stored* reports whether the entry with a sequence number and id is stored locally; the
        walk back from the tip ends there. Return a failure if the headers do not fit, else None.
        """
        if len(headers) != len(self.requested):
            return SearchFailed(f"expected {len(self.requested)} headers, got {len(headers)}")
        for seq, signed in zip(reversed(self.requested), reversed(headers), strict=True):
            if signed is None or signed.id != self._next or signed.header.seq != seq:
                return SearchFailed(f"no header of the branch at {seq}")
            self.ids.append(signed.id)
            self.depth += 1
            self._next = signed.header.prev
            if is_stored(seq - 1, self._next):
                self.is_walk_complete = True
                return None
        return SearchFailed("the branch has no valid start") if self.requested[0] == 1 else None

    def missing(self, is_stored: Callable[[int, bytes], bool]) -> tuple[bytes, ...]:
        """Return the next ids to request, lowest first, dropping those that are now stored."""
        while self.ids and is_stored(self.seq - self.depth + 1, self.ids[-1]):
            self.ids.pop()
            self.depth -= 1
        return tuple(islice(reversed(self.ids), IDS_MAX))
