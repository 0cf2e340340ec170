"""
What a command takes, from its start as a process to its end: bare, with a node, without one.

Bare is `mesh --help`; with a node a command asks its socket; without one it opens the replica, and
for that loads trio and the log. Python's own start is given beside it, and the processor time of
each command, on which other work has little influence. Expected: O(1) in the mesh's size with a
node, O(log) without.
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

from tests.bench.measure import Answer, Row

RUNS = 30
REPOSITORY = Path(__file__).resolve().parents[2]
#: The arguments with which Python does what the installed script does.
MESH = ("-c", "from worknode_mesh import main; main()")


def run_python(home: Path, arguments: Sequence[str]) -> float:
    env = {**os.environ, "MESH_HOME": str(home), "PYTHONPATH": str(REPOSITORY)}
    # An installed command is compiled.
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


def _rows(home: Path, what: str, arguments: Sequence[str], aim: str = "") -> list[Row]:
    taken, worked = [], []
    for _ in range(RUNS):
        before_s = _worked_s()
        taken.append(run_python(home, arguments))
        worked.append(_worked_s() - before_s)
    size = f"least of {RUNS}"
    return [
        Row("a command, start to end", what, size, min(taken) * 1e3, "ms", aim),
        Row("… its processor time", what, size, min(worked) * 1e3, "ms"),
    ]


def _worked_s() -> float:
    """What all processes have worked that this one has started and that have ended."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def answer() -> Answer:
    """Milliseconds of the commands that are used most."""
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
    return Answer(tuple(rows))
