"""Who may send a message to a task, and suspend one."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.core.errors import Conflict, Denied
from mesh.worknode.resumption.mailbox import messages_of
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.members import Member, mesh_of

pytestmark = pytest.mark.full


def texts(member: Member, task: str) -> list[str]:
    return [it.text for it in messages_of(member.node.replica, id_bytes(task)).values()]


async def test_a_sender_needs_write_on_the_task(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        for name in ("inside", "outside"):
            await anna.new(name, kind="swarm")
        task = await anna.new("order", under="/inside")
        senders = {
            "worker": await members.join("bob", role="worker", under="/inside"),
            "token": await anna.with_token(may=["send"], under="/inside"),
        }
        strangers = [
            await members.join("eve", role="observer"),
            await members.join("max", role="worker", under="/outside", reads_all=True),
            await anna.with_token(under="/outside"),
            await anna.with_token(may=["read"]),
        ]
        for stranger in strangers:
            with pytest.raises(Denied):
                await stranger.do("send", node=task, value='"stranger"')
        for name, sender in senders.items():
            assert (await sender.do("send", node=task, value=f'"{name}"'))["is_new"]
            await members.agree(anna, senders["worker"])
        assert texts(anna, task) == ['"worker"', '"token"']


async def test_only_the_holder_suspends_a_task_and_a_worker_may(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        task = await anna.new("order")
        bob = await members.join("bob", role="worker")
        await bob.do("claim", "handler", node=task)
        line = {"era": "0", "last_run": "run", "last_steps": 1}
        ticket = {"run": "run", "number": 0, "key": "a?", "name": "receive", "result": '""'}
        step = {**ticket, "era": "0", "duration_ms": 0}
        await bob.do("loop_report", "handler", runs=[[task, {"attempt": 1, "step": step}]])
        await members.agree(anna, bob)
        with pytest.raises(Conflict):
            await anna.do("steps_suspend", node=task, attempt=1, receiving=True, **line)
        await bob.do("steps_suspend", "handler", node=task, attempt=1, receiving=True, **line)
        await members.agree(anna, bob)
        assert (await anna.do("why", node=task))[0]["why"] == "waits for a message"
