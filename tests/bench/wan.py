"""Links between regions on loopback: a proxy before each node delays, counts and cuts them."""

from __future__ import annotations

import math
import os
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import trio
from attrs import define, field

#: One-way delays, roughly those between Virginia, Frankfurt and Singapore.
DELAYS_S: Final = {("eu", "us"): 0.045, ("asia", "eu"): 0.08, ("asia", "us"): 0.11}
REGIONS: Final = ("us", "eu", "asia")
_ERRORS: Final = (OSError, trio.BrokenResourceError, trio.ClosedResourceError)


@define(eq=False)
class Endpoint:
    """A node's process, its own port, and the proxy's address, which it advertises."""

    region: str
    advertised: str = ""
    pid: int = 0
    port: int = 0


@define(eq=False)
class Wan:
    nursery: trio.Nursery
    #: TCP payload, in both directions.
    sent_bytes: int = 0
    _endpoints: list[Endpoint] = field(factory=list)
    _isolated: str = ""
    _crossing: dict[trio.CancelScope, set[str]] = field(factory=dict)

    async def add(self, region: str) -> Endpoint:
        self._endpoints.append(endpoint := Endpoint(region))
        serve = partial(trio.serve_tcp, partial(self._serve, endpoint), 0, host="127.0.0.1")
        (listener,) = await self.nursery.start(serve)
        endpoint.advertised = f"127.0.0.1:{listener.socket.getsockname()[1]}"
        return endpoint

    def isolate(self, region: str) -> None:
        """Break and refuse the links between *region* and the others; "" heals the partition."""
        self._isolated = region
        for scope, regions in self._crossing.items():
            if region in regions:
                scope.cancel()

    def _caller(self, stream: trio.SocketStream) -> Endpoint | None:
        """Find the process at the other end, since all connections come from one address."""
        ends = stream.socket.getpeername(), stream.socket.getsockname()
        wanted = " ".join(f"0100007F:{port:04X}" for _, port in ends)
        lines = Path("/proc/net/tcp").read_text().splitlines()
        names = {f"socket:[{line.split()[9]}]" for line in lines if wanted in line}
        for endpoint in self._endpoints:
            for path in Path(f"/proc/{endpoint.pid}/fd").glob("*"):
                with suppress(OSError):
                    if os.readlink(path) in names:  # noqa: PTH115 - it is no path
                        return endpoint
        return None

    async def _serve(self, callee: Endpoint, near: trio.SocketStream) -> None:
        with suppress(*_ERRORS):
            caller = self._caller(near)
            regions = (
                {caller.region, callee.region}
                if caller and caller.region != callee.region
                else set()
            )
            if caller is None or not callee.port or self._isolated in regions:
                return
            delay_s = DELAYS_S.get(tuple(sorted(regions)), 0.0)
            async with (
                await trio.open_tcp_stream("127.0.0.1", callee.port) as far,
                trio.open_nursery() as nursery,
            ):
                self._crossing[nursery.cancel_scope] = regions
                for source, sink in ((near, far), (far, near)):
                    put, taken = trio.open_memory_channel(math.inf)
                    nursery.start_soon(self._read, source, put, delay_s)
                    nursery.start_soon(_write, taken, sink, nursery.cancel_scope)
            del self._crossing[nursery.cancel_scope]

    async def _read(
        self, source: trio.SocketStream, put: trio.MemorySendChannel, delay_s: float
    ) -> None:
        with put, suppress(*_ERRORS):
            async for data in source:
                self.sent_bytes += len(data)
                put.send_nowait((trio.current_time() + delay_s, data))


async def _write(
    taken: trio.MemoryReceiveChannel, sink: trio.SocketStream, link: trio.CancelScope
) -> None:
    with suppress(*_ERRORS):
        async for due_s, data in taken:
            if due_s > trio.current_time():
                await trio.sleep_until(due_s)
            await sink.send_all(data)
    link.cancel()
