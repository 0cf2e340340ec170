"""
Memory and start-up time of a node with many finished tasks, and the time to use one of them.

Each task has a title of 40 bytes and a result of 200, in three log entries. Memory is the node's
resident set once it is idle. The figure per task is the difference between the two sizes.

    python -m tests.bench.finished_tasks [FOLDER]

Building the homes takes ten minutes. They are kept in FOLDER, if one is named, and then reused.
"""

from __future__ import annotations

import os
import random
import shutil
import sys
import tempfile
import time
from pathlib import Path
from statistics import median

from capability.ids import CLASS_OWN, own_key, worknode_id
from capability.keys import SeedSigner
from mesh.core.effects import Persist
from mesh.core.inputs import Now, Submit
from mesh.core.writes import ClaimTask, Create, FinishTask, SetRegister
from mesh.features.index.service import PERIOD_S
from mesh.node.clock import wall_ms
from mesh.node.setup import init_mesh
from mesh.replica.replica import Replica
from mesh.storage import Home, SqliteStore
from tests.bench.measure import Results, Row, rss_bytes, table
from tests.bench.months import cpu_s, mesh, wait_until_idle

SIZES = (20_000, 200_000)
RUNS = 5
#: Simulated time between two tasks.
_TASK_MS = 12_000
_TASKS_PER_COMMIT = 500
_ISOLATED = ("--listen", "127.0.0.1:0", "--no-mdns")
_RANDOM = random.Random(1)
_WORDS = ["".join(_RANDOM.choices("etaoinshrdlu", k=_RANDOM.randint(2, 9))) for _ in range(2_000)]


def _prose(size: int) -> str:
    return " ".join(_RANDOM.choices(_WORDS, k=size // 3))[:size]


def build(home: Path, count: int) -> None:
    """Create a home in which 100 agents have finished *count* tasks."""
    began_ms = wall_ms() - count * _TASK_MS
    init_mesh(home, "bench", began_ms, node_name="bench")
    signer = SeedSigner(Home.open(home).seed())
    with SqliteStore(home / "mesh.db") as store:
        replica, effects = Replica.load(store, signer=signer, now=Now(0, began_ms)), []
        for number in range(1, count + 1):
            now = Now(number * _TASK_MS, began_ms + number * _TASK_MS)
            create = Create(replica.store.root, "task", nonce=os.urandom(16))
            task = worknode_id(create.parent, CLASS_OWN, own_key(signer.public, create.nonce))
            for writes in (
                (create, SetRegister(task, 0, "title", f"Task {number} {_prose(30)}")),
                (ClaimTask(task, 300_000),),
                (FinishTask(task, ok=True, account=_prose(200)),),
            ):
                effects += replica.submit(Submit(1, writes, session=f"agent-{number % 100}"), now)
                effects += replica.seal()
            if number % _TASKS_PER_COMMIT == 0 or number == count:
                effects += replica.snapshot(least=1 if number == count else 30_000)
                store.commit([r for e in effects if isinstance(e, Persist) for r in e.records])
                replica.entry_store.committed()
                replica.take_new_entries()
                effects = []
                print(f"\r  {number:,} of {count:,} tasks", end="", file=sys.stderr)


def _timed(home: Path, *words: str) -> tuple[float, object]:
    began_s = time.perf_counter()
    data = mesh(home, *words)
    return time.perf_counter() - began_s, data


def _memory(home: Path) -> float:
    # Let each periodic service run once.
    time.sleep(PERIOD_S + 1)
    wait_until_idle(home)
    return rss_bytes((home / "node.lock").read_text().strip()) / 2**20


def measure(home: Path, count: int) -> dict[tuple[str, str], float]:
    """Return the figures for one home, by name and unit."""
    starts = []
    try:
        # The first start builds the search index.
        mesh(home, "up", *_ISOLATED)
        _memory(home)
        for _ in range(RUNS):
            mesh(home, "down")
            starts.append(_timed(home, "up", *_ISOLATED)[0])
        figures = {
            ("`mesh up`", "s"): median(starts),
            ("memory after a start", "MiB"): _memory(home),
        }
        figures["node CPU until idle", "s"] = cpu_s(home)
        title = f"Task {count // 2} "
        figures["`mesh search`", "s"], matches = _timed(home, "search", title)
        task = next(match["id"] for match in matches if match["title"].startswith(title))
        figures["`mesh show`", "s"], shown = _timed(home, "show", task)
        assert shown["status"] == "completed"
        figures["`mesh report`", "s"], report = _timed(home, "report")
        assert report["percent"] == 100
        figures["`mesh stats`", "s"], _ = _timed(home, "stats")
        figures["`mesh reopen`", "s"], _ = _timed(home, "reopen", task)
        assert mesh(home, "ready", "--claim", "--session", "bench")["id"] == task
        mesh(home, "done", task, "--session", "bench")
        figures["memory after these commands", "MiB"] = _memory(home)
    finally:
        mesh(home, "down")
    return figures


def run_benchmark(kept: Path | None = None) -> Results:
    """Measure both sizes, in homes below *kept* or in temporary ones."""
    folder, figures = kept or Path(tempfile.mkdtemp(prefix="bench-")), {}
    try:
        for count in SIZES:
            if not (home := folder / str(count)).exists():
                build(home, count)
            figures[count] = measure(home, count)
    finally:
        if kept is None:
            shutil.rmtree(folder)
    rows = [
        Row(name, "mesh", f"{count:,} finished tasks", figures[count][name, unit], unit)
        for name, unit in figures[SIZES[0]]
        for count in SIZES
    ]
    small, large = (figures[count]["memory after a start", "MiB"] for count in SIZES)
    per_task = (large - small) * 2**20 / (SIZES[1] - SIZES[0])
    return Results((*rows, Row("memory per finished task", "mesh", "", per_task, "B", "≤ 300 B")))


if __name__ == "__main__":
    print(table(run_benchmark(Path(sys.argv[1]) if sys.argv[1:] else None).rows))
