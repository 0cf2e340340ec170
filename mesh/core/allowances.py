"""A subscription's allowances, as coding agents report them, and the rule of `--reserve`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

#: A report without a time of reset holds for this long. Then one run may start, which brings a new
#: report.
UNDATED_S: Final = 3_600.0
#: No report holds for longer, whatever reset it names. The longest window is a month.
HOLDS_S_MAX: Final = 32 * 86_400.0
#: How many allowances are kept for one login, and how many characters of each name.
ALLOWANCES_MAX: Final = 8
NAME_CHARACTERS_MAX: Final = 40
#: The name under which an agent reports that it has turned to paid credits, until a reset.
INCLUDED_USAGE: Final = "included usage"


class Allowance(NamedTuple):
    """
    How much of one window of a subscription is used. Times are Unix seconds.

    *reported_s* is 0 in a report that has no time of its own, until the worker stores it.
    """

    name: str
    used_percent: float
    resets_at_s: float | None = None
    reported_s: float = 0.0

    @property
    def holds_until_s(self) -> float:
        """When this report stops saying anything about the allowance."""
        if self.resets_at_s is None:
            return self.reported_s + UNDATED_S
        return min(self.resets_at_s, self.reported_s + HOLDS_S_MAX)

    @property
    def left_percent(self) -> float:
        # Rounded, since 100 * 0.07 is more than 7.
        return max(0.0, round(100 - self.used_percent, 6))


def latest(allowances: Iterable[Allowance]) -> tuple[Allowance, ...]:
    """Return each allowance's last report, sorted by name. In a tie, the one listed later wins."""
    by_name: dict[str, Allowance] = {}
    for allowance in sorted(allowances, key=lambda it: it.reported_s):
        name = allowance.name[:NAME_CHARACTERS_MAX]
        by_name.pop(name, None)
        by_name[name] = allowance._replace(name=name)
    return tuple(sorted(list(by_name.values())[-ALLOWANCES_MAX:]))


def on_credits(allowances: Iterable[Allowance], now_s: float) -> Allowance | None:
    """Return the report by which further requests cost paid credits, if one holds."""
    return below_reserve((it for it in allowances if it.name == INCLUDED_USAGE), 1, now_s)


def below_reserve(allowances: Iterable[Allowance], percent: int, now_s: float) -> Allowance | None:
    """Of the allowances with less than *percent* left, return the one that resets last."""
    low = (it for it in allowances if it.left_percent < percent and now_s < it.holds_until_s)
    return max(low, key=lambda it: it.holds_until_s, default=None)
