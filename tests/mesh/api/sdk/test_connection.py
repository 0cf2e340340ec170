"""The SDK over a node's socket: on trio, on asyncio, and without an event loop."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
import trio

from mesh import connect
from mesh.api.sdk.session import Session
from mesh.core.errors import Conflict, Precondition, UsageError
from tests.mesh.api.sdk.serving import EXPECTED, run_four_tasks, served
from tests.mesh.node.nodes import founded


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
