"""
Contention: how often a field was written concurrently.

A writer of a field with the consistency level `auto` also writes a tally, which replaces the
tallies that it has seen. Several live tallies therefore mean concurrent writes. This can be read
from the item alone, without the log.
"""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from capability.values import TAG_LIST, Value
from crdt.cells import MULTI, DotCell
from crdt.classes import frozen
from mesh.core.writes import SetMulti
from mesh.worknode.state.store import Store

#: The prefix of the cells that hold the tallies.
TALLY_PREFIX: Final = "_met:"
#: Changes that a tally remembers. Then its counts are halved, so that old history fades.
CHANGES_MAX: Final = 64
#: Siblings of the same kind that are also considered. A guess.
SIBLINGS_MAX: Final = 64


@frozen
class Tally:
    """How many *changes* a field has had, and how many were *concurrent* with another write."""

    changes: int = 0
    concurrent: int = 0

    def plus(self, other: Tally) -> Tally:
        """Return the sum of two tallies."""
        return Tally(self.changes + other.changes, self.concurrent + other.concurrent)

    def to_value(self) -> Value:
        """Encode the tally as a cell value."""
        return (TAG_LIST, self.changes, self.concurrent)

    @classmethod
    def from_value(cls, value: Value) -> Tally:
        """Decode stored counts of total and concurrent changes; invalid data gives zeros."""
        match value:
            case (0, int(changes), int(concurrent)) if 0 <= concurrent <= changes <= CHANGES_MAX:
                return cls(changes, concurrent)
        return cls()


def tally_of(store: Store, node: WorknodeId, name: str) -> Tally:
    """Return how often one field of an item was changed, and how often concurrently."""
    cell = store.cell(node, (NS_PLAIN, TALLY_PREFIX + name, MULTI))
    values = [value for _, value in cell.dots.values()] if isinstance(cell, DotCell) else []
    if not values:
        return Tally()
    tallies = list(map(Tally.from_value, values))
    others = len(tallies) - 1
    # Concurrent tallies share most of their history.
    changes = max(tally.changes for tally in tallies) + others
    return _decayed(
        Tally(changes, min(changes, max(tally.concurrent for tally in tallies) + others))
    )


def _decayed(tally: Tally) -> Tally:
    while tally.changes > CHANGES_MAX:
        tally = Tally(tally.changes // 2, tally.concurrent // 2)
    return tally


def tally_write(
    store: Store, node: WorknodeId, name: str, *, is_contended: bool = False
) -> SetMulti:
    """
    Return the write that adds one to the count of a field's changes.

    With *is_contended*, the change is also counted as concurrent, because it raced with another
    node's write. The counts decide whether writes to the field should use consensus.
    """
    tally = _decayed(tally_of(store, node, name).plus(Tally(1, int(is_contended))))
    return SetMulti(node, NS_PLAIN, TALLY_PREFIX + name, tally.to_value())


def tally_with_siblings(store: Store, node: WorknodeId, name: str) -> Tally:
    """
    Return a field's tally, summed over *node* and similar items.

    These are those of its last `SIBLINGS_MAX` siblings that have its kind.
    """
    total = tally_of(store, node, name)
    creation = store.creation(node)
    parent = store.parent(node)
    if creation is None or parent is None:
        return total
    for other in store.siblings(parent)[-SIBLINGS_MAX:]:
        known = store.creation(other)
        if other != node and known is not None and known[1].kind == creation[1].kind:
            total = total.plus(tally_of(store, other, name))
    return total
