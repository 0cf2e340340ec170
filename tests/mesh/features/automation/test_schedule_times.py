"""A schedule fires after a clock's error, and without overlaps if it is asked to."""

from __future__ import annotations

import pytest

from capability.ops import NS_PLAIN
from mesh.core.errors import UsageError
from mesh.core.writes import SetRegister
from mesh.features.automation.runner import Runner
from mesh.triggers.trigger import CHANGED_AT, read_trigger
from mesh.worknode.resumption.outliving import UNHEARD_MS
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.automation.running import DAY_S, HOUR_S, run_until_idle
from tests.mesh.features.automation.scheduled import clock, digest, inputs, state
from tests.mesh.features.members import mesh_of

__all__ = ["clock"]

both_ways = pytest.mark.parametrize("operation", ["schedule", "trigger_add"])


async def tasks_after(runner, member):
    await run_until_idle(runner)
    return [task["id"] for task in await member.do("list", kind="task")]


# A clock's error.


@both_ways
async def test_one_stated_after_a_clock_was_ahead_fires_from_then_on(tmp_path, clock, operation):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        clock.ahead_s = 300 * DAY_S
        await anna.new("Written in the future", kind="swarm")
        clock.ahead_s = 0
        assert (await state(anna, operation))["problem"] is None
        assert await inputs(anna) == [], "yesterday's time is not made up for"
        await mesh.close("anna")
        clock.ahead_s = 4 * HOUR_S
        assert len(await inputs(await mesh.open("anna"))) == 1


@pytest.mark.parametrize("remedy", ["schedule", "trigger_resume"])
async def test_one_stated_while_a_clock_was_ahead_says_so_until_renewed(tmp_path, clock, remedy):
    async with mesh_of(tmp_path) as mesh:
        anna, stated = mesh.anna, digest()
        clock.ahead_s = 300 * DAY_S
        trigger = await anna.do("schedule", **stated)
        clock.ahead_s = 0
        (listed,) = await anna.do("trigger_list")
        assert listed["next"] is None and "future" in listed["problem"]
        arguments = stated if remedy == "schedule" else {"node": trigger["id"]}
        assert (await anna.do(remedy, **arguments))["problem"] is None
        clock.ahead_s = 4 * HOUR_S
        assert len(await inputs(anna)) == 1


async def test_the_recorded_time_ends_with_the_next_change(tmp_path, clock):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        clock.ahead_s = HOUR_S
        await anna.new("Written in the future", kind="swarm")
        clock.ahead_s = 0
        trigger = await state(anna, "schedule")
        await anna.do("trigger_pause", node=trigger["id"])
        clock.ahead_s = 4 * HOUR_S
        await anna.do("trigger_resume", node=trigger["id"])
        assert await inputs(anna) == []


async def test_a_time_that_any_member_can_write_starts_no_program(tmp_path, clock):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        added = await anna.do("trigger_add", type="cron", when="@daily", spawn="true")
        item = id_bytes(added["id"])
        await anna.node.submit([SetRegister(item, NS_PLAIN, CHANGED_AT, 0)])
        trigger = read_trigger(anna.node.replica, item)
        assert trigger.start_ms == trigger.since_ms


# Overlaps.


@both_ways
@pytest.mark.parametrize("overlap", [False, True])
async def test_tasks_pile_up_only_with_overlaps(tmp_path, clock, operation, overlap):
    async with mesh_of(tmp_path) as mesh:
        anna, runner = mesh.anna, Runner(mesh.anna.node)
        stated = digest()
        await state(anna, operation, stated, overlap=overlap)
        assert (await state(anna, operation, stated, overlap=overlap))["existed"]
        for day in range(3):
            clock.ahead_s = day * DAY_S + 4 * HOUR_S
            tasks = await tasks_after(runner, anna)
        assert len(tasks) == (3 if overlap else 1)


@pytest.mark.parametrize("end", ["done", "cancel", "archive"])
async def test_only_the_latest_time_is_made_up_for_when_the_open_task_ends(tmp_path, clock, end):
    async with mesh_of(tmp_path) as mesh:
        anna, runner = mesh.anna, Runner(mesh.anna.node)
        await anna.do("schedule", **digest(cron="* * * * *", input="7", overlap=False))
        clock.ahead_s = HOUR_S
        (first,) = await tasks_after(runner, anna)
        await anna.do("move", node=first, under=await anna.new("Elsewhere", kind="swarm"))
        await anna.do("claim", node=first)
        clock.ahead_s = 2 * HOUR_S
        assert await tasks_after(runner, anna) == [first]
        await anna.do(end, node=first)
        clock.ahead_s += UNHEARD_MS // 1_000 + 1
        (second,) = set(await tasks_after(runner, anna)) - {first}
        assert await anna.do("values_input", node=second) == "7"


async def test_neither_a_replacement_nor_another_member_overlaps(tmp_path, clock):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        await anna.do("schedule", **digest(input="1", overlap=False))
        clock.ahead_s = 4 * HOUR_S
        await anna.do("schedule", **digest(input="2", overlap=False))
        await mesh.agree(anna, ben)
        clock.ahead_s += DAY_S
        assert await inputs(ben) == await inputs(anna) == ["1"]
        await ben.do("schedule", **digest(input="3", overlap=False))
        assert await inputs(ben) == ["1"]


async def test_an_open_task_delays_neither_messages_nor_other_schedules(tmp_path, clock):
    async with mesh_of(tmp_path) as mesh:
        anna, runner = mesh.anna, Runner(mesh.anna.node)
        await state(anna, "trigger_add", overlap=False, notify=["all"])
        clock.ahead_s = 4 * HOUR_S
        await tasks_after(runner, anna)
        await state(anna, "schedule", overlap=False)
        clock.ahead_s += DAY_S
        assert len(await tasks_after(runner, anna)) == 2
        assert len(await anna.do("list", kind="message")) == 2


@pytest.mark.parametrize(
    "trigger",
    [
        {"type": "idle", "when": "4h", "create": "Look"},
        {"type": "cron", "when": "@daily", "notify": ["all"]},
    ],
)
async def test_only_a_schedule_of_tasks_can_forbid_overlaps(tmp_path, trigger):
    async with mesh_of(tmp_path) as mesh:
        with pytest.raises(UsageError, match="--no-overlap"):
            await mesh.anna.do("trigger_add", no_overlap=True, **trigger)
