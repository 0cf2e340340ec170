"""The agenda: a priority queue of items to evaluate, each listed once, earliest first."""

from __future__ import annotations

import heapq
from typing import Final

from capability.ids import WorknodeId
from crdt.classes import define, field

#: A trigger and its subject item, if it has one.
type Item = tuple[WorknodeId, WorknodeId]
#: Stands in for the second id of an item. It is not None because items must be sortable.
NO_WORKNODE: Final = WorknodeId(b"")


@define
class Agenda:
    """
    Triggers or alerts to evaluate, by due time in ms.

    One that is scheduled twice keeps the earlier time, since an early evaluation is harmless.
    """

    _when: dict[Item, int] = field(factory=dict)
    _heap: list[tuple[int, Item]] = field(factory=list)

    def put(self, item: Item, at_ms: int) -> None:
        """Schedule *item* for *at_ms*, unless it is already scheduled earlier."""
        known = self._when.get(item)
        if known is None or at_ms < known:
            self._when[item] = at_ms
            heapq.heappush(self._heap, (at_ms, item))

    @property
    def next_ms(self) -> int | None:
        """The earliest time, in ms, at which an evaluation is scheduled; None if none is."""
        heap = self._heap
        while heap and self._when.get(heap[0][1]) != heap[0][0]:
            heapq.heappop(heap)
        return heap[0][0] if heap else None

    def take(self, now_ms: int) -> Item | None:
        """Remove and return the earliest scheduled item if it is due by *now_ms*; else None."""
        next_ms = self.next_ms
        if next_ms is None or next_ms > now_ms:
            return None
        _, item = heapq.heappop(self._heap)
        del self._when[item]
        return item
