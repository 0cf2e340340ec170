"""
The CPU time of a task that `mesh work --jobs 4` runs, beside huey and plain SQLite.

The command prints a result of 200 bytes and a log of 2 kB. The figures are the CPU clocks of two
linked nodes and of the worker, from the task's creation to the copy of its log, without the command
and git. huey runs the same command on four threads and stores its output in SQLite, with a sync for
each commit; its figure includes the producer. Plain SQLite only runs create, claim, progress and
done as four transactions. Expected: O(1).
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

from tests.bench.capacity.nodes import MODES, Project, linked, settle, wait_until
from tests.bench.capacity.workload import RESULT_BYTES, TITLE_BYTES, text
from tests.bench.measure import Results, Row, cpu_s, timed, version_of
from tests.bench.task_table import TaskTable

TASKS: Final = {"plain": 600, "land": 60}
_JOBS: Final = 4


def mesh_s(folder: Path, mode: str, tasks: int) -> list[float]:
    """Return the CPU seconds per task of the worker's node, the other node and the worker."""
    with linked(folder, 2) as nodes:
        project, readings = Project(nodes[0], folder / "project", mode), []
        with project.worker(_JOBS) as worker:
            # The first tasks register the agents and import the handlers.
            for count in (2 * _JOBS, tasks):
                for _ in range(count):
                    project.add(0)
                project.wait_until_done()
                settle(nodes)
                readings.append([cpu_s(process.pid) for process in (*nodes, worker)])
    return [(after - before) / tasks for before, after in zip(*readings, strict=True)]


def sqlite_s(folder: Path, tasks: int) -> float:
    texts = [(text(TITLE_BYTES), text(RESULT_BYTES)) for _ in range(tasks)]

    def work() -> None:
        for title, result in texts:
            table.create(title)
            task = table.claim(0)
            table.progress(task, 50)
            table.done(task, result)

    with closing(TaskTable(folder / "tasks.db")) as table:
        return timed(work).cpu_s / tasks


def _huey(path: str) -> tuple[Any, Any]:
    from huey import SqliteHuey

    queue = SqliteHuey(filename=path, fsync=True)

    @queue.task(name="run")
    def run(title: str) -> tuple[bytes, bytes]:
        variables = os.environ | {"MESH_TASK_TITLE": title}
        command = ["sh", "-c", MODES["plain"][1]]
        done = subprocess.run(command, env=variables, capture_output=True, check=True)
        return done.stdout, done.stderr

    return queue, run


def consume(path: str) -> None:
    _huey(path)[0].create_consumer(workers=_JOBS, periodic=False, max_delay=0.1).run()


def huey_s(folder: Path, tasks: int) -> float:
    queue, run = _huey(path := str(folder / "huey.db"))
    code = f"from {__name__} import consume; consume({path!r})"
    with subprocess.Popen([sys.executable, "-c", code]) as consumer:
        try:
            run("0").get(blocking=True, timeout=60)
            before_s = cpu_s(consumer.pid) + time.process_time()
            for _ in range(tasks):
                run(f"0 {text(TITLE_BYTES)}")
            wait_until(lambda: queue.result_count() == tasks, "huey's results")
            return (cpu_s(consumer.pid) + time.process_time() - before_s) / tasks
        finally:
            consumer.kill()


def baselines_s(folder: Path, tasks: int) -> dict[str, float]:
    """Return the CPU seconds per task of plain SQLite, and of huey if it is installed."""
    found = {"SQLite": sqlite_s(folder, tasks)}
    if find_spec("huey"):
        found[f"huey {version_of('huey')}"] = huey_s(folder, tasks)
    return found


def run_benchmark() -> Results:
    rows = []
    for mode, tasks in TASKS.items():
        with tempfile.TemporaryDirectory(prefix="bench-") as folder:
            names = ("its own node", "the other node", "the worker")
            figures = dict(zip(names, mesh_s(Path(folder), mode, tasks), strict=True))
            figures |= baselines_s(Path(folder), TASKS["plain"])
        size = f"{tasks} tasks, {mode}"
        rows += [Row("CPU per task", name, size, 1e3 * s, "ms") for name, s in figures.items()]
    return Results(tuple(rows))
