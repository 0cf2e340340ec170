"""`rehearsals(virtual=True)`: the program's clock advances with each wait."""

import time
from datetime import UTC, datetime, timedelta

import anyio
import pytest

from mesh.testing import RehearsalFailed, rehearsals

pytestmark = pytest.mark.full

DAY_S = 86_400
ledger = []


def ledgers(handler, **options):
    found = []
    for rehearsal in rehearsals(handler, **options):
        ledger.clear()
        rehearsal.run()
        found.append(list(ledger))
    return found


def today():
    return datetime.now(UTC).date().isoformat()


def test_a_clock_that_is_read_outside_a_step_is_exposed():
    def bill(task):
        task.step(f"bill {today()}", ledger.append, "billed")
        task.sleep("1d")

    assert next(rehearsals(bill)).run() is None
    with pytest.raises(RehearsalFailed, match="bill"):
        next(rehearsals(bill, virtual=True)).run()


def test_a_sleep_that_a_later_run_skips_is_exposed():
    def remind(task):
        due = task.step("due", lambda: time.time() + DAY_S)
        if time.time() < due:
            task.sleep("1d")
        task.step("remind", lambda: ledger.append(time.time()))
        task.sleep("7d")
        task.step("survey", lambda: ledger.append(time.time()))

    ledger.clear()
    next(rehearsals(remind, virtual=True, allow_flags=True)).run()
    # The second sleep has got the first one's stored end.
    assert ledger[1] - ledger[0] < DAY_S


def test_a_sound_loop_that_reads_the_clock_in_a_step_passes():
    def remind(task):
        while task.step("now", time.time) < task.input:
            task.step("remind", lambda: ledger.append(today()))
            task.sleep("1d")

    began = datetime.now(UTC)
    found = ledgers(remind, input=time.time() + 1.5 * DAY_S, virtual=True)
    assert len(found) == 7
    for first, second in found:
        assert datetime.fromisoformat(second) - datetime.fromisoformat(first) == timedelta(days=1)
    assert datetime.now(UTC) - began < timedelta(hours=1)


async def test_slow_steps_take_no_real_time_and_each_rehearsal_has_its_own_task():
    async def think(task):
        await task.step("think", anyio.sleep, 120)
        return task.id

    assert len({await it.run_async() for it in rehearsals(think, virtual=True)}) == 3


def test_the_timeout_is_in_real_time():
    async def hang(task):
        await anyio.sleep_forever()

    with pytest.raises(RehearsalFailed, match="within the timeout"):
        next(rehearsals(hang, virtual=True, timeout=0.5)).run()
