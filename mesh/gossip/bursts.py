"""
Bursts: a busy node gathers entries for a tenth of a second, and commits and relays them together.

Each commit, each pass of the services and each message has a cost of its own, whatever its size.
Gathering saves those costs, but delays an entry at each hop. So a node gathers only while entries
arrive quickly, and only in a large mesh, where a claim asks its arbiter and does not wait for
gossip.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from crdt.classes import define, field

#: The least time between two commits of peers' entries on a busy node.
BURST_MS: Final = 100
#: A node is busy from this many pushed entries a second on. Below it, a burst would have too few
#: entries to save anything.
BUSY_ENTRIES_PER_S: Final = 100
#: A node is busy only once that rate has lasted for this many seconds. The claims of a small batch
#: come all at once, and gathering them would only delay the batch.
BUSY_PERIODS: Final = 3
_PERIOD_MS: Final = 1_000


@define
class Bursts:
    """Counts the entries that peers push, and holds those to relay until the batch ends."""

    _count: int = 0
    #: How many periods in a row before this one had enough entries.
    _streak: int = 0
    _period_end_ms: int = 0
    _busy_until_ms: int = 0
    #: The encoded entries by link and hop count.
    _relayed: dict[tuple[int, int], list[bytes]] = field(factory=dict)

    def note_pushed(self, entries: int, now_ms: int) -> None:
        if now_ms >= self._period_end_ms:
            goes_on = self._has_enough() and now_ms < self._period_end_ms + _PERIOD_MS
            self._streak = self._streak + 1 if goes_on else 0
            self._count, self._period_end_ms = 0, now_ms + _PERIOD_MS
        self._count += entries
        if self._has_enough() and self._streak + 1 >= BUSY_PERIODS:
            # The next period needs its whole length to show that the load goes on.
            self._busy_until_ms = self._period_end_ms + _PERIOD_MS

    def _has_enough(self) -> bool:
        return self._count >= BUSY_ENTRIES_PER_S

    def is_busy(self, now_ms: int) -> bool:
        return now_ms < self._busy_until_ms

    def hold(self, link: int, hops: int, entries: Iterable[bytes]) -> None:
        self._relayed.setdefault((link, hops), []).extend(entries)

    def release(self) -> dict[tuple[int, int], list[bytes]]:
        """Return the held entries by link and hop count, and forget them."""
        relayed, self._relayed = self._relayed, {}
        return relayed
