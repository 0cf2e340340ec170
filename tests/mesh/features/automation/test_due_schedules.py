"""A worker that ends when it has no work waits for a schedule's task that is due."""

from __future__ import annotations

from functools import partial

import pytest

from capability.ops import NS_PLAIN
from mesh.core.writes import SetRegister
from mesh.features.runs import due_schedules
from mesh.features.runs.due_schedules import is_task_due
from mesh.features.tasks.claiming.eligibility import TaskFilter
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.automation.running import DAY_S, HOUR_S
from tests.mesh.features.automation.scheduled import clock, inputs, state
from tests.mesh.features.members import mesh_of

__all__ = ["clock"]


async def test_a_task_is_due_from_its_time_until_it_exists(tmp_path, clock):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await state(anna, "schedule")
        assert not is_task_due(anna.context, TaskFilter())
        clock.ahead_s = 4 * HOUR_S
        assert is_task_due(anna.context, TaskFilter())
        await inputs(anna)
        assert not is_task_due(anna.context, TaskFilter())


async def test_only_a_worker_that_would_take_the_task_waits(tmp_path, clock):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        project = await anna.new("Project", kind="project")
        swarm = await anna.new("Digests", kind="swarm", under=project)
        other = await anna.new("Other", kind="swarm")
        await state(anna, "trigger_add", under=swarm, set=[["skills", "gpu"]])
        await anna.do("trigger_add", type="cron", when="@hourly", notify=["all"], under=other)
        clock.ahead_s = 4 * HOUR_S
        for wanted in ({"under": swarm}, {"under": project}, {"skills": "cpu, gpu"}):
            assert is_task_due(anna.context, TaskFilter(**wanted))
        for wanted in ({"under": other}, {"skills": "cpu"}, {"skills": ""}):
            assert not is_task_due(anna.context, TaskFilter(**wanted))


@pytest.mark.parametrize("obstacle", ["paused", "removed", "invalid", "overlap"])
async def test_nobody_waits_for_a_schedule_that_will_not_fire(tmp_path, clock, obstacle):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        trigger = (await state(anna, "schedule", overlap=False))["id"]
        if obstacle == "paused":
            await anna.do("trigger_pause", node=trigger)
        elif obstacle == "removed":
            await anna.do("trigger_remove", node=trigger)
        elif obstacle == "invalid":
            await anna.node.submit([SetRegister(id_bytes(trigger), NS_PLAIN, "zone", "Nowhere")])
        else:
            clock.ahead_s = 4 * HOUR_S
            await inputs(anna)
        clock.ahead_s = 2 * DAY_S
        assert not is_task_due(anna.context, TaskFilter())


async def test_the_wait_for_each_firing_is_bounded(tmp_path, clock):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await state(anna, "schedule")
        clock.ahead_s = 4 * HOUR_S
        assert is_task_due(anna.context, TaskFilter())
        since_ms = anna.context.services.get(due_schedules.AwaitedFirings).since_ms
        (task,) = since_ms
        since_ms[task] -= due_schedules.FIRING_WAIT_MS_MAX
        assert not is_task_due(anna.context, TaskFilter())
        clock.ahead_s += DAY_S
        assert is_task_due(anna.context, TaskFilter())


async def test_a_worker_with_until_empty_gets_the_task_of_a_missed_time(tmp_path, clock):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await state(anna, "schedule")
        ask = partial(anna.do, "worker_claim", "job", until_empty=True, seconds=0)
        assert await ask() == {"task": None, "empty": True}
        clock.ahead_s = 4 * HOUR_S
        assert await ask() == {"task": None, "empty": False}
        await inputs(anna)
        assert (await ask())["task"]["title"] == "Digest"
