"""
When a node *shelves* routine tasks and their outputs, instead of indexing them.

Indexing is a fifth of what a replica pays for the tasks of other machines, and a worker's node may
never be asked about those tasks. A shelved item waits in the queue like the history of a rebuild,
so a query still gets the right answer. But the first query must index all shelved items, which
after a busy hour takes minutes. That is why shelving needs the setting `lazy_index`.
"""

from __future__ import annotations

from math import inf
from typing import Final

from crdt.classes import define

#: The period of background indexing. A task that changes often within it is indexed only once.
PERIOD_S: Final = 5.0
#: A node is busy if more items than this change in a period, and for so long afterwards. Guesses.
CALM_ITEMS: Final = 250
CALM_S: Final = 30.0
#: After a query, a node keeps its whole index up to date for this long. A guess.
WATCHED_S: Final = 600.0


@define
class Shelving:
    """Decides whether to shelve. Times come from a monotonic clock."""

    is_allowed: bool = False
    _changes: int = 0
    _period_end_s: float = -inf
    _busy_until_s: float = -inf
    _watched_until_s: float = -inf

    def note_changes(self, count: int, now_s: float) -> None:
        if now_s >= self._period_end_s:
            self._changes, self._period_end_s = 0, now_s + PERIOD_S
        self._changes += count
        if self._changes > CALM_ITEMS:
            self._busy_until_s = now_s + CALM_S

    def note_query(self, now_s: float) -> None:
        self._watched_until_s = now_s + WATCHED_S

    def is_on(self, now_s: float) -> bool:
        return self.is_allowed and self._watched_until_s <= now_s < self._busy_until_s
