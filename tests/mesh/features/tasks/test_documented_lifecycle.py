"""The manual names every stage and status, and each command changes the status as expected."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from mesh.core.errors import Conflict, Precondition
from mesh.worknode.items.kinds import TASK_STATUSES
from mesh.worknode.lifecycle.stage import Stage
from tests.mesh.features.single_node import SingleNode, single_node

PAGE = (Path(__file__).parents[4] / "docs/reference/tasks/tasks.md").read_text()
#: For a task without gates: its status, a command, and the status that follows.
STEPS = [
    ("pending", "claim", "claimed"),
    ("pending", "done", "completed"),
    ("pending", "update --set status=cancelled", "cancelled"),
    ("claimed", "progress", "claimed"),
    ("claimed", "done", "completed"),
    ("claimed", "fail", "pending"),
    ("claimed", "release", "pending"),
    ("claimed", "release --force", "pending"),
    ("claimed", "handoff", "pending"),
    ("claimed", "update --set status=cancelled", "cancelled"),
    ("claimed", "update --set status=pending", "pending"),
    ("failed", "redrive", "pending"),
    ("failed", "claim", "refused"),
    ("cancelled", "claim", "refused"),
    ("cancelled", "update --set status=pending", "pending"),
    ("completed", "claim", "refused"),
    ("completed", "redrive", "refused"),
    ("completed", "update --set status=pending", "pending"),
]
#: The commands that bring a new task to each status. For `failed`, no retry is left.
SETUP_COMMANDS = {
    "pending": [],
    "claimed": ["claim"],
    "failed": ["claim", "fail"],
    "cancelled": ["update --set status=cancelled"],
    "completed": ["done"],
}
EXTRA_ARGUMENTS = {"progress": {"percent": 50}, "handoff": {"to": "a"}}


async def do(mesh: SingleNode, task: str, command: str) -> str:
    """Run one command on *task*, and return its new status or "refused"."""
    name, *options = command.split()
    args = {"node": task, **EXTRA_ARGUMENTS.get(name, {})}
    if "--set" in options:
        args["set"] = [options[-1].split("=")]
    if "--force" in options:
        args["force"] = True
    try:
        await mesh.do(name, **args)
    except Conflict, Precondition:
        return "refused"
    return str((await mesh.do("show", node=task))["status"])


def test_every_stage_and_status_is_documented() -> None:
    section = PAGE.partition("## Stages")[2].partition("\n## ")[0]
    assert {*Stage, *TASK_STATUSES} <= set(re.findall(r"`(\w+)`", section))


@pytest.mark.parametrize(("before", "command", "after"), STEPS)
async def test_a_command_leads_to_its_status(
    before: str, command: str, after: str, tmp_path: Path
) -> None:
    async with single_node(tmp_path) as mesh:
        retries = 0 if before == "failed" else 3
        task = await mesh.new("x", set=[["max_retries", retries]])
        for setup in SETUP_COMMANDS[before]:
            await do(mesh, task, setup)
        assert (await mesh.do("show", node=task))["status"] == before
        assert await do(mesh, task, command) == after
