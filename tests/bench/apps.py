"""
What a declared task costs beside a plain one, and seventy kinds of task beside one.

Each round has a node in its own process. The figure is the CPU time of that node and of this
program, while the program creates `TASKS` tasks one by one and a loop with 8 jobs runs them. Each
declared handler has an `on_failure`. The cases take turns, and the least of `ROUNDS` counts.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import mesh
from tests.bench.measure import Results, Row, cpu_s
from tests.bench.tenants import node_in_process

TASKS: Final = 700
ROUNDS: Final = 3
_TENANTS: Final = 100
#: Each has its number of declared handlers, and whether its tasks are in tenants.
_CASES: Final = {
    "plain": (0, False),
    "1 handler": (1, False),
    "70 handlers": (70, False),
    "plain, in tenants": (0, True),
    "1 handler, in tenants": (1, True),
    "70 handlers, in tenants": (70, True),
}


@dataclass
class Order:
    id: int
    items: list[str]


async def _plain(task: mesh.Task) -> int:
    return len(task.input["items"])


async def _declared(task: mesh.Task, order: Order) -> int:
    return len(order.items)


async def _undo(task: mesh.Task, order: Order, failure: mesh.Failure) -> None: ...


async def _cost_s(home: Path, pid: int, kinds: int, *, has_tenants: bool) -> float:
    app = mesh.App("App")
    handlers = [app.handler(name=f"kind{number}")(_declared) for number in range(kinds)]
    for handler in handlers:
        handler.on_failure(_undo)
    async with mesh.connect(home=home) as m:
        swarm = await app.swarm(m)
        if has_tenants:
            await m.set_tenants(swarm)

        async def work(count: int) -> None:
            for number in range(count):
                order = Order(number, ["a", "b"])
                options: Any = {"tenant": f"c{number % _TENANTS}"} if has_tenants else {}
                if handlers:
                    await handlers[number % kinds].submit(m, order, **options)
                else:
                    await m.create("Job", under=swarm, input=order, **options)
            if handlers:
                await app.serve(m, jobs=8, until_empty=True)
            else:
                await m.serve(_plain, under=swarm, jobs=8, until_empty=True, replay=True)

        await work(_TENANTS)
        before_s = cpu_s(pid) + time.process_time()
        await work(TASKS)
        return (cpu_s(pid) + time.process_time() - before_s) / TASKS


def run_benchmark() -> Results:
    costs_s: dict[str, list[float]] = {name: [] for name in _CASES}
    for _ in range(ROUNDS):
        for name, (kinds, has_tenants) in _CASES.items():
            with node_in_process() as (home, pid):
                costs_s[name].append(
                    asyncio.run(_cost_s(home, pid, kinds, has_tenants=has_tenants))
                )
    rows = (
        Row("CPU time of a task", name, f"{TASKS} tasks", 1e3 * min(found), "ms")
        for name, found in costs_s.items()
    )
    return Results(tuple(rows), ())
