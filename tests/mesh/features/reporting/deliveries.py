"""Deliveries and landings without git: the calls that workers and landers make."""

from __future__ import annotations

from typing import Any

from tests.mesh.features.members import Member

REPOSITORY, BASE = "a" * 40, "b" * 40


def commit_of(task: str) -> str:
    return task.encode().hex()[:40]


def merge_of(task: str) -> str:
    return task[::-1].encode().hex()[:40]


async def deliver(member: Member, task: str, *, via: str = "origin", **begin: Any) -> None:
    where = {"node": task, "session": "agent", "repository": REPOSITORY}
    await member.do("claim", node=task, session="agent")
    await member.do("change_begin", **where, target="main", via=via, **begin)
    await member.do("change_record", **where, base=BASE, commit=commit_of(task))
    await member.do("done", node=task, session="agent", commit=commit_of(task))


async def delivered(member: Member, title: str, **begin: Any) -> str:
    task = await member.new(title)
    await deliver(member, task, **begin)
    return task


async def as_lander(member: Member, step: str, task: str, **arguments: Any) -> Any:
    return await member.do(f"landing_{step}", node=task, session="lander", **arguments)


async def accept(member: Member, task: str, **arguments: Any) -> None:
    landing = {"branch": "main", "commit": merge_of(task), "merged": commit_of(task)}
    await as_lander(member, "accept", task, **{**landing, **arguments})


async def land(member: Member, task: str, **receipt: Any) -> None:
    passed = {"outcome": "passed", "command": "make test", "tree": "c" * 40}
    commits = {"delivered": commit_of(task), "commit": merge_of(task)}
    await as_lander(member, "receipt", task, **commits, **{**passed, **receipt})
    await accept(member, task)


async def problems(member: Member, name: str) -> list[Any]:
    (check,) = (check for check in await member.do("health") if check["check"] == name)
    return check["problems"]


async def proposed(member: Member, title: str, number: int) -> str:
    """Return a task whose pull request waits for a review."""
    task = await delivered(member, title, pull_request=True)
    fields = {
        "number": number,
        "url": f"https://forge.example/acme/app/pull/{number}",
        "waits": "waits for a review",
        "needs_person": True,
    }
    record = {"delivered": commit_of(task), "fields": [*map(list, fields.items())]}
    await member.do("pull_request_record", "lander", node=task, **record)
    return task
