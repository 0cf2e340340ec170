"""Real nodes with their background services, on a network in memory."""

from __future__ import annotations

import json
import math
from functools import partial

import trio
from attrs import define, field

from mesh.api.background import run_with_restart, services
from mesh.api.calls import Calls, operation_of, with_status
from mesh.api.socket.client import NodeError
from mesh.core.errors import NotFound
from mesh.node.clock import wall_ms
from mesh.node.node import open_node
from mesh.node.setup import init_mesh, prepare_join
from mesh.operations.envelope import dump
from mesh.operations.version import VERSION
from mesh.transport.routes import DIRECT, Routes
from mesh.transport.tcp import DIAL_S_MAX, DialError
from mesh.worknode.syntax.text import id_bytes

LATENCY_S = 0.02


@define(eq=False)
class Host:
    """One machine's node. `calls` is None while it is down."""

    name: str
    home: object
    network: Network
    calls: Calls | None = None
    settings: dict = field(factory=dict)
    _scope: trio.CancelScope | None = None
    _stopped: trio.Event = field(factory=trio.Event)
    _nursery: trio.Nursery | None = None
    _wires: list = field(factory=list)

    async def run(self, task_status=trio.TASK_STATUS_IGNORED):
        options = {"listen": (), "mdns": False, "advertise": [(self.name, 7340)]}
        self._stopped = trio.Event()
        with trio.CancelScope() as self._scope:
            async with (
                open_node(self.home, routes=_routes_of(self), **options) as node,
                trio.open_nursery() as self._nursery,
            ):
                found = services(node, self.settings.copy, programs=False, is_embedded=True)
                for name, run in found.items():
                    self._nursery.start_soon(run_with_restart, node, name, run)
                await trio.sleep(0.01)
                self.calls = Calls(node, trio.Event())
                task_status.started()
                await trio.sleep_forever()
        self._stopped.set()

    async def stop(self, *, is_abrupt=False):
        """Stop the node. If *is_abrupt*, its peers get no farewell."""
        self.calls = None
        for wire in list(self._wires) if is_abrupt else ():
            await wire.aclose()
        self._scope.cancel()
        await self._stopped.wait()

    async def respond(self, request, on_item):
        """Return the node's response to a request on its socket; None if it stops first."""
        calls, done, response = self.calls, trio.Event(), None
        operation, arguments = operation_of(request["op"]), request["arguments"]

        async def tell(item):
            on_item(json.loads(dump(item)))

        async def serve():
            nonlocal response
            try:
                with scope:
                    call = partial(calls.stream, send=tell) if request["tell"] else calls.call
                    document, status = await call(operation, json.loads(json.dumps(arguments)))
                    response = {
                        **json.loads(dump(with_status(document, status))),
                        "version": VERSION,
                    }
            finally:
                done.set()

        scope = trio.CancelScope()
        self._nursery.start_soon(serve)
        try:
            await done.wait()
        finally:
            # As on the socket, only a streamed call ends when its caller goes away.
            if request["tell"]:
                scope.cancel()
        return response

    async def do(self, operation, /, **arguments):
        """Perform an operation as a person would, once the node is up."""
        request = {"op": operation, "arguments": {"session": "@ana", **arguments}, "tell": False}
        while not (response := self.calls and await self.respond(request, None)):  # noqa: ASYNC110
            await trio.sleep(1)
        if response.get("error", {}).get("code") == NotFound.code:
            raise NotFound(response["error"]["message"])
        if "error" in response:
            raise NodeError(response["error"], response["status"])
        return response["data"]

    async def stage(self, task):
        """Return a task's stage once this node has it. That costs far less than `mesh show`."""
        while True:
            node = self.calls and self.calls.node
            if node and (stage := node.tasks.stage(id_bytes(task), node.now().wall_ms)):
                return stage.value
            await trio.sleep(1)

    def dial(self, caller):
        """Accept a connection, and return the caller's end."""
        near, far = Wire(caller), Wire(self)
        near.peer, far.peer = far, near
        caller._wires.append(near)
        self._wires.append(far)
        links = self.calls.node._parts.links
        links._nursery.start_soon(links.serve_stream, far, (caller.name, 1))
        return near


@define(eq=False)
class Network:
    hosts: dict = field(factory=dict)
    #: While there is any, nothing arrives. Like TCP, a connection loses nothing that it delivers.
    partitions: int = 0

    async def start(self, nursery, homes):
        """Found a mesh in the first of *homes*, and let the others join."""
        for name, home in homes.items():
            if self.hosts:
                ticket = (await next(iter(self.hosts.values())).do("invite"))["ticket"]
                prepare_join(home, ticket, name, wall_ms())
            else:
                init_mesh(home, "acme", wall_ms(), node_name=name)
            self.hosts[name] = Host(name, home, self)
            await nursery.start(self.hosts[name].run)
        await self.agreement()

    async def agreement(self):
        with trio.fail_after(60):
            while not self.agrees():  # noqa: ASYNC110
                await trio.sleep(0.5)

    def agrees(self):
        """Whether all nodes are up, with the same log."""
        calls = [host.calls for host in self.hosts.values()]
        return all(calls) and len({it.node.replica.port.roots() for it in calls}) == 1


def _routes_of(host):
    class InMemory(Routes):
        async def connect(self, address, greet):
            peer = host.network.hosts[address[0]]
            await trio.sleep(DIAL_S_MAX if host.network.partitions else LATENCY_S)
            if host.network.partitions or peer.calls is None:
                raise DialError("no answer")
            stream = peer.dial(host)
            try:
                return stream, await greet(stream), DIRECT
            except BaseException:
                await trio.aclose_forcefully(stream)
                raise

    return InMemory()


class Wire(trio.abc.Stream):
    """One end of a connection."""

    def __init__(self, host):
        self._host, self.peer, self._next = host, None, None
        self._inbox, self._received = trio.open_memory_channel(math.inf)

    async def send_all(self, data):
        await trio.lowlevel.checkpoint()
        self.peer._inbox.send_nowait((trio.current_time() + LATENCY_S, bytes(data)))

    async def wait_send_all_might_not_block(self):
        await trio.lowlevel.checkpoint()

    async def receive_some(self, max_bytes=None):
        try:
            self._next = self._next or await self._received.receive()
        except trio.EndOfChannel:
            self._next = 0, b""
        await trio.sleep_until(self._next[0])
        while self._host.network.partitions:  # noqa: ASYNC110
            await trio.sleep(1)
        data, self._next = self._next[1], None
        return data

    async def aclose(self):
        self.peer._inbox.close()
        self._received.close()
