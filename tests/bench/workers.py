"""
What idle workers cost their node, and what a command's output costs its worker, beside 0.1.0.

The node's CPU time is measured while 100 jobs wait and a claimed task is edited five times a
second. Expected: O(edits), not O(edits × workers). The worker's peak memory should be O(1).
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from mesh.observe.processes import usage
from mesh.storage import Home
from tests.acceptance.machine import Caller
from tests.bench.measure import Results, Row
from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine
from tests.released.release import LATEST, ReleasedMachine, release_environment

PROCESSES, JOBS = 4, 25
EDITS, EDIT_S = 50, 0.2
OUTPUT_MB = (10, 200)


@contextmanager
def running_worker(machine: Machine, *words: str) -> Iterator[subprocess.Popen[bytes]]:
    is_released = isinstance(machine, ReleasedMachine)
    with subprocess.Popen(
        [sys.executable, "-m", "cli", "--home", str(machine.home), "work", *words],
        env=os.environ | (release_environment() if is_released else {"PYTHONPATH": str(ROOT)}),
        stdout=subprocess.PIPE,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def cpu_s(machine: Machine) -> float:
    used = usage(machine.pid or 0)
    assert used is not None
    return used.cpu_s


def _cpu_per_edit_ms(machine: Machine, task: str) -> float:
    call, before_s = Caller(Home(machine.home)), cpu_s(machine)
    for number in range(EDITS):
        call("update", node=task, set=[["title", f"edit {number}"]])
        time.sleep(EDIT_S)
    call.close()
    return 1_000 * (cpu_s(machine) - before_s) / EDITS


def _peak_mib(machine: Machine, megabytes: int) -> float:
    machine.ok("create", "noisy")
    script = f"yes 'a line of output, of about 40 characters' | head -c {megabytes}000000"
    with running_worker(machine, "--", "sh", "-c", script) as worker:
        assert worker.stdout is not None and b"done" in worker.stdout.readline()
        peak = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{worker.pid}/status").read_text())
    assert peak is not None
    return int(peak[1]) / 1024


def _measure(machine: Machine, name: str) -> Iterator[Row]:
    machine.ok("init", "--name", "bench")
    machine.ok("up", *LOOPBACK_ONLY)
    task = machine.ok("create", "held")["id"]
    machine.ok("--session", "holder", "claim", task)
    yield Row("node CPU per edit", name, "no workers", _cpu_per_edit_ms(machine, task), "ms")
    with ExitStack() as stack:
        for _ in range(PROCESSES):
            stack.enter_context(running_worker(machine, "--jobs", str(JOBS), "--", "true"))
        while sum(region["idle"] for region in machine.ok("regions")) < PROCESSES * JOBS:
            time.sleep(1)
        size = f"{PROCESSES * JOBS} idle workers"
        yield Row("node CPU per edit", name, size, _cpu_per_edit_ms(machine, task), "ms")
    for megabytes in OUTPUT_MB:
        size = f"{megabytes} MB of output"
        yield Row("peak memory of a worker", name, size, _peak_mib(machine, megabytes), "MiB")


def run_benchmark() -> Results:
    rows: list[Row] = []
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        for name, kind in (("mesh", Machine), (f"mesh {LATEST}", ReleasedMachine)):
            machine = kind(Path(folder) / kind.__name__)
            try:
                rows += _measure(machine, name)
            finally:
                machine.end()
    return Results(tuple(rows))
