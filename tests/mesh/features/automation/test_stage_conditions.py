"""A trigger's condition on `stage` follows the stage, also where no write to the task shows it."""

from __future__ import annotations

import pytest

from capability.ops import NS_PLAIN
from mesh.core.writes import SetRegister
from mesh.features.automation.runner import Runner
from mesh.triggers.trigger import WITH_STAGE_WORDS
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.automation.running import HOUR_S, run_until_idle
from tests.mesh.features.automation.scheduled import clock
from tests.mesh.features.members import mesh_of

__all__ = ["clock"]


async def add(member, clock, condition, **more):
    """Add a trigger, some time after all earlier writes, and return its id."""
    clock.ahead_s += 5
    stated = {"type": "event", "when": condition, "notify": ["all"], "text": "{title}", **more}
    return (await member.do("trigger_add", **stated))["id"]


async def add_as_released(member, clock, condition):
    """Store a condition as releases up to 0.10.0 did, which the guards do not see."""
    trigger = id_bytes(await add(member, clock, "title = None of them"))
    await member.node.submit([SetRegister(trigger, NS_PLAIN, "condition", condition)])


async def fired(member, runner=None):
    """Return the titles for which the trigger has fired. Without *runner*, start afresh."""
    runner = runner or Runner(member.node)
    for _ in range(2):
        await run_until_idle(runner)
    return sorted(message["title"] for message in await member.do("list", kind="message"))


async def fail(member, task):
    await member.do("update", node=task, set={"max_retries": 0})
    await member.do("claim", node=task)
    await member.do("fail", node=task)


@pytest.fixture(params=["running", "restarted"])
def runner_for(request):
    """A node that has been running follows changes; one that starts derives them."""
    return lambda member: Runner(member.node) if request.param == "running" else None


async def test_it_fires_once_for_a_failure_and_again_after_a_redrive(tmp_path, clock):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await fail(anna, await anna.new("Earlier"))
        trigger = await add(anna, clock, "stage = failed")
        task = await anna.new("Index")
        assert await fired(anna) == []
        await fail(anna, task)
        assert await fired(anna) == await fired(anna) == ["Index"]
        preview = await anna.do("trigger_test", node=trigger)
        assert task in [firing["about"] for firing in preview["firings"]]
        await anna.do("redrive", node=task)
        await fail(anna, task)
        assert await fired(anna) == ["Index", "Index"]


@pytest.mark.parametrize(("mark", "expected"), [(WITH_STAGE_WORDS, ["Index"]), (0, [])])
async def test_a_word_for_a_stage_fires_but_not_for_the_past_of_an_old_trigger(
    tmp_path, clock, monkeypatch, mark, expected
):
    monkeypatch.setattr("mesh.features.automation.ownership.WITH_STAGE_WORDS", mark)
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        trigger = await add(anna, clock, "stage = completed")
        await anna.new("Open")
        await anna.do("done", node=await anna.new("Index"))
        assert await fired(anna) == expected
        assert len((await anna.do("trigger_test", node=trigger))["firings"]) == len(expected)


@pytest.mark.parametrize("limited", ["task", "swarm"])
async def test_it_fires_when_a_task_from_before_expires(tmp_path, clock, runner_for, limited):
    async with mesh_of(tmp_path) as mesh:
        anna, runner = mesh.anna, runner_for(mesh.anna)
        lifetime = {limited: {"expires_after": "20s"}}
        swarm = await anna.new("Jobs", kind="swarm", set=lifetime.get("swarm", {}))
        await anna.new("Index", under=swarm, set=lifetime.get("task", {}))
        await anna.new("Expired before", set={"expires_after": "1s"})
        await add(anna, clock, "stage = failed")
        assert await fired(anna, runner) == []
        clock.ahead_s += 20
        assert await fired(anna, runner) == ["Index"]


@pytest.mark.parametrize("obstacle", ["need", "subtask", "swarm's need", "pause", "deferral"])
async def test_it_fires_when_a_task_becomes_ready(tmp_path, clock, runner_for, obstacle):
    async with mesh_of(tmp_path) as mesh:
        anna, runner = mesh.anna, runner_for(mesh.anna)
        swarm = await anna.new("Jobs", kind="swarm")
        task = await anna.new("Index", under=swarm)
        other = await anna.new("Other", under=task if obstacle == "subtask" else None)
        if obstacle in {"need", "swarm's need"}:
            waiting = task if obstacle == "need" else swarm
            await anna.do("update", node=waiting, set={"depends_on": [other]})
        elif obstacle == "pause":
            await anna.do("pause", node=swarm)
        elif obstacle == "deferral":
            await anna.do("update", node=task, set={"not_before": "1h"})
        await add(anna, clock, "stage = ready and title = Index")
        assert await fired(anna, runner) == []

        if obstacle == "pause":
            await anna.do("resume", node=swarm)
        elif obstacle == "deferral":
            clock.ahead_s += HOUR_S
        else:
            await anna.do("claim", node=other)
            await anna.do("done", node=other)
        assert await fired(anna, runner) == ["Index"]


async def test_a_span_counts_from_the_change_of_the_stage(tmp_path, clock, runner_for):
    async with mesh_of(tmp_path) as mesh:
        anna, runner = mesh.anna, runner_for(mesh.anna)
        await add(anna, clock, "stage = paused", **{"for": "2h"})
        swarm = await anna.new("Jobs", kind="swarm")
        await anna.new("Index", under=swarm)
        clock.ahead_s += 3 * HOUR_S
        assert await fired(anna, runner) == []
        await anna.do("pause", node=swarm)
        clock.ahead_s += HOUR_S
        await anna.do("comment", node=swarm, text="Still paused")
        assert await fired(anna, runner) == []
        clock.ahead_s += HOUR_S + 5
        assert await fired(anna, runner) == ["Index"]


async def test_a_deadline_reads_the_stage_when_it_is_due(tmp_path, clock):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await add(anna, clock, "1h", type="deadline", where="stage = ready")
        await anna.new("Untouched", due="3h")
        await anna.do("claim", node=await anna.new("Begun", due="3h"))
        clock.ahead_s += 2 * HOUR_S + 5
        assert await fired(anna) == ["Untouched"]


async def test_a_users_own_field_comes_first(tmp_path, clock):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.new("Failed long ago", set={"new:stage": "failed", "expires_after": "1h"})
        await add(anna, clock, "stage = failed")
        await fail(anna, await anna.new("Negotiated", set={"new:stage": "offer"}))
        await anna.new("Lost deal", set={"new:stage": "failed"})
        clock.ahead_s += 2 * HOUR_S
        assert await fired(anna) == ["Lost deal"]


async def test_a_stored_trigger_ignores_what_happened_before_the_upgrade(tmp_path, clock):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await add_as_released(anna, clock, "stage = failed or title = Missed")
        await fail(anna, await anna.new("Failed before"))
        await anna.new("Expired before", set={"expires_after": "1m"})
        await anna.new("Expires after", set={"expires_after": "2h"})
        await anna.new("Missed")
        clock.ahead_s += HOUR_S
        assert await fired(anna) == ["Missed"]

        # A node that is upgraded later, or restarted, goes by the first upgrade.
        await fail(anna, await anna.new("Failed after"))
        clock.ahead_s += 2 * HOUR_S
        assert await fired(anna) == ["Expires after", "Failed after", "Missed"]
