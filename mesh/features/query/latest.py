"""The latest entries of a report's list, which the many tasks of a batch must not displace."""

from __future__ import annotations

from heapq import heappush, heappushpop
from typing import Any

#: A tuple that starts with its time.


class Latest[Entry: tuple[Any, ...]]:
    """Keeps the *limit* latest entries, and the *limit* latest of those outside batches."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._overall: list[Entry] = []
        self._outside_batches: list[Entry] = []

    def add(self, entry: Entry, *, is_in_batch: bool) -> None:
        self._push(self._overall, entry)
        if not is_in_batch:
            self._push(self._outside_batches, entry)

    def _push(self, heap: list[Entry], entry: Entry) -> None:
        if len(heap) < self._limit:
            heappush(heap, entry)
        else:
            heappushpop(heap, entry)

    def entries(self) -> list[Entry]:
        """Return what is kept, the latest first."""
        return sorted({*self._overall, *self._outside_batches}, reverse=True)
