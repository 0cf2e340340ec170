"""What is to be looked at, and when: each thing once, and the earliest first."""

from __future__ import annotations

import heapq
from typing import Final, TypeAlias

from capability.ids import WorknodeId
from crdt.classes import define, field

#: A trigger and the Worknode that it is about, or nothing if it is about none.
Item: TypeAlias = tuple[WorknodeId, WorknodeId]
#: Stands in for the second id of an item. It is not None because items must be sortable.
NO_WORKNODE: Final = WorknodeId(b"")


@define
class Agenda:
    """Times are in ms. To look once too often does no harm, so the earliest time stands."""

    _when: dict[Item, int] = field(factory=dict)
    _heap: list[tuple[int, Item]] = field(factory=list)

    def put(self, item: Item, at_ms: int) -> None:
        """Look at *item* then, if not earlier."""
        known = self._when.get(item)
        if known is None or at_ms < known:
            self._when[item] = at_ms
            heapq.heappush(self._heap, (at_ms, item))

    @property
    def next_ms(self) -> int | None:
        """When the first is due."""
        heap = self._heap
        while heap and self._when.get(heap[0][1]) != heap[0][0]:
            heapq.heappop(heap)
        return heap[0][0] if heap else None

    def take(self, now_ms: int) -> Item | None:
        """The first that is due; it is off the agenda then."""
        next_ms = self.next_ms
        if next_ms is None or next_ms > now_ms:
            return None
        _, item = heapq.heappop(self._heap)
        del self._when[item]
        return item
