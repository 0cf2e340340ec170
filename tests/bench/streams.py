"""
Tokens from a worker on one node to a reader on another, beside Redis pub/sub.

The CPU time is that of all processes: both nodes or Redis, the worker and the reader. Then 500
readers follow 500 tasks, in several waves, and leave. Expected: O(tokens), and level memory.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import mesh
from mesh.observe.limits import raise_open_files_limit
from tests.bench.measure import Results, Row, cpu_s, percentile, rss_bytes
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.ports import free_port

TOKENS_PER_S = 50
MEASURED_S = 6
READERS = 500
WAVES = 20
#: In this time the tasks have started, and their readers have connected.
_START_S = 3


def _redis(port: int):
    import redis.asyncio

    return redis.asyncio.Redis(port=port, max_connections=1_000)


async def _work(home: str, port: int) -> None:
    raise_open_files_limit()
    broker = _redis(port)

    async def generate(task, system, begin_s, count, period_s):
        for number in range(count):
            await asyncio.sleep(max(0, begin_s + number * period_s - time.monotonic()))
            token = f"{time.monotonic():.6f}"
            await (task.emit(token) if system == "mesh" else broker.publish(task.id, token))
        # The step's record is not part of the measured time.
        await asyncio.sleep(1)

    async def handle(task):
        await task.step("reply", generate, task, *task.input)

    async with mesh.connect(home=home) as m:
        await m.serve(handle, under="/", jobs=READERS, replay=True)


class Bench:
    def __init__(self, m, port: int, pids: dict[str, int]) -> None:
        self.m = m
        self.broker = _redis(port)
        self.pids = pids

    async def tokens(self, system: str, task: str, count: int):
        if system == "mesh":
            async for item in self.m.stream(task):
                yield item.value
            return
        async with self.broker.pubsub(ignore_subscribe_messages=True) as channel:
            await channel.subscribe(task)
            async for message in channel.listen():
                yield message["data"]
                if not (count := count - 1):
                    return

    def used_s(self, *names: str) -> float:
        return sum(cpu_s(self.pids[name]) for name in names or self.pids)

    async def flow(self, system: str, streams: int) -> list[Row]:
        count = TOKENS_PER_S * MEASURED_S
        period_s = 1 / TOKENS_PER_S
        begin_s = time.monotonic() + _START_S
        delays_s = []

        async def read(number: int) -> None:
            given = [system, begin_s + number * period_s / streams, count, period_s]
            task = await self.m.create("Reply", input=given)
            async for token in self.tokens(system, task.id, count):
                delays_s.append(time.monotonic() - float(token))  # noqa: PERF401
            await self.m.result(task)

        reading = asyncio.gather(*map(read, range(streams)))
        await asyncio.sleep(begin_s - time.monotonic())
        before_s = self.used_s()
        await asyncio.sleep(MEASURED_S + 0.2)
        token_s = (self.used_s() - before_s) / (streams * count)
        await reading
        assert len(delays_s) == streams * count
        size = f"{streams} × {TOKENS_PER_S} tokens/s"
        return [
            Row("CPU per token", system, size, 1e6 * token_s, "µs"),
            Row("… delay, median", system, size, 1e3 * percentile(delays_s, 0.5), "ms"),
            Row("… delay, p95", system, size, 1e3 * percentile(delays_s, 0.95), "ms"),
        ]

    async def readers(self) -> list[Row]:
        """Measure the readers' node. Each task emits a token a second."""
        given = ["mesh", time.monotonic(), 3_600, 1]
        tasks = [await self.m.create("Reply", input=given) for _ in range(READERS)]
        counts = dict.fromkeys((task.id for task in tasks), 0)

        async def read(task: str) -> None:
            async for _ in self.m.stream(task):
                counts[task] += 1

        rows = []
        for wave in range(1, WAVES + 1):
            counts.update(dict.fromkeys(counts, 0))
            reading = asyncio.gather(*map(read, counts))
            while not all(counts.values()):  # noqa: ASYNC110 - a count has no event
                await asyncio.sleep(0.5)
            if wave == 1 or wave % 4 == 0:
                memory = rss_bytes(self.pids["reading node"]) / 2**20
                size = f"{READERS} readers"
                rows.append(Row(f"memory in wave {wave}", "mesh", size, memory, "MiB"))
            if wave == WAVES:
                busy = await self._share()
            reading.cancel()
            await asyncio.gather(reading, return_exceptions=True)
            # The node must learn that these readers have gone, or the next would exceed its limit.
            await asyncio.sleep(0.5)
        await asyncio.sleep(2)
        return [
            *rows,
            Row("both nodes, with readers", "mesh", f"{READERS} tokens/s", busy, "% of a core"),
            Row("… after they have gone", "mesh", "", await self._share(), "% of a core"),
        ]

    async def _share(self) -> float:
        nodes = ("writing node", "reading node")
        before_s = self.used_s(*nodes)
        await asyncio.sleep(MEASURED_S)
        return 100 * (self.used_s(*nodes) - before_s) / MEASURED_S


async def _measure(home: Path, port: int, pids: dict[str, int]) -> list[Row]:
    async with mesh.connect(home=home) as m:
        bench = Bench(m, port, pids)
        await m.result(await m.create("Warm up", input=["mesh", 0, 1, 0]))
        rows = []
        for streams in (1, 50):
            for system in ("mesh", "Redis"):
                rows += await bench.flow(system, streams)
        await bench.broker.aclose()
        return rows + await bench.readers()


def _start(stack: ExitStack, *command: object) -> int:
    process = stack.enter_context(subprocess.Popen([*map(str, command)], stdout=subprocess.DEVNULL))
    stack.callback(process.kill)
    return process.pid


def run_benchmark() -> Results:
    raise_open_files_limit()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-")))
        writing, reading = Machine(folder / "writing"), Machine(folder / "reading")
        for machine in (writing, reading):
            stack.callback(machine.end)
        writing.ok("init")
        writing.ok("up", *LOOPBACK_ONLY)
        reading.ok("join", writing.ok("invite")["ticket"], *LOOPBACK_ONLY)
        port = free_port()
        server = ("redis-server", "--bind", "127.0.0.1", "--port", port, "--save", "")
        pids = {
            "writing node": writing.pid,
            "reading node": reading.pid,
            "Redis": _start(stack, *server, "--dir", folder),
            "worker": _start(stack, sys.executable, "-m", __name__, writing.home, port),
            "reader": os.getpid(),
        }
        return Results(tuple(asyncio.run(_measure(reading.home, port, pids))))


if __name__ == "__main__":
    asyncio.run(_work(sys.argv[1], int(sys.argv[2])))
