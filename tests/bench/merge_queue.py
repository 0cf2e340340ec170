"""
Tasks landed per check duration, by N landers whose check sleeps for a minute.

Each lander is a `mesh land` process in a clone of its own, and all use one node and one local bare
origin. The queue is full from the start, with three tasks for each lander.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

from mesh.observe.processes import identity
from mesh.storage.home import Home
from mesh.worker.connection import Connection
from mesh.worker.shell import Shell
from tests.bench.measure import Results, Row
from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine
from tests.mesh.worker.git.projects import ENVIRONMENT, Worker, clone, landed_titles, make_origin

LANDERS: Final = (3, 8)
ROUNDS: Final = 3
CHECK_S: Final = 60


def run_benchmark() -> Results:
    os.environ.update(ENVIRONMENT)
    rows = []
    for landers in LANDERS:
        with tempfile.TemporaryDirectory(prefix="bench-") as folder:
            rate, checks = measure(Path(folder), landers)
        size, target = f"{landers} landers", f"at least {0.7 * landers:.1f}"
        rows.append(Row("tasks per check duration", "mesh", size, rate, "", target))
        rows.append(Row("checks per task", "mesh", size, checks, "", ""))
    return Results(tuple(rows))


def measure(folder: Path, landers: int, check_s: float = CHECK_S) -> tuple[float, float]:
    """Return the tasks landed per check duration, and the checks per task."""
    origin, machine, tasks = make_origin(folder), Machine(folder / "home"), landers * ROUNDS
    machine.ok("init", "--name", "bench")
    with ExitStack() as stack:
        stack.callback(machine.end)
        machine.ok("up", *LOOPBACK_ONLY)
        client = Connection(
            Home(machine.home), identity(os.getpid()), "bench", threading.Event(), len, len
        )
        shell = stack.enter_context(closing(Shell()))
        agent = Worker.of(client, clone(origin, "agent"), shell, branch="main")
        for number in range(tasks):
            agent.do(client.call("create", {"title": "Task"})["id"], f"touch task-{number}")
        clones = [clone(origin, f"lander-{number}") for number in range(landers)]
        command = [sys.executable, "-m", "cli", "--home", str(machine.home), "land", "main"]
        command += ["--watch", "--check", f"echo >> {folder}/checks; sleep {check_s}"]
        variables = {**os.environ, "PYTHONPATH": str(ROOT), "XDG_CACHE_HOME": str(folder)}
        began_s = time.monotonic()
        for own in clones:
            process = subprocess.Popen(command, cwd=own, env=variables, stdout=subprocess.DEVNULL)
            stack.callback(stack.enter_context(process).terminate)
        while len(landed_titles(origin)) < tasks:
            assert time.monotonic() < began_s + 2 * tasks * check_s + 120
            time.sleep(0.5)
        took_s = time.monotonic() - began_s
    return tasks * check_s / took_s, (folder / "checks").read_text().count("\n") / tasks
