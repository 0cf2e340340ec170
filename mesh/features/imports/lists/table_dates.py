"""Dates in table cells: numeric, spreadsheet serial numbers, and the forms of Jira and Linear."""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from typing import Final, Literal

from mesh.core.errors import UsageError
from mesh.operations.local_time import LocalZone
from mesh.worknode.syntax.dates import parse_instant

DateOrder = Literal["day", "month", ""]

#: Day and month in either order. A two-digit year is in this century.
_NUMERIC: Final = re.compile(r"(\d{1,2})([/.-])(\d{1,2})\2(\d{4}|\d\d)(?!\d)(.*)")
#: Jira's `24/Mar/27 9:15 AM`, and Excel's `24-Mar-27`.
_NAMED: Final = re.compile(r"(\d{1,2})([/-])([^\W\d]{3,9})\.?\2(\d{4}|\d\d)(?!\d)(.*)")
_GERMAN_MONTHS: Final = {"mär": "mar", "mrz": "mar", "mai": "may", "okt": "oct", "dez": "dec"}
#: JavaScript's `Date.toString`, in Linear's exports.
_JAVASCRIPT: Final = re.compile(r"\w{3} (\w{3} \d\d \d{4} \d\d:\d\d:\d\d) GMT([+-]\d{4})( \(.*\))?")
#: Days as spreadsheets count them, for dates from 1982 to 2119.
_SERIAL: Final = re.compile(r"([34567]\d{4})([.,]\d+)?")
_SERIAL_EPOCH: Final = date(1899, 12, 30)


class AmbiguousDate(UsageError):
    """A date such as 03/04/2026, where nothing shows whether the day or the month is first."""


def date_order(cells: Iterable[str]) -> DateOrder:
    """
    Infer whether the numeric dates in *cells* put the day or the month first.

    Only dates with a number above 12 reveal this. Return an empty string if none does, or if they
    disagree.
    """
    orders: set[DateOrder] = {
        "day" if int(match[1]) > 12 else "month"
        for match in filter(None, map(_NUMERIC.fullmatch, cells))
        if match[2] != "." and (int(match[1]) > 12 or int(match[3]) > 12)
    }
    return orders.pop() if len(orders) == 1 else ""


def parse_date(cell: str, order: DateOrder, *, is_start: bool = False) -> int | None:
    """
    Parse a table cell as a date, and return Unix milliseconds; None if it is not a date.

    The time is in the local zone unless the cell names one. A day means its end, unless *is_start*.

    Raises:
        AmbiguousDate: The day and month could be swapped, and *order* is unknown.
    """
    if script := _JAVASCRIPT.fullmatch(cell):
        with suppress(ValueError):
            moment = datetime.strptime(script[1] + script[2], "%b %d %Y %H:%M:%S%z")
            return round(moment.timestamp() * 1_000)
    is_ambiguous = False
    if serial := _SERIAL.fullmatch(cell):
        cell = _serial_text(serial)
    elif named := _NAMED.fullmatch(cell):
        day, _, month, year, clock = named.groups()
        cell = f"{day} {_GERMAN_MONTHS.get(month.lower(), month)} {_year(year)}{clock}"
    elif numeric := _NUMERIC.fullmatch(cell):
        first, sign, second, year, clock = numeric.groups()
        if order or sign == ".":
            day, month = (first, second) if order == "day" or sign == "." else (second, first)
            cell = f"{_year(year)}-{int(month):02}-{int(day):02}{clock}"
        else:
            cell = f"{first}{sign}{second}{sign}{_year(year)}{clock}"
            is_ambiguous = {int(first), int(second)} <= set(range(1, 13)) and first != second
    try:
        # Without a year, every import could read another date.
        has_year = re.search(r"\d{4}", cell)
        return parse_instant(cell, 0, LocalZone(), is_start=is_start) if has_year else None
    except UsageError as error:
        if is_ambiguous:
            raise AmbiguousDate(error.message, hint=error.hint) from None
        return None


def _serial_text(serial: re.Match[str]) -> str:
    """The fraction is the time of day. Without one, a spreadsheet means only the day."""
    seconds = round(float(serial[0].replace(",", ".")) * timedelta(1).total_seconds())
    moment = datetime.combine(_SERIAL_EPOCH, time()) + timedelta(seconds=seconds)
    return str(moment.date() if moment.time() == time() else moment)


def _year(digits: str) -> str:
    return f"20{digits}" if len(digits) == 2 else digits
