"""A goal that leaves its approved plan by 15 % needs a person."""

from __future__ import annotations

import json

import pytest
from attrs import evolve

from mesh.features.monitoring.checks import CHECKS
from mesh.features.tasks.finishing.reconciler import reconcile
from mesh.operations.attempt_scope import attempt_token
from tests.mesh.features.members import Member, mesh_of
from tests.mesh.features.tasks.goals.planning import PLANNER, plan, propose, subtask


@pytest.fixture
async def anna(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        yield mesh.anna


async def proposed(anna, proposal):
    goal = await anna.new("Shop", breakdown=True)
    return goal, await propose(anna, goal, proposal)


async def approved(anna, count):
    goal, subtasks = await proposed(anna, plan(*(f"part{n}" for n in range(count))))
    await anna.do("review", node=goal, approve=True)
    return goal, subtasks


async def alerts(anna):
    """Return what the monitor would send, which the report must list too."""
    causes = [it for it in (await anna.do("report"))["causes"] if it["code"] == "plan_deviation"]
    check = next(it for it in CHECKS if it.name == "goals")
    found = [problem.found for problem in await check.probe(anna.node, "")]
    assert found == [cause["message"] for cause in causes if cause["is_alert"]]
    return found


async def ask(anna, task, files):
    await anna.do("claim", PLANNER, node=task)
    await anna.do("ask", PLANNER, node=task, text=f"I need more.\nFILES: {files}")


async def grant(anna, task, files):
    """Let the node grant the files, without a person."""
    await anna.do("breakdown_approval", setting="off")
    await ask(anna, task, files)


async def test_added_and_dropped_subtasks_alert_from_15_percent_on(anna):
    goal, subtasks = await approved(anna, 20)
    await anna.new("Extra", under=goal)
    await anna.do("cancel", node=subtasks[0])
    assert await alerts(anna) == []
    await anna.new("Deeper", under=subtasks[1])
    [alert] = await alerts(anna)
    assert "15 % in subtasks (20 planned, 2 added, 1 dropped)" in alert


async def test_granted_files_count_unless_the_plan_had_them_for_another_subtask(anna):
    _, subtasks = await approved(anna, 7)
    await grant(anna, subtasks[0], "part1.py, setup.cfg")
    assert await alerts(anna) == []
    await grant(anna, subtasks[1], "auth.py")
    [alert] = await alerts(anna)
    assert "28 % in files (7 planned, 2 added), as with auth.py, setup.cfg" in alert


async def test_the_files_that_an_unplanned_task_delivers_count(anna):
    goal, _ = await approved(anna, 10)
    await anna.do("gate_add", name="read", human=True)
    extra = await anna.new("Extra", under=goal)
    await anna.do("claim", PLANNER, node=extra)
    await anna.do("done", PLANNER, node=extra, commit="a" * 40, files=["a.py", "b.py", "part1.py"])
    [alert] = await alerts(anna)
    assert "20 % in files" in alert


async def test_what_a_person_has_changed_before_approving_is_the_plan(anna):
    goal, subtasks = await proposed(anna, plan("cart", "total", "logo"))
    await anna.do("cancel", node=subtasks[2])
    await anna.do(
        "breakdown_files", node=subtasks[0], patterns="a.py, b.py, c.py, d.py, e.py, f.py"
    )
    await anna.new("By hand", under=goal)
    await anna.do("review", node=goal, approve=True)
    await grant(anna, subtasks[0], "g.py")
    assert await alerts(anna) == []
    await grant(anna, subtasks[0], "h.py")
    [alert] = await alerts(anna)
    assert "0 % in subtasks (2 planned, 0 added, 0 dropped) and 28 % in files" in alert


@pytest.mark.parametrize("approval", ["on", "off"])
async def test_files_and_follow_ups_count_only_if_no_person_has_approved_them(anna, approval):
    _, (first, second) = await approved(anna, 2)
    await anna.do("breakdown_approval", setting=approval)
    await ask(anna, first, "a.py, b.py")
    await anna.do("claim", PLANNER, node=second)
    token = attempt_token(anna.node.replica, {"session": PLANNER, "process": "", "node": second})
    agent = Member(evolve(anna.context, token=token))
    await agent.do("create", title="Found", discovered_from=[second])
    await reconcile(anna.node)
    for request in await anna.do("review"):
        await anna.do("review", node=request["id"], approve=True)
    expected = "50 % in subtasks (2 planned, 1 added, 0 dropped) and 100 % in files"
    assert [expected in it for it in await alerts(anna)] == ([True] if approval == "off" else [])


async def test_a_persons_comment_accepts_the_deviation_so_far(anna):
    goal, _ = await approved(anna, 2)
    await anna.new("Extra", under=goal)
    await anna.do("comment", PLANNER, node=goal, text="All is well")
    assert await alerts(anna)
    await anna.do("comment", node=goal, text="We need that")
    assert await alerts(anna) == []
    await anna.new("Another", under=goal)
    assert await alerts(anna)
    await anna.do("cancel", node=goal)
    assert await alerts(anna) == []


async def test_a_subgoals_breakdown_and_archived_work_are_no_deviation(anna):
    proposal = json.dumps([subtask("cart"), subtask("pay", breakdown=True)])
    goal, (cart, pay) = await proposed(anna, proposal)
    await anna.do("review", node=goal, approve=True)
    await propose(anna, pay, plan("card", "cash"))
    await anna.do("review", node=pay, approve=True)
    await anna.do("claim", PLANNER, node=cart)
    await anna.do("done", PLANNER, node=cart, commit="a" * 40, files=["cart.py"])
    await anna.do("archive", node=cart)
    await reconcile(anna.node)
    assert await alerts(anna) == []
