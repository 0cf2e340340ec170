"""
The CPU time of a node whose tasks all sleep or receive, against the same node without tasks.

An idle `serve` is connected to each node, with `until_empty` if that keeps it running. Both nodes
are measured in the same minutes. Expected: O(1).

    python -m tests.bench.waiting [TASKS [FOLDER]]
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import anyio

import mesh
from tests.bench.capacity.nodes import Node
from tests.bench.measure import cpu_s

SETTLE_S = 30.0
MEASURED_S = 120.0
_IDLE_WORKER = """
import sys, mesh
with mesh.connect(home=sys.argv[1]) as m:
    m.serve(print, under="/Orders", until_empty=bool(m.ask("stats")["tasks"]["later"]))
"""


async def _wait(task: mesh.Task) -> None:
    await (task.sleep("30d") if task.input % 2 else task.receive())


async def _fill(home: Path, tasks: int) -> None:
    async with mesh.connect(home=home) as m:
        orders = await m.create("Orders", kind="swarm")
        for number in range(tasks):
            await m.create("Order", under=orders, input=number)
        async with anyio.create_task_group() as group:
            group.start_soon(partial(m.serve, _wait, under=orders, jobs=100, replay=True))
            while await m.ask("ready", under=orders.id, limit=1):  # noqa: ASYNC110
                await anyio.sleep(5)
            await anyio.sleep(5)
            group.cancel_scope.cancel()


def main(tasks: int, folder: Path) -> None:
    nodes = {count: Node(folder / str(count)) for count in (0, tasks)}
    for count, node in nodes.items():
        if not node.home.exists():
            node.run("init", "--name", "bench")
            with node.running():
                anyio.run(_fill, node.home, count)
    with ExitStack() as stack:
        for node in nodes.values():
            stack.enter_context(node.running())
            command = [sys.executable, "-c", _IDLE_WORKER, str(node.home)]
            worker = stack.enter_context(subprocess.Popen(command))
            stack.callback(worker.terminate)
            node.wait_until_idle()
        time.sleep(SETTLE_S)
        before_s = {count: cpu_s(node.pid) for count, node in nodes.items()}
        time.sleep(MEASURED_S)
        for count, node in nodes.items():
            share = (cpu_s(node.pid) - before_s[count]) / MEASURED_S
            print(f"{count:,} tasks: {100 * share:.2f}% of a core; {node.run('stats')['tasks']}")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="bench-") as temporary:
        count, kept = [*sys.argv[1:], None, None][:2]
        main(int(count or 10_000), Path(kept or temporary))
