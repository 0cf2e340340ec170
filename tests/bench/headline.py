"""
The table of docs/development/benchmarks.md: each figure beside its baseline, from one run.

    python -m tests.bench.headline [--quick] [SECTION …]

It takes about three minutes. `--quick` uses tiny inputs, and only shows that everything still runs.
Baselines that are not installed (`redis-server`, and pycrdt and loro of the `bench` extra) are
left out.
"""

from __future__ import annotations

import argparse
import gc
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

import trio

from cli.daemon.main import COLLECT_AFTER
from mesh.core.inputs import EVENTUAL
from mesh.node.node import open_node
from tests.bench import apply, claims, crdt_libraries, visible, writes
from tests.bench.commands import MESH, run_python
from tests.bench.corpus import KEYS, UPDATES
from tests.bench.measure import best, machine, rss_bytes, timed, version_of
from tests.bench.members import LOOPBACK, founded
from tests.bench.task_table import TaskTable
from tests.cli.machine import LOOPBACK_ONLY

#: Scales a size down for `--quick`.
Size = Callable[[int], int]


class Line(NamedTuple):
    """A figure of the mesh, and the same for each baseline."""

    what: str
    unit: str
    value: float
    baselines: dict[str, float]


def _claims(folder: Path, size: Size) -> Iterator[Line]:
    stores = {"mesh": claims.mesh, "SQLite": claims.sqlite}
    if shutil.which("redis-server"):
        stores["Redis"] = claims.redis
    latency_ms, rate, seconds = {}, {}, size(50) / 10

    def latencies(connect: claims.Connect, think_s: float) -> list[float]:
        return [each for agent in claims.race(connect, 100, think_s, seconds) for each in agent]

    for name, store in stores.items():
        (folder / name).mkdir()
        with store(folder / name, max(size(claims.TASKS), 3_000)) as connect:
            if name == "mesh":
                first_ms = 1e3 * median(latencies(connect, claims.THINK_S))
                yield Line("Claim just after a start, during the first index", "ms", first_ms, {})
                claims.wait_for_first_index(folder / name)
            paced, unpaced = latencies(connect, claims.THINK_S), latencies(connect, 0.0)
        latency_ms[name], rate[name] = 1e3 * median(paced), len(unpaced) / seconds
    yield Line("Claim, 100 agents once a second each", "ms", latency_ms.pop("mesh"), latency_ms)
    yield Line("Claims, 100 agents without pauses", "/s", rate.pop("mesh"), rate)


def _updates(_: Path, size: Size) -> Iterator[Line]:
    gc.set_threshold(*COLLECT_AFTER)
    count, libraries = size(UPDATES), {}
    for name, prepare in crdt_libraries.LIBRARIES.items():
        if find_spec(name):
            taken = best(lambda prepare=prepare: timed(prepare(count)[0]), runs=3)
            libraries[f"{name} {version_of(name)}"] = count / taken.wall_s
    for group, updates in ((100, count), (1, count // 5)):
        taken = best(partial(apply.apply_once, *apply.entries_of(group, updates, KEYS)), runs=3)
        what = f"Remote updates applied, {group} per signature"
        yield Line(what, "/s", updates / taken.wall_s, libraries)


def _writes(folder: Path, size: Size) -> Iterator[Line]:
    count = size(writes.SEQUENTIAL)

    async def write() -> list[float]:
        async with open_node(founded(folder / "home"), listen=LOOPBACK, mdns=False) as node:
            return await writes.latencies(node, await writes.new_tasks(node, 100), EVENTUAL, count)

    with closing(TaskTable(folder / "tasks.db")) as table:
        table.create("task")
        task, plain = table.claim(0), []
        for number in range(count):
            began_s = time.perf_counter()
            table.progress(task, number)
            plain.append(time.perf_counter() - began_s)
    durable_ms = 1e3 * median(trio.run(write))
    yield Line("Write until durable", "ms", durable_ms, {"SQLite": 1e3 * median(plain)})
    visible_ms = median(trio.run(visible.latencies_ms, folder))
    yield Line("Write until visible on another node", "ms", visible_ms, {})


def _commands(folder: Path, size: Size) -> Iterator[Line]:
    home = folder / "home"

    def least_ms(*arguments: str) -> float:
        return 1e3 * min(run_python(home, arguments) for _ in range(size(20)))

    python = {"`python -c pass`": least_ms("-c", "pass")}
    run_python(home, (*MESH, "init", "--name", "bench"))
    run_python(home, (*MESH, "create", "first"))
    yield Line("`mesh list` without a node", "ms", least_ms(*MESH, "list"), python)
    run_python(home, (*MESH, "up", *LOOPBACK_ONLY))
    try:
        yield Line("`mesh list` with a running node", "ms", least_ms(*MESH, "list"), python)
        memory = rss_bytes(int((home / "node.lock").read_text()))
        yield Line("Memory of an idle node", "MiB", memory / 2**20, {})
    finally:
        run_python(home, (*MESH, "down"))


SECTIONS: Final = {
    "claims": _claims,
    "updates": _updates,
    "writes": _writes,
    "commands": _commands,
}


def _rows(line: Line) -> Iterator[str]:
    def figure(value: float) -> str:
        number = f"{value:,.0f}" if value >= 10 else f"{value:.2g}"
        return f"{number}{'' if line.unit.startswith('/') else ' '}{line.unit}"

    first = f"{line.what} | {figure(line.value)}"
    for name, value in line.baselines.items():
        ratio = line.value / value
        yield f"| {first} | {name} | {figure(value)} | {ratio:.{0 if ratio >= 10 else 2}f} |"
        first = " | "
    if not line.baselines:
        yield f"| {first} | | | |"


def main() -> None:
    parser = argparse.ArgumentParser("python -m tests.bench.headline", description=__doc__)
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("sections", nargs="*", metavar="SECTION", help=", ".join(SECTIONS))
    options = parser.parse_args()
    if unknown := set(options.sections) - SECTIONS.keys():
        parser.error(f"unknown section {min(unknown)}; choose from {', '.join(SECTIONS)}")

    def size(full: int) -> int:
        return max(1, full // 20) if options.quick else full

    print(f"{machine()}. Load average before the run: {os.getloadavg()[0]:.1f}.\n")
    print("| | Mesh | Baseline | | Ratio |\n| --- | ---: | --- | ---: | ---: |")
    for name in options.sections or SECTIONS:
        print(f"measuring {name}", file=sys.stderr)
        with tempfile.TemporaryDirectory(prefix="bench-") as folder:
            for line in SECTIONS[name](Path(folder), size):
                print(*_rows(line), sep="\n", flush=True)


if __name__ == "__main__":
    main()
