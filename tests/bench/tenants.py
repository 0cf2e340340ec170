"""
What ten thousand tenants cost: for each task, on an idle node, and in a report.

Each case has a node in its own process, with two open tasks for each customer. The figure for a
task is the node's CPU time while one `serve` with 8 jobs runs 1,000 of them, each with a report of
its cost. The plain case has the same tasks in one swarm. Expected: O(1) in the number of tenants,
and O(open tasks) for the report.
"""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import mesh
from tests.bench.measure import Results, Row, cpu_s

TENANTS: Final = 10_000
RUNS: Final = TENANTS // 10
IDLE_S: Final = 30
_BATCH: Final = 200
_CASES: Final = (
    ("no tenants", False, False),
    (f"{TENANTS:,} tenants", True, False),
    (f"{TENANTS:,} tenants with budgets and rates", True, True),
)


@contextmanager
def node_in_process() -> Iterator[tuple[Path, int]]:
    with tempfile.TemporaryDirectory(prefix="tenants-") as folder:
        home = Path(folder, "home")

        def run(*arguments: str) -> None:
            command = [sys.executable, "-m", "cli", "--home", str(home), *arguments]
            subprocess.run(command, check=True, capture_output=True)

        run("init", "--name", "bench")
        run("up", "--listen", "127.0.0.1:0", "--no-mdns")
        try:
            yield home, int((home / "node.lock").read_text().split()[0])
        finally:
            run("down")


async def _add(m: Any, customers: range, *, has_tenants: bool, cost: float) -> None:
    for first in range(0, len(customers), _BATCH):
        tasks = []
        for number in customers[first : first + _BATCH]:
            tenant = {"tenant": f"c{number}"} if has_tenants else {}
            tasks.append(["Job", {"under": "/App", "input": json.dumps(cost), **tenant}])
        assert not (await m.ask("values_create", tasks=tasks, answer="short"))["refusal"]


async def _until_quiet(m: Any, pid: int) -> None:
    """Wait until the index and the snapshots have caught up."""
    await m.ask("search", text="nosuchword")
    while True:
        before_s = cpu_s(pid)
        await asyncio.sleep(2)
        if cpu_s(pid) - before_s < 0.2:
            return


async def _serve(m: Any, runs: int, *, then_s: float = 0, pid: int = 0) -> float:
    """Serve until *runs* have begun. With *then_s*, return the node's load after that."""
    begun = 0
    enough = asyncio.Event()

    async def handle(task: Any) -> None:
        nonlocal begun
        await task.spend(cost=task.input, last=True)
        begun += 1
        if begun == runs:
            enough.set()

    serving = asyncio.create_task(m.serve(handle, under="/App", jobs=8))
    await enough.wait()
    share = 0.0
    if then_s:
        await _until_quiet(m, pid)
        before_s = cpu_s(pid)
        await asyncio.sleep(then_s)
        share = (cpu_s(pid) - before_s) / then_s
    serving.cancel()
    await asyncio.gather(serving, return_exceptions=True)
    return share


async def _case(home: Path, pid: int, *, has_tenants: bool, has_limits: bool) -> dict[str, float]:
    figures = {}
    async with mesh.connect(home=home) as m:
        app = await m.create("App", kind="swarm")
        if has_tenants:
            await m.set_tenants(app, running=2)
        if has_limits:
            await m.set_budget(app, cost=1, per="30d", hard=True, each_tenant=True)
            await m.set_rate(app, "100/1m", each_tenant=True)
            # These tenants use up their budgets, and keep a task that waits.
            await _add(m, range(RUNS), has_tenants=True, cost=1)
            await _serve(m, RUNS)
        for _ in range(2):
            await _add(m, range(TENANTS), has_tenants=has_tenants, cost=0.01)
        await _serve(m, 50)
        await _until_quiet(m, pid)
        before_s = cpu_s(pid)
        await _serve(m, RUNS)
        await m.ask("search", text="nosuchword")
        figures["CPU time of a task"] = (cpu_s(pid) - before_s) / RUNS
        for name, operation, arguments in (
            ("CPU time of a report", "report", {"node": "/App"}),
            ("CPU time of a scrape", "stats", {"format": "prometheus"}),
        ):
            await _until_quiet(m, pid)
            before_s = cpu_s(pid)
            await m.ask(operation, **arguments)
            figures[name] = cpu_s(pid) - before_s
    return figures


async def _idle_share(home: Path, pid: int) -> float:
    async with mesh.connect(home=home) as m:
        app = await m.create("App", kind="swarm")
        await m.set_tenants(app, running=1)
        await m.set_budget(app, cost=1, per="30d", hard=True, each_tenant=True)
        for number in range(RUNS, TENANTS):
            await m.ask("tenant_open", under=app.id, name=f"c{number}")
        for _ in range(1 + 2 * TENANTS // RUNS):
            await _add(m, range(RUNS), has_tenants=True, cost=1)
        return await _serve(m, RUNS, then_s=IDLE_S, pid=pid)


def run_benchmark() -> Results:
    rows = []
    size = f"{2 * TENANTS:,} open tasks"
    for name, has_tenants, has_limits in _CASES:
        with node_in_process() as (home, pid):
            figures = asyncio.run(_case(home, pid, has_tenants=has_tenants, has_limits=has_limits))
        rows += [Row(what, name, size, 1_000 * value_s, "ms") for what, value_s in figures.items()]
    with node_in_process() as (home, pid):
        percent = 100 * asyncio.run(_idle_share(home, pid))
    rows.append(Row("idle", f"{RUNS:,} tenants at their budget", size, percent, "% of a core", "2"))
    return Results(rows)
