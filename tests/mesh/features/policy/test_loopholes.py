"""Budgets and exclusive tasks hold against members and agents that may only work."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.core.errors import Denied, PlanViolation
from mesh.core.sessions import Process
from mesh.core.workers import UNKNOWN_OUTCOME, is_job_session, job_session
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.members import mesh_of

#: More than a clean stop needs in order to write a snapshot.
SNAPSHOT_ENTRIES_AT_STOP = 300
AGENT = job_session(1, Process(1, "0"))


async def test_only_a_person_with_plan_moves_tasks_out_of_a_budget(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        shop = await anna.new("Shop", kind="project")
        await anna.do("budget_set", node=shop, runs=1)
        done, later, archived = [await anna.new(title, under=shop) for title in "abc"]
        note = await anna.new("Note", kind="document", under=shop)
        await anna.do("done", node=done)
        await anna.do("archive", node=archived)
        ben = await mesh.join("ben", role="worker")
        for task in (done, later, archived):
            for member, session in ((ben, ""), (anna, AGENT)):
                with pytest.raises(Denied):
                    await member.do("move", session, node=task, under="/")
        await ben.do("move", node=note, under="/")
        await ben.do("move", node=done, under=later)
        await anna.do("move", node=later, under="/")
        assert "no longer count against the budget" in anna.context.warnings[-1]


async def test_plan_corrects_a_cost_and_an_unknown_one_warns(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben", role="worker")
        task = await ben.new("Task")
        await ben.do("claim", node=task)
        await ben.do("usage_record", node=task, agent="codex")
        await mesh.agree(anna, ben)
        assert (await anna.do("budget_set", node="/", cost=10, hard=False))["unpriced_runs"] == 1
        title = (await anna.do("show", node="/"))["title"]
        assert f"({title}) limits money, but some runs report no cost" in anna.context.warnings[-1]
        await ben.do("usage_record", node=task, cost=4200)
        with pytest.raises(Denied):
            await ben.do("usage_correct", node=task, cost=0)
        await mesh.agree(anna, ben)
        assert (await anna.do("budget_show"))[0]["state"] == "exhausted"
        await anna.do("usage_correct", node=task, cost=0.42)
        await ben.do("usage_record", node=task, cost=5000)
        await mesh.agree(anna, ben)
        for member in (anna, ben):
            assert (await member.do("budget_show"))[0]["used"]["cost_usd"] == 0.42


@pytest.mark.full
async def test_the_budget_of_an_evicted_task_is_listed_while_it_has_open_subtasks(
    tmp_path: Path,
) -> None:
    async with mesh_of(tmp_path) as mesh:
        epic = await mesh.anna.new("Epic")
        await mesh.anna.do("done", node=epic)
        await mesh.anna.do("budget_set", node=epic, runs=1)
        follow_up = await mesh.anna.new("Follow-up", under=epic)
        for number in range(SNAPSHOT_ENTRIES_AT_STOP):
            await mesh.anna.do("update", node=follow_up, title=str(number))
        await mesh.close("anna")
        anna = await mesh.open("anna")
        assert id_bytes(epic) not in anna.node.replica.store.unfinished()
        assert [budget["of"]["id"] for budget in await anna.do("budget_show")] == [epic]


async def test_an_agent_without_approve_cannot_rerun_an_unknown_outcome(tmp_path: Path) -> None:
    async def repeat_of(member):
        (question,) = await member.do("questions")
        return {"text": "repeat", "question": question["id"]}

    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("voters_add", who="anna")
        task = await anna.new("Deploy", exclusive=True)
        ben = await mesh.join("ben", role="worker")
        await ben.do("claim", "runner", node=task)
        with pytest.raises(Denied):
            await ben.do("release", "ada", node=task, force=True)
        await ben.do("ask", "runner", node=task, text=UNKNOWN_OUTCOME)
        repeat = await repeat_of(ben)
        await ben.do("ask", "ada", node=task, text="May I?")
        for operation, arguments in (
            ("answer", repeat),
            ("reopen", {}),
            ("update", {"set": {"status": "in_progress"}}),
        ):
            with pytest.raises(Denied):
                await ben.do(operation, "ada", node=task, **arguments)
        await ben.do("answer", "@ben", node=task, **repeat)
        await ben.do("answer", "@ben", node=task, text="You may.")
        await ben.do("claim", "runner", node=task)
        await ben.do("ask", "runner", node=task, text=UNKNOWN_OUTCOME)
        await mesh.agree(anna, ben)
        await anna.do("answer", "coordinator", node=task, **await repeat_of(anna))
        await mesh.agree(anna, ben)
        await ben.do("claim", "runner", node=task)
        await ben.do("ask", "runner", node=task, text="Which region?")
        await ben.do("answer", "ada", node=task, text="The first.")


@pytest.mark.parametrize("pattern", ["ada.b", "ada*"])
async def test_a_named_workers_jobs_keep_to_that_agents_files(tmp_path: Path, pattern: str) -> None:
    (tmp_path / ".git").mkdir()
    session = job_session(2, Process(1, "0"), "Ada.B")
    assert is_job_session(session)
    async with mesh_of(tmp_path) as mesh:
        await mesh.anna.do("plan_add", agent=[f"{pattern}: ui/**"])
        await mesh.anna.do("plan_check", AGENT, paths=["billing"], folder=str(tmp_path))
        with pytest.raises(PlanViolation):
            await mesh.anna.do("plan_check", session, paths=["billing"], folder=str(tmp_path))
