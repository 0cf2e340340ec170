"""
The latency and error rate of a node under a steady load.

Each agent creates a task, claims it, checks that it is listed as working, finishes it, and checks
that it is no longer listed. Requests follow a fixed schedule. Expected: O(1) per request.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import trio
from attrs import define, field

import mesh
from mesh import Session
from mesh.core.errors import MeshError
from tests.bench.interfaces import run_json
from tests.bench.measure import Results, Row, percentile

#: Agents, requests per second, seconds, the latency target in ms, and the error target in percent.
LOADS = ((10, 5, 60, 100, 1), (50, 20, 300, 500, 5))


@define
class Load:
    """The latencies and errors of one run."""

    taken: list[float] = field(factory=list)
    errors: int = 0

    async def ask(self, request: Callable[[], Awaitable[bool]]) -> None:
        began_s = time.perf_counter()
        try:
            self.errors += not await request()
        except MeshError:
            self.errors += 1
        self.taken.append(time.perf_counter() - began_s)


async def _agent(home: Path, number: int, load: Load, *, every_s: float, until_s: float) -> None:
    """Repeat the five requests, one every *every_s*."""
    name, task = f"agent-{number}", ""

    async with mesh.connect(home=home, session=name) as m:

        async def create() -> bool:
            nonlocal task
            task = (await m.ask("create", title=f"Of {name}"))["id"]
            return True

        async def claim() -> bool:
            return bool(await m.ask("claim", node=task))

        async def is_shown() -> bool:
            return await _is_working(m, name)

        async def done() -> bool:
            return bool(await m.ask("done", node=task))

        async def is_gone() -> bool:
            return not await _is_working(m, name)

        turn = trio.current_time() + every_s * (number % 10) / 10
        while turn < until_s:
            for request in (create, claim, is_shown, done, is_gone):
                await trio.sleep_until(turn)
                turn += every_s
                await load.ask(request)


async def _is_working(m: Session, name: str) -> bool:
    listed = await m.ask("agents")
    return any(one["session"] == name and one["state"] == "working" for one in listed)


async def _loaded(home: Path, agents: int, rate: int, lasts_s: int) -> Load:
    load = Load()
    until_s = trio.current_time() + lasts_s
    async with trio.open_nursery() as nursery:
        for number in range(agents):
            every_s = agents / rate

            async def run(number: int = number, every_s: float = every_s) -> None:
                await _agent(home, number, load, every_s=every_s, until_s=until_s)

            nursery.start_soon(run)
    return load


def run_benchmark() -> Results:
    """Measure the latency percentiles and the error rate of each load."""
    rows = []
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        home = Path(folder) / "home"
        run_json(home, "init", "--name", "bench")
        run_json(home, "up", "--listen", "127.0.0.1:0", "--no-mdns")
        try:
            for agents, rate, lasts_s, most_ms, errors in LOADS:
                load = trio.run(_loaded, home, agents, rate, lasts_s)
                size = f"{agents} agents, {rate} requests a second, {lasts_s} s"
                for name, part in (("median", 0.5), ("p95", 0.95), ("p99", 0.99)):
                    value = percentile(load.taken, part) * 1e3
                    rows.append(
                        Row(f"a request, {name}", "mesh", size, value, "ms", f"≤ {most_ms}")
                    )
                wrong = 100 * load.errors / len(load.taken)
                rows.append(Row("requests that failed", "mesh", size, wrong, "%", f"≤ {errors} %"))
        finally:
            run_json(home, "down")
    return Results(tuple(rows))
