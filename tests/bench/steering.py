"""
How soon `mesh tell --now` interrupts an agent on another node, and the cost of a running job.

The delay runs from the call until the agent's next turn has read the message. The cost is its
node's CPU time with silent agents, less that without a worker. Expected: O(1) for each job.
"""

from __future__ import annotations

import random
import statistics
import tempfile
import time
from contextlib import closing
from pathlib import Path

from mesh.storage import Home
from tests.acceptance.machine import Caller
from tests.bench.measure import Results, Row
from tests.bench.workers import cpu_s, running_worker
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.waiting import wait_until

JOBS, INTERRUPTED = 50, 20
#: A node that has just started is still building its index.
SETTLE_S, MEASURED_S = 45.0, 60.0
AGENT = 'turn=first; grep -q Redis && turn=second; touch "$0/$turn-$MESH_TASK_ID"; exec sleep 900'


def _cpu_per_minute_ms(machine: Machine) -> float:
    time.sleep(SETTLE_S)
    before_s = cpu_s(machine)
    time.sleep(MEASURED_S)
    return (cpu_s(machine) - before_s) * 60_000 / MEASURED_S


def _measure(folder: Path, near: Machine, far: Machine) -> tuple[float, float, list[float]]:
    near.ok("init", "--name", "bench")
    near.ok("up", *LOOPBACK_ONLY)
    far.ok("join", near.ok("invite")["tickets"][0], "--name", "far", *LOOPBACK_ONLY)
    pauses, delays_s = random.Random(0), []
    with closing(Caller(Home(near.home))) as call:
        tasks = [call("create", title=f"Task {number}")["id"] for number in range(JOBS)]
        for task in tasks:
            call("tell", to=task, text="Be brief")
    idle_ms = _cpu_per_minute_ms(far)
    words = (
        "--jobs",
        str(JOBS),
        "--no-sandbox",
        "--agent",
        "custom",
        "--",
        "sh",
        "-c",
        AGENT,
        str(folder),
    )
    with running_worker(far, *words):
        wait_until(lambda: len(list(folder.glob("first-*"))) == JOBS, within_s=120, pause_s=0.01)
        busy_ms = _cpu_per_minute_ms(far)
        with closing(Caller(Home(near.home))) as call:
            for task in tasks[:INTERRUPTED]:
                time.sleep(pauses.random())
                began_s = time.monotonic()
                call("tell", to=task, text="Use Redis", now=True)
                wait_until((folder / f"second-{task}").exists, within_s=120, pause_s=0.01)
                delays_s.append(time.monotonic() - began_s)
    return idle_ms, busy_ms, delays_s


def run_benchmark() -> Results:
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        near, far = Machine(Path(folder) / "near"), Machine(Path(folder) / "far")
        try:
            idle_ms, busy_ms, delays_s = _measure(Path(folder), near, far)
        finally:
            near.end()
            far.end()
    size = f"{JOBS} jobs"
    return Results(
        (
            Row("tell --now to the next turn", "mesh", size, statistics.median(delays_s), "s"),
            Row("… the slowest", "mesh", size, max(delays_s), "s", "≤ 5"),
            Row("node CPU", "mesh", "no worker", idle_ms, "ms/min"),
            Row("node CPU", "mesh", size, busy_ms, "ms/min"),
            Row("… per running job", "mesh", size, (busy_ms - idle_ms) / JOBS, "ms/min", "≤ 10"),
        )
    )
