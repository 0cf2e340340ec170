"""
What a program and the node inside it do, with the default options.

Each load warms up, resets the counter, does its work, and stops the node, so that the count
includes all deferred work. It returns the number of its tasks or steps.
"""

from __future__ import annotations

import queue
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import mesh
from mesh.api.embedded import with_services
from mesh.api.node_thread import NodeThread
from mesh.features.monitoring.checks import CHECKS
from mesh.node.clock import wall_ms
from mesh.node.commit_thread import Disk, Worker
from mesh.node.node import open_node
from mesh.node.setup import init_mesh
from tests.bench.call_counts.counter import CallCounter

_JOBS: Final = 20
_TENANTS: Final = 10
#: The period of the check that reads tasks. The other services have read the last changes by then.
_CHECK_S: Final = next(check.every_s for check in CHECKS if check.name == "tasks")


@dataclass
class Order:
    id: int
    items: list[str]


def tail_s(worked_s: float) -> float:
    """Return the wait after some work. Both take whole periods, or chance would add a check."""
    return 2 * _CHECK_S - worked_s % _CHECK_S


@contextmanager
def running(home: Path, *, alerts: bool = True) -> Iterator[NodeThread]:
    """Run a node with the services that a program's own node has."""
    # Virtual time replaces the class of queues, which the worker's default has bound before.
    disk = Disk(lambda: Worker(queue.SimpleQueue()), flushes=False)
    opening = open_node(home, listen=(), mdns=False, disk=disk)
    thread = NodeThread(with_services(opening, serve=True, housekeeping=True, alerts=alerts))
    thread.started.result()
    try:
        yield thread
    finally:
        thread.stop()
        thread.ended.result()


@contextmanager
def _session(folder: Path, counter: CallCounter, serve: Callable[[Any], object]) -> Iterator[Any]:
    def work() -> None:
        with suppress(mesh.Unavailable):
            serve(m)

    init_mesh(folder / "home", "bench", wall_ms())
    counter.add_this_thread()
    with running(folder / "home") as node, node.connect("") as m:
        worker = threading.Thread(target=work)
        worker.start()
        yield m
    worker.join()


def _measure(counter: CallCounter, work: Callable[[int], object], count: int) -> int:
    work(_JOBS)
    time.sleep(_CHECK_S)
    counter.reset()
    began_s = time.monotonic()
    work(count)
    time.sleep(tail_s(time.monotonic() - began_s))
    return count


def _double(task: mesh.BlockingTask) -> dict[str, int]:
    return {"n": 2 * task.input["n"]}


def _serve_doubles(m: Any) -> None:
    m.serve(_double, under="/", jobs=_JOBS)


def batch(folder: Path, counter: CallCounter) -> int:
    """Map tasks that double a number."""

    def work(count: int) -> None:
        results = [done.result["n"] for done in m.map({"n": n} for n in range(count))]
        assert sorted(results) == list(range(0, 2 * count, 2))

    with _session(folder, counter, _serve_doubles) as m:
        return _measure(counter, work, 200)


def single(folder: Path, counter: CallCounter) -> int:
    """Create such tasks one by one, and wait for the result of each."""

    def work(count: int) -> None:
        for n in range(count):
            assert m.result(m.create("Double", input={"n": n})) == {"n": 2 * n}

    with _session(folder, counter, _serve_doubles) as m:
        return _measure(counter, work, 40)


def step(folder: Path, counter: CallCounter) -> int:
    """Run one task with many steps, which each return 200 characters."""

    def handle(task: mesh.BlockingTask) -> int:
        return sum(len(task.step("call", "{:200}".format, n)) for n in range(task.input))

    def work(count: int) -> None:
        assert m.result(m.create("An agent", input=count)) == 200 * count

    with _session(folder, counter, lambda m: m.serve(handle, under="/")) as m:
        return _measure(counter, work, 100)


def typed(folder: Path, counter: CallCounter) -> int:
    """Run an app's tasks in tenants, under a hard budget, with two steps and a cost each."""
    app = mesh.App("Shop")

    @mesh.step
    def price(item: str) -> int:
        mesh.current_task().spend(cost=0.001)
        return len(item)

    @app.handler
    def sell(task: mesh.BlockingTask, order: Order) -> int:
        return sum(map(price, order.items))

    def work(count: int) -> None:
        orders = [Order(n, ["tea", "milk"]) for n in range(count)]
        tasks = [sell.submit(m, it, tenant=f"c{it.id % _TENANTS}") for it in orders]
        assert [sell.result(m, task) for task in tasks] == [7] * count

    with _session(folder, counter, lambda m: app.serve(m, jobs=_JOBS)) as m:
        m.set_tenants(app.swarm(m))
        m.set_budget(app.swarm(m), cost=1_000, per="30d")
        return _measure(counter, work, 40)
