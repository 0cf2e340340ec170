"""
The daily pruning's defence against a clock that has jumped ahead.

Without a peer, a node cannot tell such a jump from a long time that it was off. So it counts
neither towards the age of work. A person's `mesh prune` always goes by the clock.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

DAY_MS: Final = 86_400_000
#: A daily pruning may be late by a missed day and some hours, or by a part of its period. Guesses.
_LATE_MS: Final = 1.5 * DAY_MS
_LATE_SHARE: Final = 0.25

#: The clock's time before and after.
type Jump = tuple[int, int]


def jumps_until(now_ms: int, known: Sequence[Jump], *, ran_ms: int, period_ms: int) -> list[Jump]:
    """Return the jumps that bear on a pruning now, if the last one ran at *ran_ms*."""
    # The clock may have been corrected.
    jumps = [(start, min(end, now_ms)) for start, end in known if start < now_ms]
    if now_ms - ran_ms > DAY_MS + max(_LATE_MS, period_ms * _LATE_SHARE):
        is_continued = bool(jumps) and jumps[-1][1] == ran_ms
        jumps.append((jumps.pop()[0] if is_continued else ran_ms, now_ms))
    before_ms = horizon_ms(now_ms, jumps, period_ms)
    return [(start, end) for start, end in jumps if end > before_ms]


def horizon_ms(now_ms: int, jumps: Sequence[Jump], period_ms: int) -> int:
    """Return the time since which *period_ms* have passed, apart from the *jumps*."""
    before_ms = now_ms - period_ms
    for start, end in reversed(jumps):
        if end > before_ms:
            before_ms -= end - start
    return max(0, before_ms)
