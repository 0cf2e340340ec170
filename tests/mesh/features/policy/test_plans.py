"""Plan violations are refused with a reason, recorded, and reported to the planner."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.core.errors import Denied, NotFound, PlanViolation, UsageError
from mesh.features.coding_agents.briefing import text_of
from mesh.features.monitoring.peer_down import stale_alert_writes
from tests.mesh.features.members import mesh_of
from tests.mesh.features.single_node import SingleNode, single_node

PHASES = ["design: docs/**", "build: src/**, tests/**"]


def repository(path: Path) -> Path:
    (path / "project" / ".git").mkdir(parents=True)
    return path / "project"


async def refusal(mesh: SingleNode, folder: Path, path: str, session: str = "a") -> str:
    """Return why an edit is refused; empty if it is allowed."""
    try:
        await mesh.do("plan_check", session, paths=[path], folder=str(folder))
    except PlanViolation as error:
        return error.message
    return ""


async def test_phase_restricts_which_files_may_change(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        top = repository(tmp_path)
        assert await refusal(mesh, top, "src/a.py") == ""
        await mesh.do("plan_add", phase=PHASES)
        assert await refusal(mesh, top, "docs/a.md") == ""
        assert await refusal(mesh, tmp_path, "notes.txt") == "", "that is in no repository"
        assert await refusal(mesh, top, "src/a.py") == (
            "plan_violation: src/a.py is outside of the phase design (docs/**), "
            "but is allowed in build"
        )
        await mesh.do("plan_phase", phase="build")
        assert await refusal(mesh, top, "src/a.py") == ""
        assert "outside of the phase build" in await refusal(mesh, top, "setup.py")
        assert (await mesh.do("plan_phase", phase="end"))["phase"] is None
        assert await refusal(mesh, top, "setup.py") == ""


async def test_each_agent_keeps_to_its_own_files_and_the_plans_of_its_tasks(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        top = repository(tmp_path)
        web, other = [await mesh.new(title, kind="project") for title in ("web", "other")]
        await mesh.do("plan_add", on=web, agent=["Ada*: src/ui/**"], phase=["all: src/**"])
        for session, project in (("ada", web), ("bob", web), ("eve", other)):
            await mesh.do("claim", session, node=await mesh.new(session, under=project))
        assert "what ada* may change (src/ui/**)" in await refusal(mesh, top, "src/a.py", "ada")
        assert await refusal(mesh, top, "src/ui/a.py", "ada") == ""
        assert await refusal(mesh, top, "src/a.py", "bob") == ""
        assert await refusal(mesh, top, "setup.py", "bob") != ""
        assert await refusal(mesh, top, "setup.py", "eve") == ""
        await mesh.do("claim", "bob", node=await mesh.new("more", under=other))
        assert await refusal(mesh, top, "setup.py", "bob") == "", "it has work that allows it"


async def test_hook_refuses_each_time_and_the_planner_is_notified_once(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        top = repository(tmp_path)
        await mesh.do("plan_add", phase=PHASES)
        args = {"event": "PreToolUse", "tool": "claude", "folder": str(top)}
        for _ in range(2):
            response = await mesh.do("hook", "ada", **args, paths=["src/a.py"])
            assert response["halts"]
            assert response["text"].startswith("plan_violation: src/a.py is outside of the phase")
        assert not (await mesh.do("hook", "ada", **args, paths=["docs/a.md"]))["halts"]
        (violation,) = (await mesh.do("prime", "boss"))["broken"]
        assert violation.startswith("ada at") and "src/a.py" in violation
        assert "Violations of plans" in text_of(await mesh.do("prime", "boss"))
        (alert,) = await mesh.do("list", kind="alert")
        await mesh.do("update", node=alert["id"], set=[["status", "over"]])
        assert (await mesh.do("prime", "boss"))["broken"] == []


async def test_non_planner_cannot_change_or_remove_a_plan(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as members:
        top = repository(tmp_path)
        plan = (await members.anna.do("plan_add", phase=PHASES))["id"]
        bob = await members.join("bob")
        for operation, args in (
            ("plan_add", {"phase": ["all: **"]}),
            ("plan_phase", {"phase": "end"}),
        ):
            with pytest.raises(Denied):
                await bob.do(operation, **args)
        await bob.do("archive", node=plan)
        with pytest.raises(PlanViolation):
            await bob.do("plan_check", paths=["src/a.py"], folder=str(top))
        assert (await bob.do("prime"))["broken"] == []
        await members.agree(members.anna, bob)
        (violation,) = (await members.anna.do("prime"))["broken"]
        assert "bob: src/a.py is outside" in violation


async def test_invalid_plans_are_reported(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        with pytest.raises(NotFound, match="no plan"):
            await mesh.do("plan_phase", phase="x")
        for args in ({}, {"phase": ["src/**"]}, {"phase": ["end: src/**"]}, {"phase": ["x: "]}):
            with pytest.raises(UsageError):
                await mesh.do("plan_add", **args)
        assert await mesh.do("plan_show") == []
        await mesh.do("plan_add", phase=PHASES)
        with pytest.raises(UsageError, match="no phase"):
            await mesh.do("plan_phase", phase="test")


async def test_plan_alert_is_not_a_machine_alert(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        await mesh.do("plan_add", phase=PHASES)
        assert await refusal(mesh, repository(tmp_path), "src/a.py")
        assert stale_alert_writes(mesh.context.node) == []


@pytest.mark.parametrize(
    ("rules", "kept"), [({"no_delete": True}, 2), ({"keep": ["tests/**", "*.md"]}, 1)]
)
async def test_a_plan_can_forbid_deleting_files(tmp_path: Path, rules: dict, kept: int) -> None:
    async with single_node(tmp_path) as mesh:
        change = {"paths": ["src/a.py", "tests/a.py"], "folder": str(repository(tmp_path))}
        await mesh.do("plan_add", **rules)
        await mesh.do("plan_check", **change)
        with pytest.raises(PlanViolation) as refused:
            await mesh.do("plan_check", **change, deleted=change["paths"])
        assert refused.value.message.count("may not be deleted") == kept
