"""Checking what each command says of a task that waits."""

from __future__ import annotations

from cli import overview
from cli.output import memory, monitoring, query, tree
from cli.output import tasks as shortcuts
from tests.mesh.features.members import Member


async def views(member: Member, task: str) -> list[str]:
    front = await member.do("prime"), await member.do("backlog"), await member.do("causes")
    return [
        shortcuts.why(await member.do("why", node=task)),
        tree.show(await member.do("show", node=task)),
        query.report(await member.do("report")),
        monitoring.health(await member.do("health")),
        memory.inbox(await member.do("inbox", keep=True)),
        overview.text_of(*front),
    ]


async def assert_said(member: Member, task: str, *phrases: str) -> None:
    for text in await views(member, task):
        assert all(phrase in text for phrase in phrases), text
