"""Rate limiting of log events, so that a hostile peer cannot fill the disk."""

from __future__ import annotations

from collections import OrderedDict
from typing import Final

from attrs import evolve

from crdt.classes import define, field, frozen
from mesh.core.effects import Log

#: Lines per event name and period; an estimate of what shows a pattern.
LINES_PER_PERIOD_MAX: Final = 20
PERIOD_S: Final = 60.0
#: Event names tracked at once. They are constants in this program, so there are few.
NAMES_MAX: Final = 256


@frozen
class _Count:
    since_s: float
    lines: int


@define(eq=False)
class LogLimiter:
    """Limits how many log lines each event name may produce per period, and counts the rest."""

    lines_max: int = LINES_PER_PERIOD_MAX
    period_s: float = PERIOD_S
    _counts: OrderedDict[str, _Count] = field(factory=OrderedDict)

    def filter(self, line: Log, *, now_s: float) -> Log | None:
        """
        Return the log line to write, or None if its event has exceeded the rate limit.

        The first line of a new period reports how many lines the previous one suppressed.
        """
        count = self._counts.get(line.event)
        suppressed = 0
        if count is None or now_s - count.since_s >= self.period_s:
            if count is not None:
                suppressed = max(count.lines - self.lines_max, 0)
            count = _Count(now_s, 0)
        count = _Count(count.since_s, count.lines + 1)
        self._counts[line.event] = count
        if len(self._counts) > NAMES_MAX:
            self._counts.popitem(last=False)
        if count.lines > self.lines_max:
            return None
        if suppressed:
            return evolve(line, fields=(*line.fields, ("swallowed_before", suppressed)))
        return line
