"""
What a tiny task costs with `map` and `serve`, alone and in a batch, beside Celery and DBOS.

Each system submits tasks that double a number, runs 20 at a time in threads, and collects the
results. The figure is the CPU time of all its processes, after a first batch has warmed them up.
The mesh runs on one node, and its figure includes indexing. Celery uses Redis with a sync for each
write, prefetches without limit, and acknowledges a task after its run. DBOS uses its default, a
SQLite file. Expected: O(1).

A single task is timed from its submission to its result, as the median of tasks that follow each
other. A start is the CPU time of a new process that opens a new store and writes once.
"""

from __future__ import annotations

import os
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final, NamedTuple

import mesh
from tests.bench.capacity.nodes import wait_until
from tests.bench.measure import Results, Row, cpu_s, version_of

TASKS: Final = 1_000
SINGLES: Final = 100
_JOBS: Final = 20
_STARTS: Final = 5
_START_MESH: Final = """
import mesh, sys
with mesh.init(home=sys.argv[1], listen=[("127.0.0.1", 0)]) as m:
    m.create("first")
"""
_START_DBOS: Final = """
import dbos, sys
dbos.DBOS(config={"name": "bench", "system_database_url": f"sqlite:///{sys.argv[1]}.db"})
dbos.DBOS.launch()
dbos.DBOS.destroy()
"""


class Costs(NamedTuple):
    cpu_s: float
    single_s: float


def double(value: dict[str, int]) -> dict[str, int]:
    return {"n": 2 * value["n"]}


def _costs(run: Callable[[list[Any]], list[Any]], one: Callable[[Any], Any], *pids: int) -> Costs:
    readings, times = [], []
    for count in (100, TASKS):
        inputs = [{"n": n} for n in range(count)]
        assert run(inputs) == [*map(double, inputs)]
        readings.append(sum(map(cpu_s, (os.getpid(), *pids))))
    for value in inputs[:SINGLES]:
        began_s = time.perf_counter()
        assert one(value) == double(value)
        times.append(time.perf_counter() - began_s)
    return Costs((readings[1] - readings[0]) / TASKS, statistics.median(times))


def start_s(program: str, folder: Path) -> float:
    def used_s() -> float:
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

    costs = []
    for _ in range(_STARTS):
        before_s, store = used_s(), Path(tempfile.mkdtemp(dir=folder), "store")
        subprocess.run([sys.executable, "-c", program, store], check=True, capture_output=True)
        costs.append(used_s() - before_s)
    return statistics.median(costs)


def mesh_costs(folder: Path) -> Costs:
    def run(inputs: list[Any]) -> list[Any]:
        outcomes = sorted(m.map(inputs), key=lambda done: done.index)
        m.ask("search", text="nosuchword")
        return [done.result for done in outcomes]

    with mesh.init(home=folder / "home", listen=[], mdns=False) as m:
        threading.Thread(
            target=lambda: m.serve(lambda it: double(it.input), under="/", jobs=_JOBS)
        ).start()
        return _costs(run, lambda it: m.result(m.create("one", input=it)))


@contextmanager
def _running(*command: str) -> Iterator[int]:
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield process.pid
        finally:
            process.kill()


def _celery(socket: str) -> tuple[Any, Any]:
    from celery import Celery

    app = Celery(broker=f"redis+socket://{socket}", backend=f"redis+socket://{socket}")
    app.conf.update(task_acks_late=True, worker_prefetch_multiplier=0)
    return app, app.task(double, name="double")


def consume(socket: str) -> None:
    _celery(socket)[0].worker_main(["worker", "--pool=threads", f"--concurrency={_JOBS}"])


def celery_costs(folder: Path) -> Costs:
    def run(inputs: list[Any]) -> list[Any]:
        return [sent.get(timeout=120) for sent in [*map(task.delay, inputs)]]

    socket = str(folder / "redis")
    durable = ("--dir", str(folder), "--appendonly", "yes", "--appendfsync", "always")
    with _running("redis-server", "--port", "0", "--unixsocket", socket, *durable) as redis:
        wait_until(Path(socket).exists, "Redis")
        _, task = _celery(socket)
        code = f"from {__name__} import consume; consume({socket!r})"
        with _running(sys.executable, "-c", code) as worker:
            return _costs(run, lambda it: run([it])[0], redis, worker)


def dbos_costs(folder: Path) -> Costs:
    from dbos import DBOS

    def run(inputs: list[Any]) -> list[Any]:
        return [sent.get_result() for sent in [queue.enqueue(workflow, it) for it in inputs]]

    database = f"sqlite:///{folder}/dbos.db"
    DBOS(config={"name": "bench", "system_database_url": database, "log_level": "ERROR"})
    workflow = DBOS.workflow()(double)
    DBOS.launch()
    try:
        queue = DBOS.register_queue("jobs", worker_concurrency=_JOBS, polling_interval_sec=0.1)
        return _costs(run, lambda it: run([it])[0])
    finally:
        DBOS.destroy()


def run_benchmark() -> Results:
    systems, starts, rows = {"mesh": mesh_costs}, {"mesh": _START_MESH}, []
    if find_spec("celery") and shutil.which("redis-server"):
        systems[f"Celery {version_of('celery')}"] = celery_costs
    if find_spec("dbos"):
        systems[f"DBOS {version_of('dbos')}"] = dbos_costs
        starts[f"DBOS {version_of('dbos')}"] = _START_DBOS
    with tempfile.TemporaryDirectory(prefix="tiny-") as folder:
        for name, measure in systems.items():
            costs = measure(Path(folder))
            rows += [
                Row("CPU per tiny task", name, f"{TASKS:,} tasks", 1e3 * costs.cpu_s, "ms"),
                Row("a single task", name, f"{SINGLES} tasks", 1e3 * costs.single_s, "ms"),
            ]
        rows += [
            Row("CPU of a start", name, "one write", start_s(program, Path(folder)), "s")
            for name, program in starts.items()
        ]
    return Results(tuple(rows))
