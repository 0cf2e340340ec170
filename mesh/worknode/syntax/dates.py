"""
Dates as people type them: `2026-12-24`, `tomorrow`, `fri 17:00`, `24 Dec`, `in 3 days`.

A day without a time means its end, as in a due date. A text that could mean two days is refused,
with both spelled out. The caller supplies the current time and the time zone.

This is a small grammar that must match the whole text. Date libraries guess at ambiguous dates, or
find a date in any text.
"""

from __future__ import annotations

import re
from calendar import monthrange
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from typing import Final
from zoneinfo import ZoneInfo

from mesh.core.errors import UsageError
from mesh.worknode.syntax.text import parse_duration, parse_nanoseconds

#: No typed date is longer. A guess.
_CHARACTERS_MAX: Final = 64
_EXAMPLES: Final = (
    "write 2026-12-24, 2026-12-24 18:00, tomorrow, fri 17:00, in 3 days, 2h or 2026-12-24T18:00:00Z"
)
_END_OF_DAY: Final = time(23, 59, 59)
_DAYS: Final = {"yesterday": -1, "today": 0, "tonight": 0, "tomorrow": 1, "next week": 7}
WEEKDAYS: Final = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_MONTHS: Final = (
    *("january", "february", "march", "april", "may", "june", "july", "august", "september"),
    *("october", "november", "december"),
)
_SPAN: Final = re.compile(r"(?:in\s+)?((?:\d|an?\s).*)")
_MONTH_SPAN: Final = re.compile(r"(\d{1,4}) (month|year)s?")
_CLOCK: Final = re.compile(
    r"(?:^|(?<=[\s,t]))(?:at\s+|@\s*)?"
    r"(?:(?P<hour>\d{1,2}):(?P<minute>\d\d)(?::(?P<second>\d\d))?\s*(?P<half>[ap]m)?"
    r"|(?P<full>\d{1,2})\s*(?P<late>[ap]m)|(?P<noon>noon))(?=$|[\s,])"
)
_ZONE: Final = re.compile(r"(?<!\])\[([\w/+-]{1,64})\]$")
_NUMBERS: Final = re.compile(r"(\d{1,4})([-/.])(\d{1,2})\2(\d{1,4})")
#: `24.12.`: the German form of a day without a year.
_DOTTED: Final = re.compile(r"(\d{1,2})\.(\d{1,2})\.")
_DAY_MONTH: Final = re.compile(r"(\d{1,2})(?:st|nd|rd|th|\.)? (?:of )?([a-z]+)\.?(?: (\d{4}))?")
_MONTH_DAY: Final = re.compile(r"([a-z]+)\.? (\d{1,2})(?:st|nd|rd|th)?(?: (\d{4}))?")


def parse_instant(text: str, now_ms: int, zone: tzinfo = UTC, *, is_start: bool = False) -> int:
    """
    Parse a date or time as a user types it into milliseconds since 1970.

    Args:
        text: ISO-8601 with a time zone, a duration from now, or a day with or without a time.
            A zone may follow in brackets, as in `fri 17:00 [Europe/Berlin]`.
        now_ms: The current time.
        zone: The time zone of texts that name none.
        is_start: Whether a day without a time means its start. By default it means its end.

    Raises:
        UsageError: The text is invalid or ambiguous.
    """
    if named := _ZONE.search(text):
        return parse_instant(text[: named.start()], now_ms, zone_of(named[1]), is_start=is_start)
    phrase = " ".join(text.lower().split())
    if not phrase or len(phrase) > _CHARACTERS_MAX:
        raise _invalid_date(text)
    try:
        return parse_nanoseconds(text.strip()) // 1_000_000
    except ValueError, OverflowError:
        pass
    try:
        now = datetime.fromtimestamp(now_ms / 1_000, zone)
        instant = _span(phrase, now) or _moment(phrase, now, time() if is_start else _END_OF_DAY)
        if instant is not None:
            return round(instant.timestamp() * 1_000)
    except (ValueError, OverflowError, OSError) as error:
        raise _invalid_date(text) from error
    raise _invalid_date(text)


def _invalid_date(text: str) -> UsageError:
    return UsageError(f"{text!r:.80} is not a date or a time", hint=_EXAMPLES)


def _span(phrase: str, now: datetime) -> datetime | None:
    """Parse a duration from now: `in 3 days`, `2h`, `in a month`."""
    span = _SPAN.fullmatch(phrase)
    if span is None:
        return None
    text = re.sub(r"\ban?\b", "1", span[1]).removesuffix(" from now")
    months = _MONTH_SPAN.fullmatch(text)
    if months is not None:
        count = int(months[1]) * (12 if months[2] == "year" else 1)
        year, month = divmod(now.year * 12 + now.month - 1 + count, 12)
        day = min(now.day, monthrange(year, month + 1)[1])
        return now.replace(year=year, month=month + 1, day=day)
    try:
        # Add in UTC, so that an hour is an hour on the night when the clocks change.
        return now.astimezone(UTC) + timedelta(seconds=parse_duration(text))
    except UsageError:
        return None


