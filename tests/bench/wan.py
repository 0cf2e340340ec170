"""
Links between regions on loopback: a proxy before each node delays, counts and cuts them.

It uses asyncio's callbacks, since it shares the machine with the nodes and carries all their bytes.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from typing import Final

from attrs import define, field

#: One-way delays, roughly those between Virginia, Frankfurt and Singapore.
DELAYS_S: Final = {("eu", "us"): 0.045, ("asia", "eu"): 0.08, ("asia", "us"): 0.11}
#: The address from which each region dials.
SOURCES: Final = {"us": "127.0.0.2", "eu": "127.0.0.3", "asia": "127.0.0.4"}
_LAUNCHER: Final = """
import functools, runpy, trio
trio.open_tcp_stream = functools.partial(trio.open_tcp_stream, local_address={!r})
runpy.run_module("cli", run_name="__main__")
"""


def launcher(region: str) -> tuple[str, ...]:
    """Return Python's arguments for a `mesh` command that dials from *region*."""
    return "-c", _LAUNCHER.format(SOURCES[region])


@define(eq=False)
class Endpoint:
    """A node's own port, once it is known, and the proxy's address, which it advertises."""

    region: str
    advertised: str = ""
    port: int = 0


@define(eq=False)
class Wan:
    loop: asyncio.AbstractEventLoop
    #: TCP payload, in both directions.
    sent_bytes: int = 0
    isolated: str = ""
    sides: set[_Side] = field(factory=set)

    @classmethod
    @contextmanager
    def running(cls) -> Iterator[Wan]:
        loop = asyncio.new_event_loop()
        with ThreadPoolExecutor() as pool:
            pool.submit(loop.run_forever)
            try:
                yield cls(loop)
            finally:
                loop.call_soon_threadsafe(loop.stop)

    def add(self, region: str) -> Endpoint:
        endpoint = Endpoint(region)
        serve = self.loop.create_server(partial(_Side, self, endpoint), "127.0.0.1", 0)
        (listener,) = asyncio.run_coroutine_threadsafe(serve, self.loop).result().sockets
        endpoint.advertised = f"127.0.0.1:{listener.getsockname()[1]}"
        return endpoint

    def isolate(self, region: str) -> None:
        """Break and refuse the links between *region* and the others; "" heals the partition."""

        def cut() -> None:
            self.isolated = region
            for side in self.sides:
                if region in side.regions:
                    side.transport.abort()

        self.loop.call_soon_threadsafe(cut)


class _Side(asyncio.Protocol):
    """One of the two connections of a link. `regions` is empty within a region."""

    def __init__(self, wan: Wan, callee: Endpoint, other: _Side | None = None) -> None:
        self._wan, self._callee, self._other = wan, callee, other
        self._delayed: deque[bytes] = deque()
        self.regions: tuple[str, ...] = other.regions if other else ()

    def connection_made(self, transport: asyncio.Transport) -> None:
        self.transport = transport
        self._wan.sides.add(self)
        if self._other is None:
            transport.pause_reading()
            self._dialling = asyncio.create_task(self._dial())

    async def _dial(self) -> None:
        wan, callee, peer = self._wan, self._callee, self.transport.get_extra_info("peername") or ()
        both = {callee.region, *(region for region, host in SOURCES.items() if host in peer)}
        self.regions = tuple(sorted(both)) if len(both) > 1 else ()
        if callee.port and wan.isolated not in self.regions:
            with suppress(OSError):
                far = partial(_Side, wan, callee, self)
                _, self._other = await wan.loop.create_connection(far, "127.0.0.1", callee.port)
                self.transport.resume_reading()
                return
        self.transport.abort()

    def data_received(self, data: bytes) -> None:
        self._wan.sent_bytes += len(data)
        self._delayed.append(data)
        self._wan.loop.call_later(DELAYS_S.get(self.regions, 0), self._forward)

    def connection_lost(self, _: Exception | None) -> None:
        self._wan.sides.discard(self)
        self.data_received(b"")

    def _forward(self) -> None:
        data = self._delayed.popleft()
        if self._other and not (sink := self._other.transport).is_closing():
            sink.write(data) if data else sink.close()
