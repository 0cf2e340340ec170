"""
The CPU time of a tiny task with `map` and `serve`, beside Celery and DBOS.

Each system submits tasks that double a number, runs 20 at a time in threads, and collects the
results. The figure is the CPU time of all its processes, after a first batch has warmed them up.
The mesh runs on one node, and its figure includes indexing. Celery uses Redis with a sync for each
write, prefetches without limit, and acknowledges a task after its run. DBOS uses its default, a
SQLite file. Expected: O(1).
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

import mesh
from tests.bench.capacity.nodes import wait_until
from tests.bench.measure import Results, Row, cpu_s, version_of

TASKS: Final = 1_000
_JOBS: Final = 20


def double(value: dict[str, int]) -> dict[str, int]:
    return {"n": 2 * value["n"]}


def _per_task_s(run: Callable[[list[Any]], list[Any]], *pids: int) -> float:
    readings = []
    for count in (100, TASKS):
        inputs = [{"n": n} for n in range(count)]
        assert run(inputs) == [*map(double, inputs)]
        readings.append(sum(map(cpu_s, (os.getpid(), *pids))))
    return (readings[1] - readings[0]) / TASKS


def mesh_s(folder: Path) -> float:
    def run(inputs: list[Any]) -> list[Any]:
        outcomes = sorted(m.map(inputs), key=lambda done: done.index)
        m.ask("search", text="nosuchword")
        return [done.result for done in outcomes]

    with mesh.init(home=folder / "home", listen=[], mdns=False) as m:
        threading.Thread(target=lambda: m.serve(lambda it: double(it.input), jobs=_JOBS)).start()
        return _per_task_s(run)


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


def celery_s(folder: Path) -> float:
    def run(inputs: list[Any]) -> list[Any]:
        return [sent.get(timeout=120) for sent in [*map(task.delay, inputs)]]

    socket = str(folder / "redis")
    durable = ("--dir", str(folder), "--appendonly", "yes", "--appendfsync", "always")
    with _running("redis-server", "--port", "0", "--unixsocket", socket, *durable) as redis:
        wait_until(Path(socket).exists, "Redis")
        _, task = _celery(socket)
        code = f"from {__name__} import consume; consume({socket!r})"
        with _running(sys.executable, "-c", code) as worker:
            return _per_task_s(run, redis, worker)


def dbos_s(folder: Path) -> float:
    from dbos import DBOS

    def run(inputs: list[Any]) -> list[Any]:
        return [sent.get_result() for sent in [queue.enqueue(workflow, it) for it in inputs]]

    database = f"sqlite:///{folder}/dbos.db"
    DBOS(config={"name": "bench", "system_database_url": database, "log_level": "ERROR"})
    workflow = DBOS.workflow()(double)
    DBOS.launch()
    try:
        queue = DBOS.register_queue("jobs", worker_concurrency=_JOBS, polling_interval_sec=0.1)
        return _per_task_s(run)
    finally:
        DBOS.destroy()


def run_benchmark() -> Results:
    systems = {"mesh": mesh_s}
    if find_spec("celery") and shutil.which("redis-server"):
        systems[f"Celery {version_of('celery')}"] = celery_s
    if find_spec("dbos"):
        systems[f"DBOS {version_of('dbos')}"] = dbos_s
    with tempfile.TemporaryDirectory(prefix="tiny-") as folder:
        rows = [
            Row("CPU per tiny task", name, f"{TASKS:,} tasks", 1e3 * measure(Path(folder)), "ms")
            for name, measure in systems.items()
        ]
    return Results(tuple(rows))
