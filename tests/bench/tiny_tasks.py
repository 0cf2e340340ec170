"""
What a task of a batch, a single task, a step and a start cost, beside the last release and others.

Each system submits tasks that double a number, runs 20 at a time in threads, and collects the
results. All stay up, and take turns in short rounds, so a busy machine slows them alike. A figure
is the median round, and a ratio the median of the rounds' ratios. CPU time is that of all of a
system's processes. Wall time means something only on a quiet machine. Expected: O(1).

The mesh runs on one node, and its batch includes indexing. Celery uses Redis with a sync for each
write, prefetches without limit, and acknowledges a task after its run. DBOS uses its default, a
SQLite file. A system that is not installed is left out.

A start is the CPU time of a new process that opens a new store and writes once.
"""

from __future__ import annotations

import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, suppress
from importlib.util import find_spec
from pathlib import Path
from typing import Final, NamedTuple

from tests.bench.capacity.nodes import CURRENT, environment
from tests.bench.measure import Results, Row, cpu_s, version_of
from tests.released.release import LATEST

ROUNDS: Final = 7
#: The tasks or steps of one round.
COUNTS: Final = {"batch": 300, "single": 20, "step": 100}
#: The node's background services have read the last changes after this time.
_TAIL_S: Final = 1.1
_STARTS: Final = {
    "mesh": """
import mesh
with mesh.init(home="home", listen=[("127.0.0.1", 0)], mdns=False) as m:
    m.create("first")
""",
    "dbos": """
from dbos import DBOS
DBOS(config={"name": "bench", "system_database_url": "sqlite:///dbos.db"})
DBOS.launch()
DBOS.destroy()
""",
}


class Entrant(NamedTuple):
    """A system of `tiny_systems.py`, and the version of the mesh that its process imports."""

    system: str
    version: str = CURRENT


MESHES: Final = {"mesh": Entrant("mesh"), f"mesh {LATEST}": Entrant("mesh", LATEST)}


def _installed() -> Iterator[tuple[str, Entrant]]:
    if find_spec("celery") and shutil.which("redis-server"):
        yield f"Celery {version_of('celery')}", Entrant("celery")
    if find_spec("dbos"):
        yield f"DBOS {version_of('dbos')}", Entrant("dbos")


def _cpu_of_tree_s(pid: int) -> float:
    children: list[str] = []
    for listing in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(OSError):  # The thread has ended.
            children += listing.read_text().split()
    return cpu_s(pid) + sum(_cpu_of_tree_s(int(child)) for child in children)


def _work(process: subprocess.Popen[str], work: str, count: int) -> dict[str, float]:
    assert process.stdin is not None and process.stdout is not None
    before_s = _cpu_of_tree_s(process.pid)
    print(work, count, file=process.stdin, flush=True)
    if not (answer := process.stdout.readline()):
        raise RuntimeError(f"{process.args!r} has ended")
    if answer.isspace():
        return {}
    time.sleep(_TAIL_S)
    figures = {f"{work}, CPU time": (_cpu_of_tree_s(process.pid) - before_s) / count}
    return figures | ({"single, wall time": float(answer)} if work == "single" else {})


def _start(entrant: Entrant, folder: str) -> dict[str, float]:
    def used_s() -> float:
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

    if entrant.system not in _STARTS:
        return {}
    before_s = used_s()
    subprocess.run(
        [sys.executable, "-c", _STARTS[entrant.system]],
        cwd=tempfile.mkdtemp(dir=folder),
        env=environment(entrant.version),
        check=True,
        capture_output=True,
    )
    return {"start, CPU time": used_s() - before_s}


def compare(
    entrants: Mapping[str, Entrant], rounds: int = ROUNDS, counts: Mapping[str, int] = COUNTS
) -> dict[tuple[str, str], list[float]]:
    """Return the seconds of each round, by figure and entrant. A first round only warms up."""
    seconds = defaultdict[tuple[str, str], list[float]](list)
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="tiny-"))
        processes = {}
        for name, entrant in entrants.items():
            process = subprocess.Popen(
                [sys.executable, "-m", "tests.bench.tiny_systems", entrant.system],
                cwd=tempfile.mkdtemp(dir=folder),
                env=environment(entrant.version),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
            processes[name] = stack.enter_context(process)
        for number in range(rounds + 1):
            for name in sorted(entrants, reverse=bool(number % 2)):
                figures = _start(entrants[name], folder)
                for work, count in counts.items():
                    figures |= _work(processes[name], work, count)
                for what, taken_s in figures.items():
                    seconds[what, name].append(taken_s)
    return {key: taken_s[1:] for key, taken_s in seconds.items()}


def run_benchmark() -> Results:
    return results_of(compare(MESHES | dict(_installed())))


def results_of(seconds: Mapping[tuple[str, str], list[float]]) -> Results:
    """Return the median of each figure, and how the entrant "mesh" compares with it."""
    rows = []
    for (what, name), taken_s in sorted(seconds.items()):
        pairs = zip(seconds[what, "mesh"], taken_s, strict=True)
        ratio = statistics.median(own_s / other_s for own_s, other_s in pairs)
        beside = "" if name == "mesh" else f"the mesh takes {ratio:.2f} times that"
        median_ms = 1e3 * statistics.median(taken_s)
        rows.append(Row(what, name, f"{len(taken_s)} rounds", median_ms, "ms", beside))
    return Results(tuple(rows))