def _moment(phrase: str, now: datetime, default: time) -> datetime | None:
    """Parse a day, a time of day, or both; a day without a time gets the time *default*."""
    clock = _CLOCK.search(phrase)
    at = None if clock is None else _time(clock)
    if clock is not None:
        phrase = phrase[: clock.start()].removesuffix("t") + " " + phrase[clock.end() :]
    phrase = " ".join(phrase.replace(",", " ").removeprefix("on ").split())
    if not phrase and at is not None:
        moment = datetime.combine(now, at, now.tzinfo)
        return moment if moment > now else datetime.combine(moment + timedelta(1), at, now.tzinfo)
    weekday = _index(phrase, WEEKDAYS, 2)
    if weekday is not None:
        ahead = (weekday - now.weekday()) % 7
        moment = datetime.combine(now + timedelta(ahead), at or default, now.tzinfo)
        return moment if moment > now else moment + timedelta(7)
    day = _day(phrase, now.date())
    return None if day is None else datetime.combine(day, at or default, now.tzinfo)


def _time(clock: re.Match[str]) -> time:
    if clock["noon"]:
        return time(12)
    hour = int(clock["hour"] or clock["full"])
    half = clock["half"] or clock["late"]
    if half:
        if not 1 <= hour <= 12:
            raise ValueError(f"{hour} {half} is not a valid hour on a 12-hour clock")
        hour = hour % 12 + (12 if half == "pm" else 0)
    return time(hour, int(clock["minute"] or 0), int(clock["second"] or 0))


def _index(word: str, names: tuple[str, ...], length_min: int) -> int | None:
    """
    Return the index of the only one of *names* that *word* abbreviates; else None.

    An abbreviation needs at least *length_min* letters.
    """
    matches = [
        at for at, name in enumerate(names) if len(word) >= length_min and name.startswith(word)
    ]
    return matches[0] if len(matches) == 1 else None


def _day(phrase: str, today: date) -> date | None:
    if phrase in _DAYS:
        return today + timedelta(_DAYS[phrase])
    if phrase.startswith("next "):
        _refuse_next(phrase.removeprefix("next "), today)
    numbers = _NUMBERS.fullmatch(phrase)
    if numbers is not None:
        return _numeric_date(numbers)
    if dotted := _DOTTED.fullmatch(phrase):
        return _next(today, int(dotted[2]), int(dotted[1]))
    return _day_with_month_name(phrase, today)


def _day_with_month_name(phrase: str, today: date) -> date | None:
    """Parse `24 Dec` or `December 24th, 2026`. Without a year, it is the next such day."""
    if match := _DAY_MONTH.fullmatch(phrase):
        day, name, year = match.groups()
    elif match := _MONTH_DAY.fullmatch(phrase):
        name, day, year = match.groups()
    else:
        return None
    month = _index(name, _MONTHS, 3)
    if month is None:
        return None
    if year:
        return date(int(year), month + 1, int(day))
    return _next(today, month + 1, int(day))


def _next(today: date, month: int, day: int) -> date | None:
    """Return the next date with this month and day, from today on. Feb 29 can be years away."""
    for ahead in range(9):
        if day <= monthrange(today.year + ahead, month)[1]:
            candidate = date(today.year + ahead, month, day)
            if candidate >= today:
                return candidate
    return None


def _refuse_next(word: str, today: date) -> None:
    """Reject a date such as `next friday` as ambiguous: it could mean either of two weeks."""
    weekday = _index(word, WEEKDAYS, 2)
    if weekday is not None:
        first = today + timedelta((weekday - today.weekday() - 1) % 7 + 1)
        raise _ambiguous(f"next {word}", first, first + timedelta(7))


def _ambiguous(text: str, first: date, second: date) -> UsageError:
    return UsageError(
        f"{text!r:.80} is ambiguous: it could mean two dates",
        hint=f"write {first} ({first:%-d %B}) or {second} ({second:%-d %B})",
    )


def _numeric_date(numbers: re.Match[str]) -> date:
    """
    Parse a numeric date such as `2026-12-24`, `24.12.2026` or `12/24/2026`.

    A date with slashes is rejected if either number could be the month.
    """
    first, sign, second, third = numbers.groups()
    if len(first) == 4:
        return date(int(first), int(second), int(third))
    if len(third) != 4:
        raise ValueError("the year of a numeric date must have four digits")
    first_number = int(first)
    second_number = int(second)
    year = int(third)
    if sign == "." or first_number > 12 or first_number == second_number:
        return date(year, second_number, first_number)
    if second_number > 12:
        return date(year, first_number, second_number)
    raise _ambiguous(
        numbers[0], date(year, second_number, first_number), date(year, first_number, second_number)
    )


def zone_of(name: str) -> ZoneInfo:
    """Return the named time zone, such as `Europe/Berlin`. Raises UsageError."""
    try:
        return ZoneInfo(name)
    except (ValueError, OSError, LookupError) as error:
        hint = "write it as Europe/Berlin, America/New_York or UTC"
        raise UsageError(f"there is no time zone {name!r:.60}", hint=hint) from error
