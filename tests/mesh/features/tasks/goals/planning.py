"""Proposing the breakdown of a goal, and ending its subtasks."""

from __future__ import annotations

import json

from mesh.features.tasks.finishing.reconciler import reconcile
from tests.mesh.features.members import Member

PLANNER = "@worker-1:1:1"


def subtask(ref: str, **more: object) -> dict:
    criteria, files = [f"{ref} works"], [f"{ref}.py"]
    return {
        "ref": ref,
        "title": ref.title(),
        "acceptance_criteria": criteria,
        "files": files,
        **more,
    }


PROPOSAL = json.dumps([subtask("parser"), subtask("total", after=["parser"])])


async def propose(member: Member, goal: str, proposal: str = PROPOSAL) -> list[str]:
    await member.do("claim", PLANNER, node=goal)
    await member.do("done", PLANNER, node=goal, subtasks=proposal)
    return [task["id"] for item in await member.do("review") for task in item["subtasks"]]


async def stages(member: Member, *tasks: str) -> list[str]:
    await reconcile(member.node)
    return [(await member.do("show", node=task))["stage"] for task in tasks]


def plan(*refs):
    return json.dumps([subtask(ref) for ref in refs])


async def fail(member, task):
    await member.do("claim", "worker", node=task)
    await member.do("fail", "worker", node=task, reason="The API does not exist")
