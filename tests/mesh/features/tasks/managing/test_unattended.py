"""An unattended project, and the review of stacked work."""

from __future__ import annotations

import json
from contextlib import asynccontextmanager

import pytest

from mesh.core.errors import Denied, Precondition
from mesh.features.tasks.goals.file_requests import UNATTENDED_MAX
from tests.mesh.features.members import mesh_of
from tests.mesh.features.tasks.goals.planning import PLANNER, propose, stages, subtask

pytestmark = pytest.mark.full


@asynccontextmanager
async def unattended(folder):
    """Yield a mesh, its project, and a subtask whose plan nobody had to approve."""
    async with mesh_of(folder) as mesh:
        anna = mesh.anna
        project = await anna.new("Shop", kind="project")
        with pytest.raises(Precondition):
            await anna.do("project_mode", node=project, unattended=True)
        await anna.do("budget_set", node=project, runs=1_000, hard=True)
        with pytest.raises(Denied):
            await anna.do("project_mode", PLANNER, node=project, unattended=True)
        await anna.do("project_mode", node=project, unattended=True)
        goal = await anna.new("Prices", breakdown=True, under=project)
        await propose(anna, goal, json.dumps([subtask("code")]))
        await stages(anna, goal)
        (task,) = await anna.do("ready")
        yield mesh, project, task["id"]


async def after_asking(anna, task, text):
    await anna.do("claim", "job", node=task)
    await anna.do("ask", "job", node=task, text=text)
    (stage,), (plan, *_) = await stages(anna, task), await anna.do("plan_show", on=task)
    return stage, plan["phases"][0]["files"]


async def test_named_files_are_granted_and_patterns_go_back_up_to_the_limit(tmp_path):
    async with unattended(tmp_path) as (mesh, _, task):
        patterns = ("a.py, src/*", "src/", "the other ones")
        for pattern in patterns:
            assert await after_asking(mesh.anna, task, f"FILES: {pattern}") == (
                "ready",
                ["code.py"],
            )
        files = ["code.py"]
        for number in range(len(patterns), UNATTENDED_MAX):
            files.append(f"app/[id]/page {number}.tsx")
            assert await after_asking(mesh.anna, task, f"FILES: {files[-1]}") == ("ready", files)
        assert await after_asking(mesh.anna, task, "FILES: b.py") == ("needs_answer", files)


@pytest.mark.parametrize("cause", ["question", "own plan", "plan above", "no budget", "turned on"])
async def test_what_is_a_persons_still_waits(tmp_path, cause):
    async with unattended(tmp_path) as (mesh, project, task):
        anna = mesh.anna
        if "plan" in cause:
            await anna.do("plan_add", on=task if "own" in cause else project, phase=["w: code.py"])
        elif cause == "no budget":
            await anna.do("budget_remove", node=project)
        elif cause == "turned on":
            await anna.do("breakdown_approval", on=project, setting="on")
        text = "Which currency?" if cause == "question" else "FILES: b.py"
        assert await after_asking(anna, task, text) == ("needs_answer", ["code.py"])


@pytest.mark.parametrize(("role", "is_lesser"), [("member", True), ("coordinator", False)])
async def test_both_machines_hear_what_a_lesser_member_waits_for(tmp_path, role, is_lesser):
    async with unattended(tmp_path) as (mesh, project, _):
        await mesh.anna.do("link", node=project, repository="a" * 40)
        await mesh.anna.do("gate_add", name="review", review="Read it", on=project)
        mesh.anna.context.warnings.clear()
        ben = await mesh.join("ben", role=role)
        assert bool(mesh.anna.context.warnings) == is_lesser
        assert bool((await ben.do("project_mode", node=project))["left_to_others"]) == is_lesser


async def test_a_review_does_not_wait_for_the_prerequisites_of_its_task(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        lower, upper = await anna.new("lower"), await anna.new("upper")
        await anna.do("gate_add", name="review", review="Read it", on=upper)
        await anna.do("claim", "job", node=upper)
        await anna.do("done", "job", node=upper, commit="a" * 40, files=["a"])
        await anna.do("update", node=upper, add=[["depends_on", lower]])
        other = await anna.new("no check", under=upper, priority="0")
        (check,) = await anna.do("ready", "reviewer", checks=True, runs_agent=True)
        assert await stages(anna, check["id"], other) == ["ready", "waiting"]
