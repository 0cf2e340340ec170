"""Cumulative call counts and duration histograms."""

from __future__ import annotations

from typing import Final

from crdt.classes import define, field

#: Upper bounds of the buckets, in seconds. One more bucket counts longer durations.
BUCKETS_S: Final = (0.001, 0.005, 0.02, 0.1, 0.5, 2.0, 10.0)


@define(eq=False)
class Timing:
    """Call counts and a duration histogram for one type of operation. Cost: under 1 µs a call."""

    count: int = 0
    failures: int = 0
    total_s: float = 0.0
    bounds_s: tuple[float, ...] = BUCKETS_S
    #: The count in each bucket; not cumulative.
    steps: list[int] = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.steps = [0] * (len(self.bounds_s) + 1)

    def add(self, took_s: float, *, failed: bool = False) -> None:
        """Record that one call took *took_s* seconds, and whether it failed."""
        self.count += 1
        self.failures += failed
        self.total_s += took_s
        self.steps[sum(took_s > bound for bound in self.bounds_s)] += 1

    @property
    def mean_ms(self) -> float | None:
        """The mean duration of a call in milliseconds, or None if none was recorded."""
        return round(1000 * self.total_s / self.count, 3) if self.count else None
