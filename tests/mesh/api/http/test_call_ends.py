"""The node ends its own HTTP calls, when their clients leave and when it stops."""

import json
from contextlib import asynccontextmanager

import pytest
import trio
from attrs import define, field

from mesh.api import calls
from mesh.api.socket.server import bind_socket, serve
from mesh.node.node import open_node
from mesh.operations import dispatch
from mesh.operations.spec import Operation
from mesh.operations.version import LINES_TYPE, OPERATIONS_PATH
from tests.mesh.node.nodes import founded
from tests.waiting import until

pytestmark = pytest.mark.full

KINDS = {
    "write": {"effect": "write"},
    "read": {"effect": "read"},
    "long_poll": {"effect": "write", "is_long_poll": True},
    "stream": {"is_stream": True},
}


@define
class Site:
    """A node with an operation of each kind, which goes on until the test sets `release`."""

    path: object = None
    stop: trio.Event = field(factory=trio.Event)
    release: trio.Event = field(factory=trio.Event)
    begun: int = 0
    ends: list = field(factory=list)

    async def handle(self, context, _):
        self.begun += 1
        end = "cancelled"
        try:
            await self.release.wait()
            end = "completed"
        finally:
            self.ends.append(end)
        return end

    async def connect(self, *names, accept="application/json"):
        """Return a connection that has sent a request for each of *names*."""
        stream = await trio.open_unix_socket(self.path)
        await send(stream, *names, accept=accept)
        return stream

    async def begin(self, name, **options):
        before = self.begun
        stream = await self.connect(name, **options)
        await until(lambda: self.begun > before, "the call's start")
        return stream


async def send(stream, *names, accept="application/json"):
    head = "POST {}{} HTTP/1.1\r\nHost: mesh\r\nAccept: {}\r\nContent-Length: 2\r\n\r\n{{}}"
    await stream.send_all(
        "".join(head.format(OPERATIONS_PATH, it, accept) for it in names).encode()
    )


async def response(stream):
    """Return the status and the JSON body of the next response."""
    data = b""
    while not data.endswith(b"}\n"):
        more = await stream.receive_some()
        assert more, f"the connection ended after {data}"
        data += more
    head, _, body = data.partition(b"\r\n\r\n")
    return int(head.split()[1]), json.loads(body)


@pytest.fixture
def served(tmp_path, monkeypatch):
    site = Site()
    added = {name: Operation(name, site.handle, **kind) for name, kind in KINDS.items()}
    monkeypatch.setattr(calls, "OPERATIONS", {**dispatch.OPERATIONS, **added})

    @asynccontextmanager
    async def serving():
        async with open_node(founded(tmp_path / "home"), listen=(), mdns=False) as node:
            site.path = node.home.socket_path
            with bind_socket(node.home) as listener:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(serve, node, listener, site.stop)
                    yield site
                    site.stop.set()

    return serving


@pytest.fixture
def long_grace(monkeypatch):
    """Keep a busy machine from using up the grace."""
    monkeypatch.setattr("mesh.api.http.open_call.GRACE_S", 60)
    monkeypatch.setattr("mesh.api.socket.server.GRACE_S", 60)


@pytest.mark.parametrize(
    ("name", "accept"),
    [("stream", LINES_TYPE), ("write", LINES_TYPE), ("long_poll", "*/*"), ("read", "*/*")],
)
async def test_a_silent_wait_ends_when_its_client_leaves(served, name, accept):
    async with served() as site, await site.begin(name, accept=accept):
        async with await site.connect("status") as leaving:
            assert (await response(leaving))[0] == 200
            await send(leaving, name, accept=accept)
            await until(lambda: site.begun == 2)
        await until(lambda: site.ends, "the call's end")
        site.release.set()
        await until(lambda: len(site.ends) == 2, "the other client's call")
    assert site.ends == ["cancelled", "completed"]


async def test_closed_event_streams_give_their_places_back(served, monkeypatch):
    monkeypatch.setattr(calls, "CONCURRENT_STREAMS_MAX", 1)

    async def is_admitted():
        async with await site.connect() as stream:
            await stream.send_all(b"GET /v1/events HTTP/1.1\r\nHost: mesh\r\n\r\n")
            return (await stream.receive_some()).startswith(b"HTTP/1.1 200")

    async with served() as site:
        for _ in range(5):
            # A stream that had to notice by its next write would take 30 s.
            await until(is_admitted, "a free place", within_s=10)


async def test_a_write_is_completed_although_its_client_has_left(served):
    async with served() as site:
        write, read = await site.begin("write"), await site.begin("read")
        await write.aclose()
        await read.aclose()
        await until(lambda: site.ends, "the end of the read")
        site.release.set()
        await until(lambda: len(site.ends) == 2)
    assert site.ends == ["cancelled", "completed"]


async def test_a_stop_answers_what_has_begun_and_refuses_the_rest(served, long_grace):
    async with served() as site, await site.connect("status") as idle:
        assert (await response(idle))[0] == 200
        async with await site.begin("write") as write, await site.begin("long_poll") as waiting:
            site.stop.set()
            status, body = await response(waiting)
            assert (status, body["error"]["code"]) == (504, "unknown")
            await send(idle, "write")
            status, body = await response(idle)
            assert (status, body["error"]["code"], site.begun) == (503, "unavailable", 2)
            site.release.set()
            status, body = await response(write)
            assert (status, body["data"]) == (200, "completed")


async def test_a_write_that_outlasts_the_grace_has_an_unknown_outcome(served, monkeypatch):
    monkeypatch.setattr("mesh.api.http.open_call.GRACE_S", 0.1)
    monkeypatch.setattr("mesh.api.socket.server.GRACE_S", 60)
    async with served() as site, await site.begin("write") as write:
        site.stop.set()
        status, body = await response(write)
    assert (status, body["error"]["code"], site.ends) == (504, "unknown", ["cancelled"])


async def test_a_client_cannot_name_another_connection(served):
    async with served() as site, await site.connect() as stream:
        head = f"POST {OPERATIONS_PATH}long_poll HTTP/1.1\r\nMesh-Connection: 999\r\nHost: mesh"
        await stream.send_all(f"{head}\r\n\r\n".encode())
        await until(lambda: site.begun)
        site.release.set()
        assert (await response(stream))[0] == 200
