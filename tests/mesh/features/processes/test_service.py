"""Recovery of supervised processes that a killed node left behind."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from mesh.features.processes import launch, supervisor
from mesh.features.processes.service import supervise, supervisor_of
from mesh.features.processes.spec import FOLDER, ProcessSpec, State, write
from mesh.node.node import Node
from mesh.observe.processes import identity
from tests.mesh.features.members import Member, mesh_of
from tests.waiting import until

SLEEP = ("/bin/sleep", "600")


@asynccontextmanager
async def started(folder: Path, spec: ProcessSpec, state: State) -> AsyncIterator[Member]:
    """Start a member's supervisor with a process that its previous run has saved."""
    async with mesh_of(folder) as members, trio.open_nursery() as nursery:
        node = members.anna.node
        (node.home.path / FOLDER).mkdir(exist_ok=True)
        write(node.home.path / FOLDER, spec, state)
        is_started = trio.Event()

        async def run() -> None:
            is_started.set()
            await supervise(node, lambda: spec.command[:1])

        nursery.start_soon(run)
        await is_started.wait()
        yield members.anna
        nursery.cancel_scope.cancel()


async def test_first_listing_shows_restarted_processes_with_their_pid(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    start = launch.start

    async def slowly(node: Node, spec: ProcessSpec, user: str) -> trio.Process:
        await trio.sleep(0.3)
        return await start(node, spec, user)

    monkeypatch.setattr(launch, "start", slowly)
    async with started(tmp_path, ProcessSpec("one", "agent", SLEEP), State("stopped")) as anna:
        (process,) = await anna.do("ps")
        assert process["status"] == "running" and process["pid"] is not None


async def test_listing_does_not_wait_for_retry_backoff(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(supervisor, "RESTART_S", 3_600)
    spec = ProcessSpec("one", "agent", SLEEP, folder=str(tmp_path / "missing"))
    async with started(tmp_path, spec, State(restarts=1)) as anna:
        await until(supervisor_of(anna.node).find("one").started.is_set)
        (process,) = await anna.do("ps")
        assert process["status"] == "starting" and "could not be started" in process["reason"]


async def test_hung_start_does_not_block_listing_forever(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def never(*_: object) -> None:
        await trio.sleep_forever()

    monkeypatch.setattr(supervisor, "START_WAIT_S_MAX", 0.05)
    monkeypatch.setattr(launch, "start", never)
    async with started(tmp_path, ProcessSpec("one", "agent", SLEEP), State()) as anna:
        (process,) = await anna.do("ps")
        assert (process["status"], process["pid"]) == ("starting", None)


async def test_interrupted_stop_is_finished(tmp_path: Path) -> None:
    child = await trio.lowlevel.open_process(SLEEP, start_new_session=True)
    state = State("stopping", identity(child.pid), is_wanted=False)
    try:
        async with started(tmp_path, ProcessSpec("one", "agent", SLEEP), state) as anna:
            await until(supervisor_of(anna.node).find("one").finished.is_set)
            assert child.poll() is not None and await anna.do("ps") == []
    finally:
        child.kill()
        await child.wait()


@pytest.mark.parametrize("state", [State("starting"), State("stopping", is_wanted=False)])
async def test_entry_without_a_current_or_future_process_is_not_listed(
    tmp_path: Path, state: State
) -> None:
    async with started(
        tmp_path, ProcessSpec("one", "agent", SLEEP, restart="never"), state
    ) as anna:
        assert await anna.do("ps") == []
        assert [process["status"] for process in await anna.do("ps", all=True)] == ["stopped"]
