"""
The order in which tasks are offered: by priority, then by creation.

Two things raise a task's priority over time. After a day of waiting it rises by one step, but never
to 0, so an old backlog cannot hold up an emergency. A task due within one day counts as 0, within
two days as 1, and so on. A tenant's tasks do not rise with age, or one tenant's old backlog would
overtake the other tenants' new tasks.
"""

from __future__ import annotations

from typing import Final

DAY_MS: Final = 86_400_000
PRIORITY_DEFAULT: Final = 2
_PRIORITY_MAX: Final = 4
#: Milliseconds since 1970 fit in this many bits until the year 10889.
_TIME_BITS: Final = 48
#: An urgency begins with the *rank*, which follows from the priority.
RANK_BITS: Final = 4
#: An urgency fits in this many bits, and so in a SQLite integer.
URGENCY_BITS: Final = _TIME_BITS + RANK_BITS


def urgency_of(
    since_ms: int, priority: int, due_ms: int | None, now_ms: int, *, ages: bool = True
) -> int:
    """
    Return a task's sort key from its priority, age and due date; smaller is more urgent.

    *since_ms* is the task's creation time.
    """
    # Ranks are half steps: a waiting task of priority 1 passes one that has risen to 1.
    rank = 2 * min(max(priority, 0), _PRIORITY_MAX)
    if ages and rank and since_ms + DAY_MS <= now_ms:
        rank = max(rank - 2, 1)
    if due_ms is not None:
        rank = min(rank, 2 * max((due_ms - now_ms - 1) // DAY_MS, 0))
    return rank << _TIME_BITS | min(max(since_ms, 0), (1 << _TIME_BITS) - 1)


def rises_at(since_ms: int, due_ms: int | None) -> set[int]:
    """Return the times in ms at which a task's age or due date may raise its priority."""
    days = range(1, _PRIORITY_MAX + 1)
    return {since_ms + DAY_MS, *(() if due_ms is None else (due_ms - n * DAY_MS for n in days))}
