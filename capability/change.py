"""What an entry or proof that came in has changed of what others count for."""

from __future__ import annotations

from capability.ids import NodeKey
from capability.lane import LaneKey
from crdt.classes import frozen

__all__ = ["NOTHING", "Change"]


@frozen
class Change:
    """
    What has to be judged anew after an entry or proof came in; all sorted.

    The entry itself and its lane's row of the frontier are not named: they are new in any case.
    `leaves` are grants: whatever cites one of them. `lanes` are forked: their entries at and after
    `fork_seq`, and their rows of the frontier. `ended` are data lanes that end elsewhere now: their
    entries after the first seq in the same place of `between`, up to the second. `introduced` are
    authors who may be placed from now on and `dropped` those who may not any more, `forked` the
    lanes of which a fork, or an earlier one, is proved only now.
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
