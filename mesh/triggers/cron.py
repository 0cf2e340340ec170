"""
Evaluation of schedules: cron expressions in a time zone, and intervals such as `every 45m`.

A firing is named after the local time, so two machines with different time zone data still agree on
its identity. The times of an interval are its multiples plus an offset, which follows from a
*seed*, the trigger's id. That spreads the schedules of many customers, and needs no stored state.

Source: `cronsim`, which follows Debian's cron. When daylight saving time changes, a schedule for a
    time of day fires once, and hourly or minutely schedules follow elapsed time.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from hashlib import blake2b
from itertools import count
from typing import Final

from crdt.classes import frozen
from mesh.core.errors import Mistake, UsageError
from mesh.worknode.syntax.dates import zone_of
from mesh.worknode.syntax.text import parse_duration

#: All firings missed within this time are caught up, as cron does when the clock jumps ahead. Of
#: older ones, only the last is.
CATCH_UP_MS: Final = 300_000
#: The longest schedule accepted. An estimate.
SCHEDULE_CHARACTERS_MAX: Final = 200
#: The shortest interval. A node may wait several seconds for its turn to fire.
INTERVAL_S_MIN: Final = 10
#: An interval of up to this length is not meant as a time of day.
_CLOCK_CHANGE_S: Final = 3_600
_EVERY: Final = "every "
#: For each field but the seconds: its unit, the number of its values, and how often they repeat.
_FIELDS: Final = (
    ("minutes", 60, "an hour"),
    ("hours", 24, "a day"),
    ("days", 31, "a month"),
    ("months", 12, "a year"),
    ("days", 7, "a week"),
)
_ALIASES: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}


@frozen
class Firing:
    """One occurrence of a schedule: its Unix time in ms, and a name that all nodes agree on."""

    at_ms: int
    name: str


@lru_cache(maxsize=256)
def is_interval(schedule: str) -> bool:
    return schedule.lstrip().lower().startswith(_EVERY)


def next_firing(schedule: str, zone: str, after_ms: int, seed: bytes = b"") -> Firing | None:
    """Return the schedule's next occurrence after *after_ms*; None if none in 50 years."""
    # In a repeated hour, cronsim may return a firing from the hour's first pass, which is over.
    firings = _firings(schedule, zone, after_ms, seed)
    return next((firing for firing in firings if firing.at_ms > after_ms), None)


def check_schedule(schedule: str, zone: str, now_ms: int) -> None:
    """
    Validate a trigger's schedule.

    Occurrences are identified by their minute, so a seconds field may name only one second.

    Raises:
        UsageError: The schedule is invalid, or its cron expression fires more than once a minute.
    """
    next_firing(schedule, zone, now_ms)
    fields = schedule.split()
    if len(fields) == 6 and not fields[0].isdecimal() and not is_interval(schedule):
        raise UsageError(
            f"{schedule!r:.80} has a seconds field, but a trigger fires at most once a minute",
            hint="use five fields: minute hour day month weekday, such as '*/5 * * * *'; or an "
            "interval, such as 'every 15s'",
        )


def check_steps(schedule: str) -> None:
    """Refuse a step that exceeds its field, such as `*/90`. A stored one fires as in cron."""
    for text, (unit, size, cycle) in zip(schedule.split()[-5:], _FIELDS, strict=False):
        for term in text.split(","):
            step = term.partition("/")[2]
            if step.isdecimal() and int(step) > size:
                raise Mistake(
                    f"{term!r:.40} matches once {cycle}, not every {int(step)} {unit}, because a "
                    "step starts again with its field",
                    hint="list the times, or use an interval, such as 'every 90m'",
                )


def missed_firings(
    schedule: str, zone: str, since_ms: int, now_ms: int, seed: bytes = b""
) -> list[Firing]:
    """
    Return the past occurrences of a schedule that should still be run, latest first.

    These are all within the last `CATCH_UP_MS`, or else just the latest one, but none before
    *since_ms*.
    """
    firings: list[Firing] = []
    minute_ms = now_ms - now_ms % 60_000 + 60_000
    # cronsim searches by the local clock. In the second pass of a repeated hour, start after that
    # hour, or the firings of its first pass would be skipped.
    local = datetime.fromtimestamp(minute_ms // 1_000, zone_of(zone))
    repeated_ms = minute_ms - round(local.replace(fold=0).timestamp() * 1_000)
    for firing in _firings(schedule, zone, minute_ms + repeated_ms, seed, is_reverse=True):
        if firing.at_ms <= since_ms or (firings and firing.at_ms <= now_ms - CATCH_UP_MS):
            break
        if firing.at_ms <= now_ms:
            firings.append(firing)
    return firings


def _firings(
    schedule: str, zone: str, from_ms: int, seed: bytes, *, is_reverse: bool = False
) -> Iterator[Firing]:
    if len(schedule) > SCHEDULE_CHARACTERS_MAX:
        raise UsageError(
            f"the schedule is too long: {len(schedule)} characters", hint="use one cron expression"
        )
    if is_interval(schedule):
        return _interval_firings(schedule, from_ms, seed, is_reverse=is_reverse)
    return _cron_firings(schedule, zone, from_ms, is_reverse=is_reverse)


def interval_s(schedule: str) -> int:
    return parse_duration(schedule.lstrip()[len(_EVERY) :])


def ignores_zone(schedule: str, zone: str) -> bool:
    """Whether *schedule* is an interval that seems to be meant as times of day in *zone*."""
    return is_interval(schedule) and zone != "UTC" and interval_s(schedule) > _CLOCK_CHANGE_S


def _interval_firings(
    schedule: str, from_ms: int, seed: bytes, *, is_reverse: bool
) -> Iterator[Firing]:
    period_s = interval_s(schedule)
    if period_s < INTERVAL_S_MIN:
        raise UsageError(
            f"{schedule!r:.80} is too often: an interval is at least {INTERVAL_S_MIN} s",
            hint="for more, let one task loop",
        )
    offset_s = int.from_bytes(blake2b(seed, digest_size=8).digest()) % period_s
    from_s = from_ms // 1_000
    last_s = from_s - (from_s - offset_s) % period_s
    for at_s in count(last_s, -period_s) if is_reverse else count(last_s, period_s):
        yield Firing(1_000 * at_s, str(at_s))


def _cron_firings(schedule: str, zone: str, from_ms: int, *, is_reverse: bool) -> Iterator[Firing]:
    from cronsim import CronSim, CronSimError  # noqa: PLC0415 - only where there is a schedule

    begin = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=from_ms)
    expression = _ALIASES.get(schedule.strip().lower(), schedule)
    try:
        times = CronSim(expression, begin.astimezone(zone_of(zone)), reverse=is_reverse)
    except CronSimError as error:
        raise UsageError(
            f"{schedule!r:.80} is not a valid schedule: {error}",
            hint="use five fields: minute hour day month weekday, such as '0 9 * * 1-5'; or "
            "@daily, or 'every 45m'",
        ) from error
    for at in times:
        # When the clock is set back, the same local time occurs twice.
        name = at.strftime("%Y-%m-%dT%H:%M") + ("+" if at.fold else "")
        yield Firing(round(at.timestamp() * 1_000), name)


__all__ = [
    "CATCH_UP_MS",
    "Firing",
    "check_schedule",
    "check_steps",
    "ignores_zone",
    "interval_s",
    "is_interval",
    "missed_firings",
    "next_firing",
    "zone_of",
]
