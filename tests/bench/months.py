"""
The cost of a long log: disk per entry, start-up time, and the time until a new member can work.

The home is that of `tests.bench.aged`. Times are medians of the wall time of whole commands. A
start lasts until `mesh up` returns, and a join until `mesh ready --claim` has returned a task. The
member that is joined has written since its last snapshot.

`python -m tests.bench.months ENTRIES` measures another size.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from statistics import median
from typing import Any

from mesh.features.backup.snapshots import TAIL_ENTRIES_MAX
from tests.bench.aged import add_tail, aged
from tests.bench.measure import Curve, Results, Row, table

SIZES = (10_000, 100_000)
RUNS = 7
#: The figures, each with its label, unit and target.
FIGURES = {
    "disk": ("disk of an entry", "B", "≤ 200 B"),
    "start": ("start of a node", "s", "≤ 1 s"),
    "killed": ("start after a kill", "s", "≤ 1 s"),
    "ready": ("the first `mesh ready` after a start", "s", ""),
    "join": ("a new member has a task", "s", "≤ 3 s"),
    "loan.whole": ("… and the log", "s", ""),
    "loan.confirmed": ("… has verified the state", "s", ""),
    "loan.checked": ("… and each signature", "s", ""),
}
#: A node that uses less CPU than this per second is idle.
_IDLE_S = 0.1
_CHECK_S_MAX = 3_600
#: Nearly all that a node leaves unsaved; the joins add some.
_TAIL = TAIL_ENTRIES_MAX - 100
_ISOLATED = ("--listen", "127.0.0.1:0", "--no-mdns")


def mesh(home: Path, *words: str) -> Any:
    """Run a command and return its JSON data."""
    command = [sys.executable, "-m", "cli", "--home", str(home), "--json", *words]
    done = subprocess.run(command, check=True, capture_output=True, text=True)
    return json.loads(done.stdout)["data"]


def _elapsed_s(home: Path, *words: str) -> float:
    began_s = time.perf_counter()
    assert mesh(home, *words), words
    return time.perf_counter() - began_s


def cpu_s(home: Path) -> float:
    """Return the CPU time of the node that runs on *home*."""
    pid = (home / "node.lock").read_text().strip()
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def wait_until_idle(home: Path) -> None:
    """Wait until a node that has started has finished its background work."""
    before_s = -1.0
    while (now_s := cpu_s(home)) - before_s > _IDLE_S:
        before_s = now_s
        time.sleep(1)


def starts(home: Path) -> dict[str, float]:
    """After an orderly stop, and after a kill."""
    found: dict[str, list[float]] = {"start": [], "ready": [], "killed": []}
    for _ in range(RUNS):
        found["start"].append(_elapsed_s(home, "up", *_ISOLATED))
        found["ready"].append(_elapsed_s(home, "ready", "--limit", "1"))
        mesh(home, "down")
        add_tail(home, _TAIL)
        found["killed"].append(_elapsed_s(home, "up", *_ISOLATED))
        mesh(home, "down")
    return {name: median(taken) for name, taken in found.items()}


def joins(home: Path, other: Path) -> dict[str, float]:
    """Join repeatedly from the home *other*; the last member verifies its bootstrap data."""
    add_tail(home, _TAIL)
    mesh(home, "up", *_ISOLATED)
    taken: list[float] = []
    try:
        while True:
            wait_until_idle(home)
            (ticket,) = mesh(home, "invite")["tickets"]
            began_s = time.perf_counter()
            try:
                mesh(other, "join", ticket, "--name", "other", "--timeout", "600", *_ISOLATED)
                task = mesh(other, "ready", "--claim", "--session", "newcomer")
                taken.append(time.perf_counter() - began_s)
                mesh(other, "done", task["id"], "--session", "newcomer")
                if len(taken) == RUNS:
                    return {"join": median(taken)} | _checked(other, began_s)
            finally:
                mesh(other, "down")
                shutil.rmtree(other)
    finally:
        mesh(home, "down")


def _checked(home: Path, began_s: float) -> dict[str, float]:
    found = {}
    for event in (name for name in FIGURES if name.startswith("loan.")):
        while event not in (log := (home / "node.log").read_text()):
            is_late = time.perf_counter() - began_s > _CHECK_S_MAX
            assert not is_late and "loan.false" not in log and "loan.not" not in log, log
            time.sleep(0.2)
        found[event] = time.perf_counter() - began_s
    return found


def measured(entries: int) -> dict[str, float]:
    """Build a home, and measure starts and joins."""
    with tempfile.TemporaryDirectory(prefix="bench-") as name:
        home = aged(Path(name) / "home", entries)
        disk = {"disk": (home / "mesh.db").stat().st_size / entries}
        return disk | starts(home) | joins(home, Path(name) / "other")


def run_benchmark(sizes: tuple[int, ...] = SIZES) -> Results:
    """Return the table for the largest size, and curves over all sizes."""
    found = {count: measured(count) for count in sizes}
    rows = tuple(
        Row(what, "mesh", f"{sizes[-1]:,} entries", found[sizes[-1]][name], unit, aim)
        for name, (what, unit, aim) in FIGURES.items()
    )
    curves = tuple(
        Curve(FIGURES[name][0], tuple((n, found[n][name]) for n in sizes), "O(n)")
        for name in ("start", "join")
    )
    return Results(rows, curves)


if __name__ == "__main__":
    print(table(run_benchmark((int(sys.argv[1]),)).rows))
