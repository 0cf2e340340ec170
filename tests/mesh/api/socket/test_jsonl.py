"""The JSON Lines protocol: the same operations, limits and responses as HTTP."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from mesh.api import calls
from mesh.api.socket.server import bind_socket, serve
from mesh.node.node import open_node
from mesh.node.setup import init_mesh
from mesh.operations import dispatch
from mesh.operations.context import Context
from mesh.operations.spec import Argument, Operation
from mesh.operations.version import VERSION


class Caller:
    """One connection."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self.stream = stream
        self._read = b""

    async def ask(self, request: Any, *, is_complete: bool = True) -> Any:
        data = request if isinstance(request, bytes) else json.dumps(request).encode()
        # A server that rejects a request early stops reading, but has still responded.
        with suppress(trio.BrokenResourceError):
            await self.stream.send_all(data + b"\n" * is_complete)
        return await self.answer()

    async def answer(self) -> Any:
        """Return the next line, or None if the node has closed the connection."""
        with trio.fail_after(20):
            while b"\n" not in self._read:
                if not (data := await self.stream.receive_some()):
                    return None
                self._read += data
        line, _, self._read = self._read.partition(b"\n")
        return json.loads(line)


@asynccontextmanager
async def served(home: Path) -> AsyncIterator[Any]:
    init_mesh(home, "acme", 1_700_000_000_000)
    stop = trio.Event()
    async with open_node(home, listen=(), mdns=False, is_offline=True) as node:
        with bind_socket(node.home) as listener:
            async with trio.open_nursery() as nursery, AsyncExitStack() as callers:
                nursery.start_soon(serve, node, listener, stop)

                async def connect() -> Caller:
                    stream = await trio.open_unix_socket(node.home.socket_path)
                    return Caller(await callers.enter_async_context(stream))

                yield connect
                stop.set()


@pytest.fixture
def registry(monkeypatch: pytest.MonkeyPatch) -> dict[str, Operation]:
    added = dict(dispatch.OPERATIONS)
    monkeypatch.setattr(calls, "OPERATIONS", added)
    return added


async def test_connection_serves_consecutive_requests(tmp_path: Path) -> None:
    async with served(tmp_path / "home") as connect:
        caller = await connect()
        created = await caller.ask({"op": "create", "arguments": {"title": "x"}})
        assert (created["schema_version"], created["version"]) == (1, VERSION)
        # Two requests in one packet, separated by an empty line; the second is split in two.
        ask = json.dumps({"op": "show", "arguments": {"node": created["data"]["id"]}}).encode()
        view = await caller.ask(ask + b"\n\n" + ask[:9], is_complete=False)
        await trio.testing.wait_all_tasks_blocked(0.01)
        assert view["data"]["title"] == (await caller.ask(ask[9:]))["data"]["title"] == "x"


async def test_brief_response_identifies_the_worknode(tmp_path: Path) -> None:
    async with served(tmp_path / "home") as connect:
        caller = await connect()
        arguments = {"title": "x", "answer": "short"}
        created = (await caller.ask({"op": "create", "arguments": arguments}))["data"]
    assert set(created) == {"id", "short", "kind", "title", "status", "existed"}


async def test_errors_have_a_status_and_the_next_request_is_served(tmp_path: Path) -> None:
    async with served(tmp_path / "home") as connect:
        caller = await connect()
        for status, request in (
            (404, {"op": "nonsense"}),
            (404, {"arguments": {}}),
            (400, {"op": "create"}),
            (400, {"op": "create", "arguments": [1]}),
            (400, b'{"op": '),
            (404, {"op": "show", "arguments": {"node": "nonsense"}}),
            (412, {"op": "archive", "arguments": {"node": "/"}}),
        ):
            response = await caller.ask(request)
            assert response["status"] == status, response
            assert set(response["error"]) == {"code", "message", "hint", "retryable"}
        assert (await caller.ask({"op": "status"}))["data"]["running"] is True


async def test_long_lines_are_accepted_only_for_operations_that_need_them(tmp_path: Path) -> None:
    async with served(tmp_path / "home") as connect:
        text = "x" * 1_200_000
        for first, hint in (("op", "base64"), ("arguments", "restart")):
            request = {"op": "import_beads", "arguments": {"content": text + "!"}}
            caller = await connect()
            response = await caller.ask({first: request[first], **request})
            assert hint in json.dumps(response["error"]), response["error"]
        caller = await connect()
        response = await caller.ask({"op": "create", "arguments": {"title": text * 9}})
        assert "more than" in response["error"]["message"]


async def test_streamed_lines_precede_the_response(
    tmp_path: Path, registry: dict[str, Operation]
) -> None:
    async def counting(context: Context, args: dict[str, Any]) -> Any:
        for number in range(args["to"]):
            await context.emit(number)
        return "done"

    registry["counting"] = Operation("counting", counting, (Argument("to", "int"),))
    async with served(tmp_path / "home") as connect:
        caller = await connect()
        request = {"op": "counting", "arguments": {"to": 200}, "tell": True}
        for _ in range(2):
            lines = [await caller.ask(request), *[await caller.answer() for _ in range(199)]]
            assert lines == [{"told": number} for number in range(200)]
            assert (await caller.answer())["data"] == "done"


async def test_disconnect_ends_one_stream_and_shutdown_ends_all(
    tmp_path: Path, registry: dict[str, Operation]
) -> None:
    ended = trio.Event()

    async def endless(context: Context, _: dict[str, Any]) -> Any:
        try:
            await context.emit("begun")
            await trio.sleep_forever()
        finally:
            ended.set()

    registry["endless"] = Operation("endless", endless, is_stream=True)
    request = {"op": "endless", "tell": True}
    async with served(tmp_path / "home") as connect:
        caller = await connect()
        assert await caller.ask(request) == {"told": "begun"}
        await caller.stream.aclose()
        with trio.fail_after(60):
            await ended.wait()
        idle, busy = await connect(), await connect()
        await busy.ask(request)
        await idle.ask({"op": "status"})
        started_s = trio.current_time()
        assert (await idle.ask({"op": "down"}))["data"]["was_running"] is True
        assert await idle.answer() is None and await busy.answer() is None
        # Neither connection will end by itself, so shutdown waits for neither.
        assert trio.current_time() - started_s < calls.GRACE_S


async def test_a_long_call_shows_its_progress_only_to_a_caller_that_asks(tmp_path, monkeypatch):
    monkeypatch.setattr("mesh.features.index.waiting.PROGRESS_S", 0)
    monkeypatch.setattr("mesh.api.socket.jsonl.ACTIVITY_S", 0)
    monkeypatch.setattr("mesh.operations.timeslice.SLICE_S", 0)
    async with served(tmp_path) as connect:
        caller = await connect()
        lines = [await caller.ask({"op": "report", "progress": True})]
        while "progress" in lines[-1]:
            lines.append(await caller.answer())
        *progress, response = lines
        assert any("building the search index" in line["progress"] for line in progress)
        assert {"progress": ""} in progress and response["data"]["tasks"] == 0
        assert "data" in await caller.ask({"op": "report"})
