"""The SDK over a node's socket: on trio, on asyncio, and without an event loop."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from mesh import Snooze, connect
from mesh.api.sdk.session import Session
from mesh.api.socket.server import bind_socket, serve
from mesh.core.errors import Conflict, NotFound, Precondition, UsageError
from mesh.node.node import open_node
from tests.mesh.node.test_node import founded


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


EXPECTED = {"good": "completed", "bad": "failed", "later": "pending", "lost": "pending"}


async def test_on_trio(tmp_path: Path) -> None:
    async with served(tmp_path / "a") as home, connect(home=home) as mesh:
        assert await run_four_tasks(mesh) == EXPECTED


async def test_on_asyncio(tmp_path: Path) -> None:
    async def main(home: Path) -> dict[str, str | None]:
        async with connect("fixer", home=home) as mesh:
            return await run_four_tasks(mesh)

    async with served(tmp_path / "a") as home:
        assert await trio.to_thread.run_sync(asyncio.run, main(home)) == EXPECTED


async def test_without_an_event_loop(tmp_path: Path) -> None:
    def main(home: Path) -> None:
        with connect("fixer", home=home) as mesh:
            created = mesh.create("good")
            mesh.create("bad", set={"max_retries": "0"})
            for task in mesh.work(until_empty=True):
                with task:
                    task.progress(10)
                    task.result = {"lines": 3}
                    if task.title == "bad":
                        raise ValueError("no such file")
            assert [task.status for task in mesh.list(kind="task")] == ["completed", "failed"]
            assert mesh.show(created)["result"]["text"] == '{"lines": 3}'
            with mesh.events(cursor=0) as events:
                assert next(events).type == "node.created"
            with pytest.raises(UsageError):
                mesh.update(created)

    async with served(tmp_path / "a") as home:
        await trio.to_thread.run_sync(main, home)


async def test_anonymous_claims_end_with_the_connection(tmp_path: Path) -> None:
    async with served(tmp_path / "a") as home:
        async with connect(home=home) as mesh, connect(home=home) as other:
            created = await mesh.create("x")
            await mesh.claim(created)
            with pytest.raises(Conflict):
                await other.claim(created)
        async with connect("named", home=home) as mesh:
            await mesh.claim(created)
        async with connect(home=home) as mesh:
            assert (await mesh.show(created)).status == "claimed"


async def test_client_waits_for_a_node_restart(tmp_path: Path) -> None:
    home, seen, subscribed, after = tmp_path / "a", [], trio.Event(), trio.Event()

    async def follow(mesh: Session) -> None:
        async for event in mesh.events(types=["node.created"]):
            seen.append(event.title)
            subscribed.set()
            if event.title == "after":
                after.set()

    with trio.fail_after(30):
        async with trio.open_nursery() as nursery:
            async with served(home):
                mesh = await nursery.start(_hold_connection, home)
                nursery.start_soon(follow, mesh)
                while not subscribed.is_set():
                    await mesh.create("before")
                    await trio.sleep(0.05)
            nursery.start_soon(mesh.create, "after")
            await trio.sleep(0.3)
            async with served(home):
                await after.wait()
                assert seen.count("after") == 1
                nursery.cancel_scope.cancel()


async def _hold_connection(home: Path, task_status: trio.TaskStatus[Session]) -> None:
    async with connect(home=home) as mesh:
        task_status.started(mesh)
        await trio.sleep_forever()


async def test_missing_node_fails_immediately(tmp_path: Path) -> None:
    with pytest.raises(Precondition, match="not running"):
        async with connect(home=founded(tmp_path / "a")):
            pass
    with pytest.raises(Precondition), connect(home=tmp_path / "a"):
        pass
