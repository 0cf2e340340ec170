"""
A cache of sibling order, because sorting 100,000 siblings takes a second.

For each parent it keeps the sorted children and the set of those whose position may have changed.
The next read re-inserts only those.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Callable, Iterable
from collections.abc import Set as AbstractSet
from typing import Any, Final

from capability.ids import WorknodeId
from crdt.classes import define, field

#: Parents whose order is cached. Together, the lists hold each item at most once.
PARENTS_MAX: Final = 4_096
#: Fewer children than this are sorted on every read, in about 20 µs.
KEPT_MIN: Final = 16
#: If more than one child in this many has changed, a full sort is cheaper.
_RESORT_SHARE: Final = 16

SortKey = Callable[[WorknodeId], Any]


@define
class Siblings:
    """
    A cache of each item's children in sorted order.

    The store must call `touch` for each child that gets a new parent or position. Removals need no
    call.
    """

    _orders: dict[WorknodeId, list[WorknodeId]] = field(factory=dict)
    _touched: dict[WorknodeId, set[WorknodeId]] = field(factory=dict)

    def touch(self, parent: WorknodeId | None, child: WorknodeId) -> None:
        """Record that the position of *child* under *parent* may have changed."""
        if parent in self._orders:
            self._touched.setdefault(parent, set()).add(child)

    def of(
        self,
        parent: WorknodeId,
        children: AbstractSet[WorknodeId],
        place: SortKey,
        presort: Callable[[Iterable[WorknodeId]], list[WorknodeId]] = list,
    ) -> list[WorknodeId]:
        """
        Return the *children* of *parent*, sorted by the key function *place*.

        Do not modify the list. *presort* gives the order in which the children are cheapest to
        read. Cost: O(1); after changes O(children), but *place* is called only for changed
        children.
        """
        if len(children) < KEPT_MIN:
            self._orders.pop(parent, None)
            self._touched.pop(parent, None)
            return sorted(children, key=place)
        order = self._orders.get(parent)
        touched = self._touched.pop(parent, set())
        if order is not None and not touched and len(order) == len(children):
            return order
        if order is None or len(touched) * _RESORT_SHARE > len(children):
            order = sorted(presort(children), key=place)
        else:
            order = [child for child in order if child in children and child not in touched]
            for child in sorted(touched & children):
                insort(order, child, key=place)
        assert len(order) == len(children), "a child was added without touch()"
        self._orders[parent] = order
        if len(self._orders) > PARENTS_MAX:
            oldest = next(iter(self._orders))
            del self._orders[oldest]
            self._touched.pop(oldest, None)
        return order
