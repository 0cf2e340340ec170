"""
What `--sandbox` adds to the CPU time of an attempt.

A worker runs one task and then `TASKS` more, with and without the option. The difference between
the two runs leaves out its start. The time is that of the worker and all of its children.
"""

from __future__ import annotations

import ctypes
import json
import os
import resource
import tempfile
from pathlib import Path

from tests.bench.measure import Results, Row
from tests.mesh.worker.sandbox.site import Site, opened_site

TASKS, ROUNDS = 10, 3
_PR_SET_CHILD_SUBREAPER = 36
MODES = {"in the checkout": (), "with --worktree": ("--worktree",)}


def _cpu_s(site: Site, tasks: int, options: tuple[str, ...]) -> float:
    site.machine.ok("batch", json.dumps([{"title": f"Task {n}"} for n in range(tasks)]))
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    run = site.work(*options, "--", "sh", "-c", "echo $MESH_TASK_ID > task")
    assert f"{tasks} done" in run.stdout, run
    while os.waitpid(-1, os.WNOHANG)[0]:
        pass
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def _attempt_ms(site: Site, options: tuple[str, ...]) -> float:
    few, many = (min(_cpu_s(site, n, options) for _ in range(ROUNDS)) for n in (1, 1 + TASKS))
    return 1_000 * (many - few) / TASKS


def run_benchmark() -> Results:
    # Bubblewrap exits before its sandbox, whose time counts only if this process reaps it.
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    with tempfile.TemporaryDirectory() as folder, opened_site(Path(folder)) as site:
        site.start_node()
        rows = [
            Row("CPU per attempt", label, name, _attempt_ms(site, (*options, *more)), "ms")
            for name, options in MODES.items()
            for label, more in (("unconfined", ()), ("confined", ("--sandbox",)))
        ]
    return Results(tuple(rows))
