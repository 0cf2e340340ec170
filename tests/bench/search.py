"""
The time of a search among many tasks with a description of 2 kB, which it scans.

The words are those of no task, of one task, and of a tenth of the tasks. For the cold figure, the
index is first dropped from the system's page cache (Linux). Expected: O(tasks).
"""

from __future__ import annotations

import os
import sys
import tempfile
import time
from pathlib import Path
from random import Random
from typing import Final

import trio

import mesh
from capability.ids import CLASS_SHARED, worknode_id
from capability.ops import NS_PLAIN
from mesh.core.writes import Create, SetRegister
from mesh.node.clock import wall_ms
from mesh.node.setup import init_mesh
from mesh.storage.index_file import NAME
from tests.bench.measure import Results, Row

TASKS: Final = 100_000
_AT_ONCE: Final = 50
_WORDS: Final = {"no task": "nosuchword", "one task": "number77x", "a tenth": "digit7x"}


async def _fill(home: Path, tasks: int) -> None:
    random = Random(1)
    words = ["".join(random.choices("abcdefghiklmnoprstu", k=7)) for _ in range(5_000)]
    async with mesh.open_node(home, listen=(), mdns=False) as node:
        root = node.replica.store.root
        for first in range(0, tasks, _AT_ONCE):
            writes = []
            for number in range(first, first + _AT_ONCE):
                key = b"%d" % number
                task = worknode_id(root, CLASS_SHARED, key)
                text = " ".join([*random.choices(words, k=250), f"digit{number % 10}x"])
                writes.append(Create(root, "task", shared_key=key))
                writes.append(SetRegister(task, NS_PLAIN, "title", f"number{number}x"))
                writes.append(SetRegister(task, NS_PLAIN, "description", text))
            await node.submit(writes)
            print(f"{first + _AT_ONCE:,} tasks", end="\r", file=sys.stderr)
        await node.ask("search", text="index")


def _forget(path: Path) -> None:
    with path.open("rb") as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _search_ms(m: mesh.Blocking, text: str) -> float:
    began_s = time.perf_counter()
    m.ask("search", text=text, limit=20)
    return 1e3 * (time.perf_counter() - began_s)


def run_benchmark(tasks: int = TASKS) -> Results:
    size = f"{tasks:,} tasks"
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        home = Path(folder) / "home"
        init_mesh(home, "bench", wall_ms())
        trio.run(_fill, home, tasks)
        with mesh.init(home=home, listen=[], mdns=False) as m:
            _search_ms(m, "opening")
            rows = []
            for name, word in _WORDS.items():
                best_ms = min(_search_ms(m, word) for _ in range(3))
                rows.append(Row(f"a word of {name}", "mesh", size, best_ms, "ms"))
            _forget(home / NAME)
            rows.append(Row("from a cold disk", "mesh", size, _search_ms(m, "nosuchword"), "ms"))
    return Results(tuple(rows))
