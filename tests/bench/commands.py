"""
The time of a command from process start to exit, with and without a running node.

With a node, a command calls its socket. Without one, it imports trio and opens the replica itself.
`mesh --help` and Python's own start are the baselines. CPU time is reported too, because other load
affects it less. Expected: O(1) in the size of the mesh with a node, O(log size) without.
"""

from __future__ import annotations

import os
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from tests.bench.measure import Results, Row

RUNS = 30
REPOSITORY = Path(__file__).resolve().parents[2]
#: The arguments with which Python does what the installed script does.
MESH = ("-c", "from worknode_mesh import main; main()")


def run_python(home: Path, arguments: Sequence[str]) -> float:
    env = {**os.environ, "MESH_HOME": str(home), "PYTHONPATH": str(REPOSITORY)}
    # An installed command has cached bytecode.
    env.pop("PYTHONDONTWRITEBYTECODE", None)
    start = time.perf_counter()
    subprocess.run(
        [sys.executable, *arguments],
        env=env,
        cwd=REPOSITORY,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        check=True,
    )
    return time.perf_counter() - start


def _rows(home: Path, what: str, arguments: Sequence[str], target: str = "") -> list[Row]:
    taken, cpu_times = [], []
    for _ in range(RUNS):
        before_s = _children_cpu_s()
        taken.append(run_python(home, arguments))
        cpu_times.append(_children_cpu_s() - before_s)
    size = f"least of {RUNS}"
    return [
        Row("a command, start to end", what, size, min(taken) * 1e3, "ms", target),
        Row("… its CPU time", what, size, min(cpu_times) * 1e3, "ms"),
    ]


def _children_cpu_s() -> float:
    """Return the CPU time of all child processes that have ended."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def run_benchmark() -> Results:
    """Measure the most common commands."""
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        home = Path(folder) / "home"
        rows = _rows(home, "python -c pass", ("-c", "pass"))
        rows += _rows(home, "mesh --help", (*MESH, "--help"), "< 100 ms")
        run_python(home, (*MESH, "init", "--name", "bench"))
        run_python(home, (*MESH, "create", "first"))
        rows += _rows(home, "mesh list, no node", (*MESH, "list"))
        run_python(home, (*MESH, "up", "--listen", "127.0.0.1:0", "--no-mdns"))
        try:
            rows += _rows(home, "mesh list, with a node", (*MESH, "list"), "≤ 50")
            rows += _rows(home, "mesh status, with a node", (*MESH, "status"), "≤ 50")
            rows += _rows(home, "mesh create, with a node", (*MESH, "create", "another"), "≤ 50")
        finally:
            run_python(home, (*MESH, "down"))
    return Results(tuple(rows))
