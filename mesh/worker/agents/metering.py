"""
Counting each token and dollar of a session once.

Claude Code and Codex end a turn with the totals of their whole session. A turn that is cut short
has no totals, and the next ones may or may not include it.
"""

from __future__ import annotations

from collections.abc import Callable
from operator import add
from typing import Final, NamedTuple

from attrs import define


class Counts(NamedTuple):
    """Tokens and US dollars; None where the agent reports none."""

    fresh: float | None = None
    cached: float | None = None
    output: float | None = None
    cost_usd: float | None = None

    @property
    def tokens(self) -> float:
        return sum(count or 0 for count in self[:3])

    def plus(self, other: Counts) -> Counts:
        return self._combine(add, other)

    def at_least(self, other: Counts) -> Counts:
        return self._combine(max, other)

    def less(self, other: Counts) -> Counts:
        pairs = zip(self, other, strict=True)
        return Counts(*(own and max(0, own - (part or 0)) for own, part in pairs))

    def _combine(self, operation: Callable[[float, float], float], other: Counts) -> Counts:
        pairs = zip(self, other, strict=True)
        return Counts(*(b if a is None else operation(a, b or 0) for a, b in pairs))


NOTHING: Final = Counts()


@define
class Meter:
    """What has been charged for one session: its last *totals*, and what they lack, *since*."""

    totals: Counts = NOTHING
    since: Counts = NOTHING
    #: The tokens that the last charge's cost is for, which may include turns that had no cost.
    priced_tokens: float = 0

    @classmethod
    def restore(cls, stored: object) -> Meter:
        """Return the meter whose `stored` this is; a new one for anything else."""
        if not isinstance(stored, list) or len(stored) != 8:
            return cls()
        counts = [count if isinstance(count, int | float) else None for count in stored]
        return cls(Counts(*counts[:4]), Counts(*counts[4:]))

    @property
    def stored(self) -> list[float | None]:
        return [*self.totals, *self.since]

    def charge(self, own: Counts, totals: Counts | None, summed: Counts | None = None) -> Counts:
        """
        Return the usage of a turn: its *own*, and what new *totals* have beyond all charges.

        *summed* is the part of *own* that the totals are sure to hold; by default all of it.
        """
        if totals is None:
            self.since = self.since.plus(own)
            self.priced_tokens = 0 if own.cost_usd is None else own.tokens
            return own
        if totals.tokens - self.totals.tokens < (summed or own).tokens:
            # The agent has started to count from zero again.
            self.totals = self.since = NOTHING
        charged = self.totals.plus(self.since)
        used = totals.less(charged).at_least(own)
        self.priced_tokens = 0 if used.cost_usd is None else totals.tokens - self.totals.tokens
        self.totals, self.since = totals, charged.plus(used).less(totals)
        return used
