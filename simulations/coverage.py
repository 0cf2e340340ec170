"""
Coverage: how often each checker has run after each kind of fault.

A (fault, checker) pair is covered once when, after the fault took effect, the checker makes a check
that could have failed. For per-message faults, occurrences with no check between them count once.
The counts of several runs can be added, and `undercovered` lists the pairs covered too rarely.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

from attrs import define, field

from simulations.watch import Watcher

if TYPE_CHECKING:
    from simulations.checkers import Checker


@define(eq=False)
class Coverage(Watcher):
    """Counts how often each checker ran after each fault kind in one simulation."""

    checkers: Sequence[Checker]
    #: By fault kind: each checker's count of checks when that kind last took effect.
    _since: dict[str, list[int]] = field(factory=dict)
    _counts: Counter[str] = field(factory=Counter)

    def fault_injected(self, kind: str) -> None:
        now = [checker.checks for checker in self.checkers]
        since = self._since.setdefault(kind, now)
        if since is not now:
            self._count(kind, since, now)
            self._since[kind] = now

    def _count(self, kind: str, since: Sequence[int], now: Sequence[int]) -> None:
        for checker, before, after in zip(self.checkers, since, now, strict=True):
            if after > before:
                self._counts[key(kind, checker.NAME)] += 1

    def tally(self) -> dict[str, int]:
        """Return how often each checker ran after each kind of injected fault."""
        found = Counter(self._counts)
        for kind, since in self._since.items():
            for checker, before in zip(self.checkers, since, strict=True):
                if checker.checks > before:
                    found[key(kind, checker.NAME)] += 1
        return dict(sorted(found.items()))


def key(fault: str, checker: str) -> str:
    """Return the tally key of a fault and a checker."""
    return f"{fault} × {checker}"


def merged(tallies: Iterable[Mapping[str, int]]) -> dict[str, int]:
    """Add up the counters of several simulation runs, key by key."""
    total: Counter[str] = Counter()
    for tally in tallies:
        total.update(tally)
    return dict(sorted(total.items()))


def undercovered(
    tally: Mapping[str, int], *, faults: Iterable[str], checkers: Iterable[str], least: int
) -> dict[str, int]:
    """
    Return the (fault kind, checker) pairs that were tested fewer than *least* times.

    A pair is tested each time the checker runs after a fault of that kind.
    """
    names = list(checkers)
    pairs = (key(fault, checker) for fault in faults for checker in names)
    return {pair: tally.get(pair, 0) for pair in pairs if tally.get(pair, 0) < least}
