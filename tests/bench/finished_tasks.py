"""
Memory, disk and start-up time of a node with many finished tasks, and the time to use one of them.

The homes are those of `tests.bench.capacity.homes`, so each task has the records that `mesh work`
leaves. Memory is the node's resident set once it is idle after a start. The figures per task are
the difference from a nearly empty home.

    python -m tests.bench.finished_tasks [FOLDER [TASKS [VERSION]]]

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

from tests.bench.capacity.homes import AgedHome, aged_home
from tests.bench.capacity.nodes import CURRENT, MODES, Node
from tests.bench.measure import Results, Row, cpu_s, rss_bytes, table

TASKS: Final = 100_000
#: Enough for a node to have loaded the code that handles finished tasks.
_FEW: Final = 1_000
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
        node.wait_until_idle()
        figures["node CPU until idle", "s"] = cpu_s(node.pid)
        figures[_MEMORY] = rss_bytes(node.pid) / 2**20
        task = node.ask("list", status=["completed"], limit=1)[0]["id"]
        assert timed("show", task)["status"] == "completed"
        # A result starts with its task's id, and nothing else is unique in a replay.
        assert timed("search", task)
        assert timed("report")["percent"] == 100
        timed("reopen", task)
    shutil.rmtree(node.home)
    return figures


def _rows(homes: Path, scratch: Path, tasks: int, version: str, mode: str) -> Iterator[Row]:
    few, many = (aged_home(homes, version, mode, count) for count in (_FEW, tasks))
    small, large = measure(few, scratch), measure(many, scratch)
    size = f"{many.tasks:,} finished tasks, {mode}"
    for (name, unit), value in large.items():
        yield Row(name, version, size, value, unit)
    for key, target in ((_MEMORY, "≤ 400 B"), (_DISK, "")):
        per_task = (large[key] - small[key]) * 2**20 / (many.tasks - few.tasks)
        yield Row(f"{key[0]}, per task", version, size, per_task, "B", target)


def run_benchmark(kept: str = "", tasks: int | str = TASKS, version: str = CURRENT) -> Results:
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        where = (Path(kept or folder), Path(folder))
        rows = (row for mode in MODES for row in _rows(*where, int(tasks), version, mode))
        return Results(tuple(rows))


if __name__ == "__main__":
    print(table(run_benchmark(*sys.argv[1:]).rows))
