"""Two link tables on the ends of one connection."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio
import trio.testing
from attrs import define

from mesh.core.inputs import LinkOpened
from mesh.node.handshake import run_handshake
from mesh.transport import tcp
from tests.mesh.node.helpers import MESH, Endpoint


@asynccontextmanager
async def two_endpoints(
    *, numbers: tuple[int, int] = (1, 2), meshes: tuple[bytes, bytes] = (MESH, MESH)
) -> AsyncIterator[tuple[Endpoint, Endpoint, tcp.Address]]:
    """Start two endpoints on loopback, for A to dial B."""
    a, b = (Endpoint.of(n, m) for n, m in zip(numbers, meshes, strict=True))
    listeners = await tcp.bind([("127.0.0.1", 0)])
    (address,) = tcp.bound_addresses(listeners)
    async with trio.open_nursery() as nursery:
        await nursery.start(a.links.run, [])
        await nursery.start(b.links.run, listeners)
        yield a, b, address
        nursery.cancel_scope.cancel()


class Wire:
    """Two endpoints over memory streams; `cut` silently drops all later data."""

    def __init__(self) -> None:
        self.a, self.b = Endpoint.of(1), Endpoint.of(2)
        self.near, self.far = trio.testing.memory_stream_pair()

    def cut(self, *only: trio.abc.Stream) -> None:
        for stream in only or (self.near, self.far):

            async def lose(data: object) -> None:
                await trio.lowlevel.checkpoint()

            stream.send_all = lose

    def greet(self) -> None:
        for end in (self.a, self.b):
            end.say(end.all(LinkOpened)[0].link, b"hello")

    async def serve(self, end: Endpoint, stream: trio.abc.Stream, *, outbound: bool) -> None:
        if not outbound:
            await end.links.serve_stream(stream, ("10.0.0.1", 1))
            return
        channel = end.links.keys.channel(outbound=True)
        ready = await run_handshake(stream, channel, end.links.keys, expected=None)
        await end.links._serve(stream, channel, ready, outbound=True, address=("10.0.0.2", 2))


@asynccontextmanager
async def wired() -> AsyncIterator[Wire]:
    wire = Wire()
    async with trio.open_nursery() as nursery:
        for end in (wire.a, wire.b):
            nursery.start_soon(end.links.keepalive.run)
        nursery.start_soon(lambda: wire.serve(wire.a, wire.near, outbound=True))
        nursery.start_soon(lambda: wire.serve(wire.b, wire.far, outbound=False))
        await wire.a.first(LinkOpened)
        await wire.b.first(LinkOpened)
        yield wire
        nursery.cancel_scope.cancel()


@define
class Line:
    """A line that delivers nothing before `stalls_until_s`, as TCP does after a lost segment."""

    stalls_until_s: float = 0.0


def throttle(stream, bytes_per_s: int = 12_500) -> Line:
    send_all, line = stream.send_all, Line()

    async def slowly(data) -> None:
        for start in range(0, len(data), 1_250):
            packet = data[start : start + 1_250]
            await trio.sleep(len(packet) / bytes_per_s)
            await trio.sleep_until(line.stalls_until_s)
            await send_all(packet)

    stream.send_all = slowly
    return line
