"""
Time reads on a node that a program keeps busy with tasks, and compare them with an idle node.

The figures are milliseconds on the clock, since a call's wait is what matters here. So they need a
machine with two free cores. The last column is how many tasks a second ended during the row.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import multiprocessing
import shutil
import tempfile
import time
from itertools import count
from multiprocessing.sharedctypes import Synchronized
from pathlib import Path
from statistics import median
from typing import Final

import mesh
from tests.bench.breadth.homes import Home
from tests.bench.breadth.questions import rows
from tests.bench.breadth.service import app, built_home, orders, sell

READS: Final = """
one status {}
one show {"node": "{done}"}
one show {"node": "/Shop"}
one tenant_show {"under": "/Shop", "name": "big"}
one list {"limit": 20}
one list {"limit": 20, "sort": "-created"}
one list {"limit": 20, "stage": "failed"}
one search {"text": "Rotate"}
all causes {}
all board {}
all report {"since": "1d", "answer": "short"}
all sql {"query": "SELECT status, count(*) FROM tasks GROUP BY status"}
"""
_REPEATS: Final = 5
#: The time between two calls, in which changes gather that the next call must index.
_PAUSE_S: Final = 0.5
_JOBS: Final = 32


async def _serve(home: Path, ended: Synchronized[int]) -> None:
    async def order(first: int) -> None:
        for number in count(first, _JOBS):
            await sell.result(m, await sell.submit(m, *orders(number, 1), tenant="big"))
            ended.value += 1

    async with mesh.connect(home=home) as m:
        await asyncio.gather(app.serve(m, sell, jobs=_JOBS), *map(order, range(_JOBS)))


def _load(home: Path, ended: Synchronized[int]) -> None:
    asyncio.run(_serve(home, ended))


def _times_ms(home: Home, name: str, text: str, pause_s: float) -> list[float]:
    times_ms = []
    for _ in range(_REPEATS):
        time.sleep(pause_s)
        began_s = time.monotonic()
        home.ask(name, json.loads(home.fill(text)))
        times_ms.append(1_000 * (time.monotonic() - began_s))
    return times_ms


def _compare(home: Home) -> None:
    idle = {row: median(_times_ms(home, *row[1:], 0)) for row in rows(READS)}
    ended = multiprocessing.Value("q", 0)
    load = multiprocessing.Process(target=_load, args=(home.path, ended))
    load.start()
    try:
        while ended.value < 10 * _JOBS and load.is_alive():
            time.sleep(0.1)
        print("   idle   busy  worst  tasks/s")
        for (_, name, text), idle_ms in idle.items():
            before, began_s = ended.value, time.monotonic()
            busy = _times_ms(home, name, text, _PAUSE_S)
            rate = (ended.value - before) / (time.monotonic() - began_s)
            print(f"{idle_ms:7.0f}{median(busy):7.0f}{max(busy):7.0f}{rate:9.0f}  {name} {text}")
    finally:
        load.kill()
        load.join()


def main() -> None:
    parser = argparse.ArgumentParser("python -m tests.bench.breadth.busy", description=__doc__)
    parser.add_argument("--size", type=int, default=5_000, metavar="TASKS")
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="keep the home, or reuse it")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="bench-") as scratch:
        built, items = built_home(options.keep or Path(scratch), options.size)
        home = Home(shutil.copytree(built, Path(scratch, "home")), items)
        try:
            home.start("up")
            home.run("search", "Rotate")  # Completes the index.
            _compare(home)
        finally:
            home.stop()


if __name__ == "__main__":
    main()
