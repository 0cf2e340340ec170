"""
How often a field was changed by two who did not know of each other.

Whoever changes a field of level `auto` writes a tally beside it, in place of those that he has
seen. When there are several, their writers had not seen each other's: they met. So it is known from
the Worknode alone, and nobody looks through the log.
"""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from capability.values import TAG_LIST, Value
from crdt.cells import MULTI, DotCell
from crdt.classes import frozen
from mesh.core.writes import SetMulti
from mesh.worknode.store import Store

#: Names of the cells that hold the tallies.
TALLY_PREFIX: Final = "_met:"
#: Changes that a tally remembers; then each of them counts half, so that what is long ago fades.
CHANGES_MAX: Final = 64
#: Worknodes of the same kind and place that are looked at besides. A guess.
BESIDE_MAX: Final = 64


@frozen
class Tally:
    """Of so many *changes* so many *met* another one."""

    changes: int = 0
    met: int = 0

    def plus(self, other: Tally) -> Tally:
        """Both together."""
        return Tally(self.changes + other.changes, self.met + other.met)

    def to_value(self) -> Value:
        """As the cell holds it."""
        return (TAG_LIST, self.changes, self.met)

    @classmethod
    def from_value(cls, value: Value) -> Tally:
        """Read what `to_value` made; nothing of anything else."""
        match value:
            case (0, int(changes), int(met)) if 0 <= met <= changes <= CHANGES_MAX:
                return cls(changes, met)
        return cls()


def tally_of(store: Store, node: WorknodeId, name: str) -> Tally:
    """That of one field of one Worknode."""
    cell = store.cell(node, (NS_PLAIN, TALLY_PREFIX + name, MULTI))
    values = [value for _, value in cell.dots.values()] if isinstance(cell, DotCell) else []
    if not values:
        return Tally()
    tallies = list(map(Tally.from_value, values))
    others = len(tallies) - 1
    # They have most of their past in common.
    changes = max(one.changes for one in tallies) + others
    return _faded(Tally(changes, min(changes, max(one.met for one in tallies) + others)))


def _faded(tally: Tally) -> Tally:
    while tally.changes > CHANGES_MAX:
        tally = Tally(tally.changes // 2, tally.met // 2)
    return tally


def counted(store: Store, node: WorknodeId, name: str, *, has_met: bool = False) -> SetMulti:
    """One more change of the field; *has_met*: voters have said that another came first."""
    tally = _faded(tally_of(store, node, name).plus(Tally(1, int(has_met))))
    return SetMulti(node, NS_PLAIN, TALLY_PREFIX + name, tally.to_value())


def tally_beside(store: Store, node: WorknodeId, name: str) -> Tally:
    """That of *node*, and of the last ones of its kind that stand beside it."""
    found, creation = tally_of(store, node, name), store.creation(node)
    parent = store.parent(node)
    if creation is None or parent is None:
        return found
    for other in store.siblings(parent)[-BESIDE_MAX:]:
        known = store.creation(other)
        if other != node and known is not None and known[1].kind == creation[1].kind:
            found = found.plus(tally_of(store, other, name))
    return found
