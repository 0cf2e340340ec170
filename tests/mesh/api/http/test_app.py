"""The HTTP API on the Unix socket, with malformed, slow and concurrent callers."""

from __future__ import annotations

import http.client
import importlib
import json
import socket
import threading
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
import trio

from mesh.api import calls
from mesh.api.socket.server import bind_socket, serve
from mesh.core.errors import BackPressure, Unknown
from mesh.node.node import open_node
from mesh.node.setup import init_mesh
from mesh.operations import dispatch
from mesh.operations.context import Context
from mesh.operations.spec import Argument, Operation
from mesh.operations.version import LINES_TYPE, OPERATIONS_PATH, VERSION, VERSION_HEADER
from mesh.storage.home import Home

pytestmark = pytest.mark.full


Response = tuple[int, dict[str, str], bytes]
Send = Callable[..., Any]


class Connection(http.client.HTTPConnection):
    def __init__(self, path: Path) -> None:
        super().__init__("mesh", timeout=20)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(20)
        self.sock.connect(str(self._path))


def send_request(
    path: Path, url: str, body: bytes, headers: dict[str, str], method: str
) -> Response:
    connection = Connection(path)
    try:
        # A server that rejects a request early does not read the rest of it.
        with suppress(BrokenPipeError, ConnectionResetError):
            connection.request(method, url, body, headers)
        with connection.getresponse() as response:
            response_headers = {key.lower(): value for key, value in response.getheaders()}
            return response.status, response_headers, response.read()
    finally:
        connection.close()


@asynccontextmanager
async def served(home: Path) -> AsyncIterator[Send]:
    init_mesh(home, "acme", 1_700_000_000_000)
    stop = trio.Event()
    async with open_node(home, listen=(), mdns=False, is_offline=True) as node:
        with bind_socket(node.home) as listener:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(serve, node, listener, stop)

                async def ask(
                    name: str, args: Any = None, *, method: str = "POST", **headers: str
                ) -> Response:
                    body = args if isinstance(args, bytes) else json.dumps(args or {}).encode()
                    url = name if name.startswith("/") else OPERATIONS_PATH + name
                    return await trio.to_thread.run_sync(
                        send_request, node.home.socket_path, url, body, headers, method
                    )

                yield ask
                stop.set()


async def test_response_uses_the_envelope(tmp_path: Path) -> None:
    async with served(tmp_path / "home") as ask:
        status, headers, body = await ask("create", {"title": "x"})
    document = json.loads(body)
    assert status == 200 and document["schema_version"] == 1
    assert document["data"]["title"] == "x"
    assert headers[VERSION_HEADER.lower()] == VERSION
    assert headers["content-type"] == "application/json"


async def test_a_server_that_cannot_be_loaded_does_not_end_the_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An upgrade removes the server's files, and then installs new ones."""
    imports: list[str] = []

    def load(name: str) -> Any:
        imports.append(name)
        if len(imports) == 1:
            raise ImportError(name)
        return importlib.import_module(name)

    monkeypatch.setattr("mesh.api.socket.server.import_module", load)
    monkeypatch.setattr("mesh.api.background.RESTART_DELAY_S", 0.01)
    async with served(tmp_path / "home") as ask:
        assert (await ask("status"))[0] == 200
    assert len(imports) > 1


async def test_errors_map_to_http_statuses(tmp_path: Path) -> None:
    async with served(tmp_path / "home") as ask:
        for status, name, args in (
            (404, "nonsense", {}),
            (404, "/", {}),
            (404, "/v2/op/status", {}),
            (400, "create", {}),
            (400, "create", b"{"),
            (400, "create", b"[]"),
            (400, "create", b"\xff"),
            (400, "create", b"[" * 50_000),
            (400, "create", b'{"title": "' + b"x" * 1_100_000 + b'"}'),
            (404, "show", {"node": "nonsense"}),
            (412, "archive", {"node": "/"}),
        ):
            actual, _, body = await ask(name, args)
            error = json.loads(body)["error"]
            assert actual == status, (name, body)
            assert error["message"] and set(error) == {"code", "message", "hint", "retryable"}
        assert (await ask("status", method="GET"))[0] == 404
        assert (await ask("status"))[0] == 200


@pytest.fixture
def registry(monkeypatch: pytest.MonkeyPatch) -> dict[str, Operation]:
    """A copy of the operation registry, to which a test may add operations."""
    added = dict(dispatch.OPERATIONS)
    monkeypatch.setattr(calls, "OPERATIONS", added)
    return added


async def test_internal_error_fails_one_call_and_the_node_continues(
    tmp_path: Path, registry: dict[str, Operation]
) -> None:
    async def broken(_: Context, __: dict[str, Any]) -> Any:
        raise KeyError("secret detail")

    registry["broken"] = Operation("broken", broken)
    async with served(tmp_path / "home") as ask:
        status, _, body = await ask("broken")
        assert status == 500 and b"KeyError" in body and b"secret" not in body
        assert (await ask("status"))[0] == 200
    assert "api.failed" in (tmp_path / "home" / "node.log").read_text()


async def test_unknown_outcome_is_not_reported_as_failure(
    tmp_path: Path, registry: dict[str, Operation]
) -> None:
    async def silent(_: Context, __: dict[str, Any]) -> Any:
        raise Unknown("nobody knows")

    registry["silent"] = Operation("silent", silent)
    async with served(tmp_path / "home") as ask:
        status, _, body = await ask("silent")
    assert status == 504 and json.loads(body)["error"]["retryable"] is True


