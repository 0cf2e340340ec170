"""
Fetching the selected (pinned) branch of a forked log: headers first, then entries.

A forked lane's row covers one branch. A node that followed another branch lacks it from an unknown
position, so it requests headers from the tip down. The pin names the tip and each header names its
predecessor, so a peer cannot substitute other entries. The entries are then requested by id, lowest
first, and the replica accepts them even if the lane is full.

Source: docs/internals/formats/wire.md §Forks.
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
    The download of one branch of a forked log from one peer.

    The downward walk is abandoned if it is incomplete at *until_ms*. Only the lowest
    `BRANCH_IDS_MAX` ids are kept; once those are stored, the walk restarts from the tip. These
    limits are needed because a pin can name any seq, and a peer can fabricate its own headers.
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
    is_whole: bool = False
    _next: bytes = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._next = self.tip

    def ask(self, request: int) -> tuple[int, ...]:
        """Return the seqs of the headers to request."""
        top = self.seq - self.depth
        self.requested = tuple(range(max(top - HEADERS_MAX + 1, 1), top + 1))
        self.request = request
        return self.requested

    def answer(
        self,
        headers: Sequence[SignedHeader | None],
        is_stored: Callable[[int, bytes], bool],
    ) -> SearchFailed | None:
        """Process the requested headers. *is_stored* tells whether (seq, id) is stored."""
        if len(headers) != len(self.requested):
            return SearchFailed(f"{len(headers)} headers for {len(self.requested)} numbers")
        for seq, signed in zip(reversed(self.requested), reversed(headers), strict=True):
            if signed is None or signed.id != self._next or signed.header.seq != seq:
                return SearchFailed(f"no header of the branch at {seq}")
            self.ids.append(signed.id)
            self.depth += 1
            self._next = signed.header.prev
            if is_stored(seq - 1, self._next):
                self.is_whole = True
                return None
        return SearchFailed("a branch that begins nowhere") if self.requested[0] == 1 else None

    def missing(self, is_stored: Callable[[int, bytes], bool]) -> tuple[bytes, ...]:
        """Return the next ids to request, lowest first, dropping those that are now stored."""
        while self.ids and is_stored(self.seq - self.depth + 1, self.ids[-1]):
            self.ids.pop()
            self.depth -= 1
        return tuple(islice(reversed(self.ids), IDS_MAX))
