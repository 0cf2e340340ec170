"""Nodes and tasks for the tests that serve handlers."""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from mesh import Snooze
from mesh.api.sdk.session import Session
from mesh.api.socket.server import bind_socket, serve
from mesh.core.errors import NotFound
from mesh.node.node import open_node
from tests.mesh.node.nodes import founded

EXPECTED = {"good": "completed", "bad": "failed", "later": "pending", "lost": "pending"}
MESH = str(Path(sys.executable).with_name("mesh"))


@asynccontextmanager
async def served(home: Path) -> AsyncIterator[Path]:
    """Serve a node on the socket of *home*, creating the home if necessary."""
    if not home.exists():  # noqa: ASYNC240 - a test may wait for its disk
        founded(home)
    stop = trio.Event()
    async with open_node(home, listen=(), mdns=False, is_offline=True) as node:
        with bind_socket(node.home) as listener:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(serve, node, listener, stop)
                try:
                    yield home
                finally:
                    stop.set()


async def run_four_tasks(mesh: Session) -> dict[str, str | None]:
    """Complete, fail, defer and lose one task each; return the statuses by title."""
    for title in ("good", "bad", "later"):
        await mesh.create(title, set={"max_retries": "0"})
    seen = 0
    async for task in mesh.work():
        async with task:
            await task.progress(10, "reading")
            task.result = "as planned"
            if task.title == "bad":
                raise ValueError("no such file")
            if task.title == "later":
                raise Snooze(600)
        seen += 1
        if seen == 3:
            break
    lost = await mesh.create("lost")
    async with await mesh.claim(lost) as task:
        await mesh.agent("boss").update(lost, set={"status": "pending"})
        await task.progress(20)
    with pytest.raises(NotFound) as caught:
        await mesh.show("nonsense")
    assert caught.value.hint and not caught.value.retryable
    return {task.title: task.status for task in await mesh.list(kind="task")}


def note(folder, line):
    with (folder / "runs").open("a") as file:
        print(line, file=file)


def fill(m, jobs, count, **more):
    return [m.create(str(n), under=jobs, set={"max_retries": 0, **more}) for n in range(count)]


def stages(m, tasks):
    return [m.show(task).stage for task in tasks]
