"""
Memory, disk and start-up time of a node with many finished tasks, and the time to use one of them.

The homes are those of `tests.bench.capacity.homes`, so each task has the records that `mesh work`
leaves. Memory is the node's resident set once it is idle after a start. The figures per task are
the difference between two homes, both large enough to fill the node's caches.

    python -m tests.bench.finished_tasks [FOLDER [VERSION [TASKS TASKS [MODE…]]]]

Building each home takes up to 20 minutes. They are kept in FOLDER, if one is named, and reused.
"""

from __future__ import annotations

import shutil
import sqlite3
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from tests.bench.capacity.history import AgedHome
from tests.bench.capacity.homes import aged_home
from tests.bench.capacity.nodes import CURRENT, MODES, Node
from tests.bench.measure import Results, Row, cpu_s, rss_bytes, table

SIZES: Final = (20_000, 100_000)
_MEMORY, _DISK = ("memory after a start", "MiB"), ("databases", "MiB")


def _used_bytes(path: Path) -> int:
    query = "SELECT (page_count - freelist_count) * page_size FROM "
    with closing(sqlite3.connect(path)) as database:
        tables = "pragma_page_count, pragma_freelist_count, pragma_page_size"
        return database.execute(query + tables).fetchone()[0]


def measure(aged: AgedHome, folder: Path) -> dict[tuple[str, str], float]:
    """Return the figures for a copy of one home, by name and unit."""
    node = Node(shutil.copytree(aged.path, folder / f"{aged.mode}-{aged.tasks}"), aged.version)
    figures = {_DISK: sum(map(_used_bytes, node.home.glob("*.db"))) / 2**20}

    def timed(command: str, *words: str) -> Any:
        began_s = time.perf_counter()
        data = node.run(command, *words)
        figures[f"`mesh {command}`", "s"] = time.perf_counter() - began_s
        return data

    began_s = time.perf_counter()
    with node.running():
        node.ask("status")
        figures["start", "s"] = time.perf_counter() - began_s
        figures["node CPU until it answers", "s"] = cpu_s(node.pid)
        node.wait_until_idle()
        figures["node CPU until idle", "s"] = cpu_s(node.pid)
        figures[_MEMORY] = rss_bytes(node.pid) / 2**20
        (task,) = node.ask("list", status=["completed"], limit=1)
        assert timed("show", task["id"])["status"] == "completed"
        # Titles repeat with each round of the replay, so one task in 48 matches.
        assert timed("search", task["title"])
        assert timed("report")["percent"] == 100
        timed("reopen", task["id"])
    shutil.rmtree(node.home)
    return figures


def _rows(few: AgedHome, many: AgedHome, folder: Path) -> Iterator[Row]:
    small, large = measure(few, folder), measure(many, folder)
    for home, figures in ((few, small), (many, large)):
        for (name, unit), value in figures.items():
            yield Row(name, home.version, f"{home.tasks:,} tasks, {home.mode}", value, unit)
    for key, target in ((_MEMORY, "≤ 400 B"), (_DISK, "")):
        per_task = (large[key] - small[key]) * 2**20 / (many.tasks - few.tasks)
        yield Row(f"{key[0]}, per task", many.version, many.mode, per_task, "B", target)


def run_benchmark(kept: str = "", version: str = CURRENT, *more: str) -> Results:
    rows: list[Row] = []
    sizes, modes = more[:2] or SIZES, more[2:] or [it for it in MODES if MODES[it].script]
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        for mode in modes:
            homes = (aged_home(Path(kept or folder), version, mode, int(n)) for n in sizes)
            rows += _rows(*homes, Path(folder))
    return Results(tuple(rows))


if __name__ == "__main__":
    print(table(run_benchmark(*sys.argv[1:]).rows))
