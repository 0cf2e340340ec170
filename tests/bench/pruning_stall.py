"""
Whether a pruning stalls a mesh in which many tasks stay.

Two nodes have the finished tasks of some batches, of which one in fifty has failed. On each, an
agent holds claims while a caller asks questions and runs small tasks. That is measured once without
a pruning, and once from the start of one until some seconds after both nodes have swapped.

    python -m tests.bench.pruning_stall FOLDER [TASKS]

The homes are kept in FOLDER, and reused.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final

import mesh
from tests.bench.capacity.nodes import Node, wait_until
from tests.bench.measure import cpu_s, machine

BATCH_TASKS: Final = 10_000
FAILING_EVERY: Final = 50
HELD: Final = 20
BASELINE_S: Final = 20.0
_NAMES: Final = ("keeper", "member")


async def _label(task):
    if task.input % FAILING_EVERY == 0:
        raise mesh.Fail("no text")
    return os.urandom(200).hex()


async def _fill(home: Path, tasks: int) -> None:
    async with mesh.connect(home=home) as session:
        reviews = await session.create("Reviews", kind="swarm")
        serving = asyncio.create_task(session.serve(_label, under=reviews, jobs=100))
        for start in range(0, tasks, BATCH_TASKS):
            inputs = range(start, min(tasks, start + BATCH_TASKS))
            async for _ in session.map(inputs, under=reviews, key=f"from {start}"):
                pass
            print(f"{time.strftime('%X')} {inputs.stop:,} tasks", file=sys.stderr)
        serving.cancel()


def _build(folder: Path, tasks: int) -> None:
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    keeper, member = (Node(folder / name) for name in _NAMES)
    keeper.run("init", "--name", "bench")
    with keeper.running():
        asyncio.run(_fill(keeper.home, tasks))
        keeper.wait_until_idle()
        with member.running("join", keeper.run("invite")["tickets"][0]):
            member.run("sync", "--wait", "--timeout", "1200")
            member.wait_until_idle()
    (folder / "built").touch()


class _Watch:
    """An agent on one node, which holds claims and asks a question twenty times a second."""

    def __init__(self, node: Node, runs: Counter[str]) -> None:
        self.node, self.runs, self.slowest_s = node, runs, 0.0

    async def run(self) -> None:
        async with mesh.connect(home=self.node.home) as session:
            serving = [
                asyncio.create_task(session.serve(self._hold, under="/Held", jobs=HELD)),
                asyncio.create_task(session.serve(self._count, under="/Small")),
            ]
            try:
                while True:
                    await self.timed(session.ask("heartbeats"))
                    await asyncio.sleep(0.05)
            finally:
                for task in serving:
                    task.cancel()

    async def timed(self, call):
        asked_s = time.monotonic()
        result = await call
        self.slowest_s = max(self.slowest_s, time.monotonic() - asked_s)
        return result

    async def _count(self, task) -> None:
        self.runs[task.id] += 1

    async def _hold(self, task) -> None:
        await self._count(task)
        await asyncio.Event().wait()


def _stalls_ms(node: Node) -> list[int]:
    lines = (line for path in node.home.glob("node.log*") for line in path.read_text().splitlines())
    return [json.loads(line)["stall_ms"] for line in lines if '"pruning.done"' in line]


def _prune(nodes: list[Node], item: str) -> None:
    began_s = time.monotonic()
    assert nodes[0].run("prune", item, "--yes")["done"]
    wait_until(lambda: all(map(_stalls_ms, nodes)), "every node to prune", 1)
    print(f"both have pruned after {time.monotonic() - began_s:.0f} s")
    time.sleep(BASELINE_S)


async def _measure(nodes: list[Node]) -> None:
    runs = Counter[str]()
    watches = [_Watch(node, runs) for node in nodes]
    async with mesh.connect(home=nodes[0].home) as session:
        held, small = [await session.create(title, kind="swarm") for title in ("Held", "Small")]
        await session.archive(mistake := await session.create("A mistake"))
        tasks = [await session.create("Held", under=held) for _ in range(HELD * len(nodes))]
        await asyncio.to_thread(nodes[1].run, "sync", "--wait")
        agents = [asyncio.create_task(watch.run()) for watch in watches]
        await asyncio.to_thread(wait_until, lambda: len(runs) == len(tasks), "the claims")
        await asyncio.sleep(BASELINE_S / 4)
        phases = {
            "without a pruning": partial(time.sleep, BASELINE_S),
            "with a pruning": partial(_prune, nodes, mistake.id),
        }
        for name, phase in phases.items():
            before_s, known = [cpu_s(node.pid) for node in nodes], runs.copy()
            for watch in watches:
                watch.slowest_s = 0.0
            running = asyncio.create_task(asyncio.to_thread(phase))
            while not running.done():
                await watches[0].timed(session.create("Small", under=small))
                await asyncio.sleep(1)
            await running
            for watch, began_s in zip(watches, before_s, strict=True):
                print(
                    f"{name}, {watch.node.home.name}: slowest answer {watch.slowest_s:.2f} s, "
                    f"{cpu_s(watch.node.pid) - began_s:.0f} s of CPU, "
                    f"swaps {_stalls_ms(watch.node)} ms"
                )
            lost = sum(runs[task.id] - known[task.id] for task in tasks)
            kept = [(await session.show(task)).stage for task in tasks].count("running")
            print(f"{name}: {kept} of {len(tasks)} claims are held; {lost} tasks began again")
        for agent in agents:
            agent.cancel()
        await asyncio.wait(agents)


def main(kept: str, tasks: str = "150000") -> None:
    print(machine())
    built = Path(kept, tasks)
    if not (built / "built").exists():
        _build(built, int(tasks))
    with tempfile.TemporaryDirectory(prefix="bench-") as folder, ExitStack() as stack:
        keeper, member = (Node(shutil.copytree(built / it, Path(folder, it))) for it in _NAMES)
        stack.enter_context(keeper.running())
        stack.enter_context(member.running("up", "--peer", keeper.ask("status")["listen"][0]))
        for node in (keeper, member):
            node.wait_until_idle()
        asyncio.run(_measure([keeper, member]))


if __name__ == "__main__":
    main(*sys.argv[1:])
