"""Schedules follow cron conventions, including across daylight saving changes."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.core.errors import UsageError
from mesh.triggers.cron import CATCH_UP_MS, missed_firings, next_firing
from mesh.worknode.syntax.dates import zone_of

BERLIN = "Europe/Berlin"
MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS


def ms(text: str) -> int:
    return round(datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp() * 1_000)


def names(schedule: str, begin: str, end: str, zone: str = BERLIN) -> list[str]:
    """Return the local times of all firings of *schedule* between *begin* and *end*."""
    found, at_ms = [], ms(begin)
    while (moment := next_firing(schedule, zone, at_ms)) is not None and moment.at_ms <= ms(end):
        found.append(moment.name)
        at_ms = moment.at_ms
    return found


def test_time_of_day_follows_the_zone_in_summer_and_winter() -> None:
    assert next_firing("0 9 * * *", BERLIN, ms("2026-07-01")) is not None
    summer, winter = (
        next_firing("0 9 * * *", BERLIN, ms(day)) for day in ("2026-07-01", "2026-12-01")
    )
    assert summer is not None and summer.at_ms == ms("2026-07-01T07:00")
    assert winter is not None and winter.at_ms == ms("2026-12-01T08:00")


def test_fixed_time_fires_once_when_clocks_change() -> None:
    # On 29 March 2:30 does not exist, on 25 October it comes twice.
    spring = names("30 2 * * *", "2026-03-28T12:00", "2026-03-30T12:00")
    assert spring == ["2026-03-29T03:00", "2026-03-30T02:30"]
    autumn = names("30 2 * * *", "2026-10-24T12:00", "2026-10-26T12:00")
    assert autumn == ["2026-10-25T02:30", "2026-10-26T02:30"]


def test_half_hourly_schedule_follows_elapsed_time() -> None:
    found = names("*/30 * * * *", "2026-10-25T00:00", "2026-10-25T02:00")
    assert found == [
        "2026-10-25T02:30",
        "2026-10-25T02:00+",
        "2026-10-25T02:30+",
        "2026-10-25T03:00",
    ]


SCHEDULES = ("* * * * *", "*/7 * * * *", "0 9 * * 1-5", "30 2 * * *", "0 0 1 * *", "5,10 */3 * * *")


@given(
    st.sampled_from(SCHEDULES),
    st.sampled_from(("UTC", BERLIN, "America/New_York", "Australia/Lord_Howe")),
    st.integers(ms("2026-01-01"), ms("2027-12-31")),
    st.integers(0, 40 * DAY_MS),
)
def test_missed_firings_are_the_latest_and_all_recent_ones(
    schedule: str, zone: str, now_ms: int, ago_ms: int
) -> None:
    since_ms = now_ms - ago_ms
    found = missed_firings(schedule, zone, since_ms, now_ms)
    at_ms, every = max(since_ms, now_ms - 2 * HOUR_MS), []
    while (moment := next_firing(schedule, zone, at_ms)) is not None and moment.at_ms <= now_ms:
        at_ms = moment.at_ms
        every.append(moment)
    late = [moment for moment in every if moment.at_ms > now_ms - CATCH_UP_MS]
    assert found[::-1][-len(late) :] == late if late else len(found) <= 1
    assert all(since_ms < moment.at_ms <= now_ms for moment in found)
    if every:
        assert found[0] == every[-1]


def test_invalid_schedules_are_reported() -> None:
    for schedule in ("", "0 9 * *", "61 * * * *", "0 9 * * * *" * 40):
        with pytest.raises(UsageError):
            next_firing(schedule, "UTC", 0)
    for zone in ("Europe/Berln", "../../etc/passwd", ""):
        with pytest.raises(UsageError, match="no time zone"):
            zone_of(zone)


@pytest.mark.parametrize("now", ["00:40", "01:00", "01:10", "01:29", "01:40", "02:10"])
def test_a_daily_firing_is_in_the_past_during_the_repeated_hour(now: str) -> None:
    now_ms = ms(f"2026-10-25T{now}")
    coming = next_firing("30 2 * * *", BERLIN, now_ms)
    assert coming is not None and coming.name == "2026-10-26T02:30"
    assert [one.name for one in missed_firings("30 2 * * *", BERLIN, 0, now_ms)] == [
        "2026-10-25T02:30"
    ]


@given(st.integers(10, 10**7), st.binary(max_size=16), st.integers(0, 2 * 10**12))
def test_an_interval_has_the_same_evenly_spaced_times_in_both_directions(seconds, seed, now_ms):
    schedule = f"every {seconds}s"
    coming = next_firing(schedule, BERLIN, now_ms, seed)
    assert now_ms < coming.at_ms <= now_ms + 1_000 * seconds
    assert next_firing(schedule, "UTC", coming.at_ms, seed).at_ms == coming.at_ms + 1_000 * seconds
    assert missed_firings(schedule, BERLIN, now_ms, coming.at_ms, seed) == [coming]
    assert missed_firings(schedule, BERLIN, now_ms, coming.at_ms - 1, seed) == []


def test_the_intervals_of_different_triggers_are_spread():
    times = {next_firing("every 1h", "UTC", 0, bytes([n])).at_ms // 600_000 for n in range(60)}
    assert len(times) >= 6


@pytest.mark.parametrize("text", ["every 9s", "every ", "every day", "every -1m", "every 1m x"])
def test_a_short_or_malformed_interval_is_refused(text):
    with pytest.raises(UsageError):
        next_firing(text, "UTC", 0)
