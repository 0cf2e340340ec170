"""The effect of a new entry or fork proof on the validity of other entries."""

from __future__ import annotations

from capability.ids import NodeKey
from capability.lane import LaneKey
from crdt.classes import frozen

__all__ = ["NOTHING", "Change"]


@frozen
class Change:
    """
    Which entries need revalidation after an entry or a proof of a fork was stored.

    All fields are sorted. The new entry, and the fact that its own lane grew, are not listed.

    - `leaves`: ids of grants; revalidate every entry written under one.
    - `lanes`: forked lanes; recompute their last valid entry, and revalidate from `fork_seq` on.
    - `ended`: data lanes whose end moved. The matching pair in `between` gives the affected seqs,
      excluding the first and including the second.
    - `introduced`, `dropped`: authors whose entries are now accepted, or no longer accepted.
    - `forked`: lanes for which a fork, or an earlier one, has just been proved.
    """

    leaves: tuple[bytes, ...] = ()
    lanes: tuple[LaneKey, ...] = ()
    introduced: tuple[NodeKey, ...] = ()
    forked: tuple[LaneKey, ...] = ()
    dropped: tuple[bytes, ...] = ()
    ended: tuple[LaneKey, ...] = ()
    between: tuple[tuple[int, int], ...] = ()

    def __bool__(self) -> bool:
        return self != NOTHING


NOTHING = Change()