async def test_calls_over_the_limit_are_asked_to_retry(
    tmp_path: Path, registry: dict[str, Operation], monkeypatch: pytest.MonkeyPatch
) -> None:
    started, release = trio.Event(), trio.Event()

    async def slow(_: Context, __: dict[str, Any]) -> Any:
        started.set()
        await release.wait()

    registry["slow"] = Operation("slow", slow)
    monkeypatch.setattr(calls, "CONCURRENT_CALLS_MAX", 1)
    async with served(tmp_path / "home") as ask, trio.open_nursery() as nursery:
        nursery.start_soon(ask, "slow")
        await started.wait()
        status, _, body = await ask("status")
        assert status == 503 and json.loads(body)["error"]["code"] == BackPressure.code
        release.set()


async def test_streamed_lines_precede_the_response(
    tmp_path: Path, registry: dict[str, Operation]
) -> None:
    async def counting(context: Context, args: dict[str, Any]) -> Any:
        for number in range(args["to"]):
            await context.emit(number)
        return "done"

    registry["counting"] = Operation("counting", counting, (Argument("to", "int"),))
    async with served(tmp_path / "home") as ask:
        status, headers, body = await ask("counting", {"to": 200}, Accept=LINES_TYPE)
        lines = [json.loads(line) for line in body.splitlines()]
        assert status == 200 and headers["content-type"].startswith(LINES_TYPE)
        assert lines[:-1] == [{"told": number} for number in range(200)]
        assert lines[-1] == {"schema_version": 1, "data": "done"}
        # The same call without streaming.
        assert json.loads((await ask("counting", {"to": 2}))[2])["data"] == "done"
        # An error after the status line carries its own status.
        last = json.loads((await ask("counting", {"to": "x"}, Accept=LINES_TYPE))[2])
        assert last["status"] == 400 and last["error"]["code"] == "usage"


async def test_disconnect_ends_a_stream_cleanly(
    tmp_path: Path, registry: dict[str, Operation]
) -> None:
    """The disconnect usually interrupts a write, which once left tasks to the garbage collector."""
    end_events: list[trio.Event] = []

    async def endless(context: Context, _: dict[str, Any]) -> Any:
        end_events.append(ended := trio.Event())
        try:
            while True:
                await context.emit("x" * 1_000)
        finally:
            ended.set()

    def hang_up(path: Path) -> None:
        connection = Connection(path)
        connection.request("POST", OPERATIONS_PATH + "endless", b"{}", {"Accept": LINES_TYPE})
        assert connection.sock.recv(100).startswith(b"HTTP/1.1 200")
        connection.close()

    registry["endless"] = Operation("endless", endless, is_stream=True)
    home = tmp_path / "home"
    async with served(home) as ask:
        for _ in range(20):
            await trio.to_thread.run_sync(hang_up, Home(home).socket_path)
        with trio.fail_after(60):
            for ended in end_events:
                await ended.wait()
        assert (await ask("status"))[0] == 200


async def test_stalled_reader_does_not_delay_shutdown(
    tmp_path: Path, registry: dict[str, Operation]
) -> None:
    """The reader may be a suspended `mesh watch`, or a pager that is not scrolled."""
    emitted: list[float] = []

    async def endless(context: Context, _: dict[str, Any]) -> Any:
        while True:
            await context.emit("x" * 10_000)
            emitted.append(trio.current_time())

    registry["endless"] = Operation("endless", endless, is_stream=True)
    home = tmp_path / "home"
    # If shutdown hangs, the watchdog closes the socket and the test fails.
    async with served(home):
        paused = Connection(Home(home).socket_path)
        watchdog = threading.Timer(30, lambda: paused.sock.shutdown(socket.SHUT_RDWR))
        paused.request("POST", OPERATIONS_PATH + "endless", b"{}", {"Accept": LINES_TYPE})
        while not emitted or trio.current_time() < emitted[-1] + 0.3:  # noqa: ASYNC110
            await trio.sleep(0.05)
        watchdog.start()
    assert watchdog.is_alive()
    watchdog.cancel()
    paused.close()


async def test_socket_is_private_and_removed_at_shutdown(tmp_path: Path) -> None:
    path = tmp_path / "home" / "run" / "node.sock"
    async with served(tmp_path / "home") as ask:
        assert path.stat().st_mode & 0o777 == 0o600
        assert (await ask("status"))[0] == 200
    assert not path.exists()


async def test_down_answers_before_the_node_stops(tmp_path: Path) -> None:
    async with served(tmp_path / "home") as ask:
        status, _, body = await ask("down")
    assert status == 200 and json.loads(body)["data"]["was_running"] is True


def test_every_operation_names_its_arguments_once() -> None:
    for operation in dispatch.OPERATIONS.values():
        names = [argument.name for argument in operation.arguments]
        assert len(set(names)) == len(names) and "session" not in names


async def test_calls_are_admitted_by_their_real_size(tmp_path, monkeypatch):
    monkeypatch.setattr("mesh.api.calls.CONCURRENT_LARGE_CALLS_MAX", 0)
    async with served(tmp_path / "a") as ask:
        task = json.loads((await ask("create", {"title": "x"}))[2])["data"]["id"]
        assert (await ask("done", {"node": task, "result": "x" * 2_000_000}))[0] == 503
        assert (await ask("done", {"node": task, "result": "ok"}))[0] == 200
