"""
The latency of a durable local write, and the throughput under load.

Writes go through the embedded API: driver, engine, signature, and a commit with `synchronous=FULL`.
Latency is measured with sequential writes, and throughput with many concurrent writers that submit
one or a hundred writes at a time. Expected: O(1) per write, and one fsync per batch.
"""

from __future__ import annotations

import os
import tempfile
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import trio

from capability.ids import root_worknode
from mesh.core.inputs import EVENTUAL, LOCAL
from mesh.core.writes import Create, SetRegister
from mesh.node.node import Node, open_node
from tests.bench.measure import Results, Row, percentile
from tests.bench.members import LOOPBACK, founded

SEQUENTIAL = 1_000
TASKS = 256
LOADED = 20_000
BATCH = 100


async def new_tasks(node: Node, count: int) -> list[bytes]:
    top = root_worknode(node.mesh_id)
    made = await node.submit([Create(top, "task", nonce=os.urandom(16)) for _ in range(count)])
    return list(made.created)  # type: ignore[attr-defined]


async def latencies(
    node: Node, nodes: list[bytes], level: str, count: int = SEQUENTIAL
) -> list[float]:
    taken = []
    for i in range(count):
        write = SetRegister(nodes[i % len(nodes)], 0, "status", f"state {i}")
        start = time.perf_counter()
        await node.submit([write], level=level)
        taken.append(time.perf_counter() - start)
    return taken


async def _loaded(node: Node, nodes: list[bytes], *, tasks: int, batch: int, count: int) -> float:
    async def work(number: int) -> None:
        for i in range(count // tasks // batch):
            await node.submit(
                [
                    SetRegister(nodes[(number + i + j) % len(nodes)], 0, "status", f"state {i}")
                    for j in range(batch)
                ]
            )

    start = time.perf_counter()
    async with trio.open_nursery() as nursery:
        for number in range(tasks):
            nursery.start_soon(work, number)
    return (count // tasks // batch) * tasks * batch / (time.perf_counter() - start)


async def _rows() -> list[Row]:
    rows = []
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        home = founded(Path(folder) / "a")
        async with open_node(home, listen=LOOPBACK, mdns=False) as node:
            nodes = await new_tasks(node, 1_000)
            for level in (EVENTUAL, LOCAL):
                taken = await latencies(node, nodes, level)
                size = f"{SEQUENTIAL:,} one by one, {level}"
                target = "≤ 1 ms" if level == EVENTUAL else ""
                half, most = percentile(taken, 0.5) * 1e3, percentile(taken, 0.99) * 1e3
                rows.append(Row("local write until durable, p50", "mesh", size, half, "ms", target))
                rows.append(Row("local write until durable, p99", "mesh", size, most, "ms"))
            await node.seal()
            loads: list[tuple[str, str, Callable[[], Awaitable[float]]]] = [
                ("", f"{TASKS} tasks, 1 write per submit", _load(node, nodes, TASKS, 1)),
                ("≥ 50,000", f"16 tasks, {BATCH} writes per submit", _load(node, nodes, 16, BATCH)),
            ]
            for target, size, load in loads:
                best = max([await load() for _ in range(3)])
                rows.append(
                    Row("local durable writes under load", "mesh", size, best, "/s", target)
                )
    return rows


def _load(node: Node, nodes: list[bytes], tasks: int, batch: int) -> Callable[[], Awaitable[float]]:
    count = LOADED if batch == 1 else LOADED * 4
    return partial(_loaded, node, nodes, tasks=tasks, batch=batch, count=count)


def run_benchmark() -> Results:
    """Measure latency and throughput."""
    return Results(tuple(trio.run(_rows)))
