"""Parsing human-readable dates, relative to a Wednesday at noon in UTC+1."""

from __future__ import annotations

import time
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta, timezone

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.core.errors import UsageError
from mesh.operations.local_time import LocalZone
from mesh.worknode.syntax.dates import parse_instant

ZONE = timezone(timedelta(hours=1))
NOW = datetime(2026, 12, 16, 12, 0, tzinfo=ZONE)
END = "23:59:59"


def read(text: str, now: datetime = NOW) -> str:
    ms = parse_instant(text, round(now.timestamp() * 1_000), now.tzinfo or UTC)
    return datetime.fromtimestamp(ms / 1_000, now.tzinfo).strftime("%Y-%m-%d %H:%M:%S")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("2026-12-24", f"2026-12-24 {END}"),
        ("2026/12/24", f"2026-12-24 {END}"),
        ("24/12/2026", f"2026-12-24 {END}"),
        ("12/24/2026", f"2026-12-24 {END}"),
        ("05/05/2026", f"2026-05-05 {END}"),
        ("24.12.2026", f"2026-12-24 {END}"),
        ("3.4.2026", f"2026-04-03 {END}"),
        ("24 Dec", f"2026-12-24 {END}"),
        ("24.12.", f"2026-12-24 {END}"),
        ("1.5. 9:00", "2027-05-01 09:00:00"),
        ("Dec 24th, 2027", f"2027-12-24 {END}"),
        ("1 May", f"2027-05-01 {END}"),
        ("29 february", f"2028-02-29 {END}"),
        ("2026-12-24 18:00", "2026-12-24 18:00:00"),
        ("2026-12-24T18:00", "2026-12-24 18:00:00"),
        ("2026-12-24T18:00:00Z", "2026-12-24 19:00:00"),
        ("24.12.2026 at 6pm", "2026-12-24 18:00:00"),
        ("today", f"2026-12-16 {END}"),
        ("Tomorrow", f"2026-12-17 {END}"),
        ("tomorrow 9:30 am", "2026-12-17 09:30:00"),
        ("tomorrow noon", "2026-12-17 12:00:00"),
        ("9am tomorrow", "2026-12-17 09:00:00"),
        ("fri 17:00", "2026-12-18 17:00:00"),
        ("on Friday", f"2026-12-18 {END}"),
        ("wed", f"2026-12-16 {END}"),
        ("wed 11:00", "2026-12-23 11:00:00"),
        ("17:00", "2026-12-16 17:00:00"),
        ("11:00", "2026-12-17 11:00:00"),
        ("in 3 days", "2026-12-19 12:00:00"),
        ("3 days", "2026-12-19 12:00:00"),
        ("in an hour", "2026-12-16 13:00:00"),
        ("in 1h 30m", "2026-12-16 13:30:00"),
        ("2h", "2026-12-16 14:00:00"),
        ("in 2 weeks", "2026-12-30 12:00:00"),
        ("in 3 months", "2027-03-16 12:00:00"),
        ("next week", f"2026-12-23 {END}"),
    ],
)
def test_date_parses_to_its_usual_meaning(text: str, expected: str) -> None:
    assert read(text) == expected


@pytest.mark.parametrize(
    ("text", "readings"),
    [
        ("03/04/2026", ("2026-04-03", "2026-03-04")),
        ("3-4-2026 10:00", ("2026-04-03", "2026-03-04")),
        ("next friday", ("2026-12-18", "2026-12-25")),
    ],
)
def test_ambiguous_date_is_refused_with_both_readings(text: str, readings: tuple[str, ...]) -> None:
    with pytest.raises(UsageError, match="two dates") as caught:
        read(text)
    assert all(reading in caught.value.hint for reading in readings)


@pytest.mark.parametrize(
    "text",
    [
        *(
            "",
            "soon",
            "31.2.2026",
            "1.13.",
            "0.1.",
            "2026-13-01",
            "24.12.26",
            "25:00",
            "13pm",
            "fri fri",
            "in days",
        ),
        *("m 3", "in 99999999999 days", "9999-12-31 24:00", "tomorrow tomorrow", "x" * 1_000),
    ],
)
def test_invalid_date_is_refused_with_examples(text: str) -> None:
    with pytest.raises(UsageError) as caught:
        read(text)
    assert "tomorrow" in caught.value.hint


@given(st.dates(date(1971, 1, 1), date(9998, 12, 31)), st.sampled_from(["%Y-%m-%d", "%d.%m.%Y"]))
def test_every_day_is_read_in_every_spelling(day: date, spelling: str) -> None:
    assert read(f"{day:{spelling}}") == f"{day} {END}"
    assert read(f"{day.day} {day:%B} {day.year}") == f"{day} {END}"


words = st.sampled_from(
    [
        "in",
        "next",
        "on",
        "at",
        "a",
        "3",
        "24",
        "2026",
        "12/24",
        "03/04/2026",
        "fri",
        "may",
        "dec",
        "days",
        "h",
        "m",
        "17:00",
        "5pm",
        "noon",
        "t",
        ",",
        ".",
        "-",
    ]
)


@given(st.lists(words | st.text(max_size=4), max_size=6).map(" ".join))
def test_any_text_is_a_date_or_refused(text: str) -> None:
    with suppress(UsageError):
        parse_instant(text, round(NOW.timestamp() * 1_000), ZONE)


def test_summer_date_uses_the_summer_offset(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TZ", "Europe/Berlin")
    time.tzset()
    try:
        now = round(datetime(2026, 12, 16, tzinfo=UTC).timestamp() * 1_000)
        instants = {
            text: parse_instant(text, now, LocalZone()) for text in ("1.7.2026", "1.1.2027")
        }
    finally:
        monkeypatch.undo()
        time.tzset()
    assert [datetime.fromtimestamp(ms / 1_000, UTC).hour for ms in instants.values()] == [21, 22]
