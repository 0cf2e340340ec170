"""From when the age of work counts, and which time the daily pruning believes."""

from __future__ import annotations

from itertools import pairwise
from random import Random

import pytest

from crdt.codec import encode
from mesh.core.errors import Precondition
from mesh.features.pruning import service
from mesh.features.pruning.clock_jumps import DAY_MS, horizon_ms, jumps_until
from mesh.features.pruning.readiness import clock_ahead_ms
from mesh.node.clock import THREAD_OFFSET
from mesh.replica.state import arrivals
from tests.mesh.features.pruning.apart import away, back
from tests.mesh.features.pruning.finished_work import finish, finished, kept, mesh, pass_days, prune
from tests.waiting import until

__all__ = ["mesh"]


@pytest.fixture
def days():
    """A function that moves the clock of all nodes."""

    def move(count):
        THREAD_OFFSET.ms += count * DAY_MS

    yield move
    THREAD_OFFSET.ms = 0


@pytest.mark.full
async def test_offline_work_is_as_old_as_its_arrival(days, mesh):
    anna, ben = mesh.anna, await mesh.join("ben")
    survey, in_time = await anna.new("survey"), await finished(ben)
    async with away(mesh, ben) as laptop:
        await finish(laptop, survey, result="412 birds")
    days(40)
    await back(mesh)
    await prune(anna, older_than="30d")
    assert kept(anna, survey, in_time) == [survey]
    await mesh.close("anna")
    days(29)
    anna = await mesh.open("anna")
    await anna.do("forget", peer="ben", everywhere=True)
    await mesh.close("ben")
    await until(lambda: not anna.node.hellos())
    await prune(anna, older_than="30d")
    assert kept(anna, survey)
    days(2)
    await prune(anna, older_than="30d")
    assert not kept(anna, survey)


@pytest.mark.full
async def test_an_arrival_by_a_wrong_clock_does_not_hold_work_for_ever(mesh):
    anna, ben = mesh.anna, await mesh.join("ben")
    task = await finished(ben)
    await mesh.agree(anna, ben)
    replica = anna.node.replica
    entries = [replica.entry_store.read(replica.table.last)]
    assert replica.arrivals.note(entries, anna.node.now().wall_ms + 365 * DAY_MS)
    await prune(anna)
    assert kept(anna, task)
    await ben.new("the next write")
    await mesh.agree(anna, ben)
    await prune(anna)
    assert not kept(anna, task)


async def test_a_lone_keeper_prunes_nothing_for_a_jump_of_its_clock(days, mesh):
    await prune(mesh.anna, older_than="3d", daily=True)
    task = await finished(mesh.anna)
    await mesh.close("anna")
    days(365)
    anna = await mesh.open("anna")
    for _ in range(3):
        await service.tend(anna.node)
        assert kept(anna, task)
        days(1)
    await anna.do("health")
    assert any("clock jumped" in warning for warning in anna.context.warnings)
    days(1)
    await service.tend(anna.node)
    assert not kept(anna, task)


async def test_a_person_prunes_by_the_clock(days, mesh):
    await prune(mesh.anna, older_than="3d", daily=True)
    task = await finished(mesh.anna)
    days(365)
    await service.tend(mesh.anna.node)
    await prune(mesh.anna, older_than="3d", daily=True)
    await mesh.anna.do("health")
    assert not kept(mesh.anna, task)
    assert not any("clock jumped" in warning for warning in mesh.anna.context.warnings)


@pytest.mark.full
async def test_a_peer_tells_an_absence_from_a_jump(days, mesh):
    anna, _ = mesh.anna, await mesh.join("ben")
    await prune(anna, older_than="0s", daily=True)
    task = await finished(anna)
    pass_days(anna, 30)
    (link,) = anna.node.pruner.driver.engine.links.values()
    link.peer_epoch_ms -= 30 * DAY_MS
    assert clock_ahead_ms(anna.node) > 29 * DAY_MS
    with pytest.raises(Precondition):
        await service.tend(anna.node)
    link.peer_epoch_ms += 30 * DAY_MS
    anna.node.services.get(service.LastFailure).retry_ms = 0
    await service.tend(anna.node)
    assert not kept(anna, task)


def horizons(runs, period):
    """Return the horizon, in days, of a daily pruning on each of these days."""
    jumps, found, period_ms = [], [], period * DAY_MS
    for ran, now in pairwise(runs):
        jumps = jumps_until(now * DAY_MS, jumps, ran_ms=ran * DAY_MS, period_ms=period_ms)
        found.append(horizon_ms(now * DAY_MS, jumps, period_ms) // DAY_MS)
    return found


def test_a_missed_day_counts_and_a_jump_does_not():
    assert horizons([100, 102, 103], period=2) == [100, 101]
    assert horizons([100, 107], period=30) == [77]
    assert horizons([100, 500, 900, 901, 902, 903], period=2) == [98, 98, 99, 900, 901]
    assert horizons([100, 500, 101, 102, 103, 104], period=2) == [98, 98, 99, 101, 102]


def test_a_machine_that_is_off_every_weekend_still_prunes():
    workdays = [day for day in range(100, 200) if day % 7 < 5]
    assert horizons(workdays, period=7)[-1] >= workdays[-1] - 14


@pytest.mark.parametrize("seed", range(3))
def test_joined_arrivals_are_never_dated_earlier(seed):
    random, rows, exact, now_ms = Random(seed), [], {}, 0
    for seq in range(1, 500):
        now_ms += random.choice((5_000, 60_000, DAY_MS))
        exact[seq] = now_ms
        rows.append(arrivals._Row(seq, now_ms))
        arrivals._thin(rows, now_ms)
    assert len(rows) == arrivals.ROWS_MAX
    for seq, at_ms in exact.items():
        assert max(row.at_ms for row in rows if row.seq <= seq) >= at_ms
    data = encode([*map(tuple, rows)])
    assert arrivals._decode(data) == rows
    for _ in range(200):
        damaged = bytearray(data[: random.randrange(1, len(data) + 1)])
        damaged[random.randrange(len(damaged))] = random.randrange(256)
        assert all(row.seq > 0 for row in arrivals._decode(bytes(damaged)))
