"""
`python -m tests.bench.watched_batch [INPUTS …]`: what a large `map` costs while a person watches.

One program carries the node, submits the inputs and serves them; each task reports a cost. The
overview is open in Chromium all the time, and `mesh report` and `mesh show` run once a minute.
Afterwards, the figure for a command is the least CPU time that the node needs for it in five calls.
Expected: O(1) for a task, and nearly so for a command.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

import mesh
from tests.bench.capacity.nodes import wait_until
from tests.bench.measure import Row, cpu_s, rss_bytes, table
from tests.browser import Page, chromium

INPUTS: Final = (10_000, 100_000)
_LOOK_S: Final = 60
_COMMANDS: Final = (("report",), ("show", "/Reviews"))
_PROGRAM: Final = """
import asyncio, pathlib, sys, mesh

async def count_words(task):
    await task.spend(cost=0.001, model="model", last=True)
    return len(task.input.split())

async def main(inputs):
    async with mesh.init(home="hub", listen=[], mdns=False) as m:
        swarm = await m.create("Reviews", kind="swarm")
        pathlib.Path("ready").touch()
        await asyncio.to_thread(input)
        serving = asyncio.create_task(m.serve(count_words, under=swarm, jobs=64))
        reviews = [f"Fast delivery {number}" for number in range(inputs)]
        results = [done.result async for done in m.map(reviews, under=swarm, key="reviews")]
        assert results == [3] * inputs
        serving.cancel()
        pathlib.Path("done").touch()
        await asyncio.to_thread(sys.stdin.read)

asyncio.run(main(int(sys.argv[1])))
"""


def command(home: Path, *words: str) -> str:
    program = Path(sys.executable).with_name("mesh")
    return subprocess.check_output([program, "--home", home, *words], text=True)


def node_cpu_s(pid: int, home: Path, words: tuple[str, ...]) -> float:
    before_s = cpu_s(pid)
    command(home, *words)
    return cpu_s(pid) - before_s


def disk_bytes(home: Path) -> int:
    return sum(path.stat().st_size for path in home.rglob("*") if path.is_file())


def watch(hub: subprocess.Popen[bytes], folder: Path, inputs: int) -> None:
    """Start the batch, and look at it until it has ended."""
    home = folder / "hub"
    with mesh.connect(home=home) as m:
        url = m.ask("ui")["url"]
    with chromium() as browser:
        page = Page(browser, url)
        assert hub.stdin is not None
        hub.stdin.write(b"\n")
        hub.stdin.flush()
        look_s = time.monotonic()
        while not (folder / "done").exists():
            assert hub.poll() is None
            if time.monotonic() >= look_s + _LOOK_S:
                look_s = time.monotonic()
                report, _ = (command(home, *words) for words in _COMMANDS)
                took_s = time.monotonic() - look_s
                line = next((it for it in report.splitlines() if it.startswith("batch")), "")
                print(f"{line} ({took_s:.1f} s); page: {page.texts('.batch b')[:1]}", flush=True)
            time.sleep(1)
        page.one(".batch", f"{inputs:,} of {inputs:,} done")
    assert f"{inputs:,} of {inputs:,} done" in command(home, "report")


def measure(folder: Path, inputs: int) -> list[Row]:
    home, program = folder / "hub", [sys.executable, "-c", _PROGRAM, str(inputs)]
    with subprocess.Popen(program, cwd=folder, stdin=subprocess.PIPE) as hub:
        try:
            wait_until((folder / "ready").exists, "the node")
            before = cpu_s(hub.pid), rss_bytes(hub.pid), disk_bytes(home)
            watch(hub, folder, inputs)
            after = cpu_s(hub.pid), rss_bytes(hub.pid), disk_bytes(home)
            cpu, memory, disk = ((b - a) / inputs for a, b in zip(before, after, strict=True))
            figures = [
                ("CPU per task", 1e3 * cpu, "ms"),
                ("memory per task", memory / 1e3, "kB"),
                ("disk per task", disk / 1e3, "kB"),
                ("memory at the end", after[1] / 2**20, "MiB"),
            ]
            for words in _COMMANDS:
                least_s = min(node_cpu_s(hub.pid, home, words) for _ in range(5))
                figures.append((f"node's CPU for mesh {words[0]}", 1e3 * least_s, "ms"))
        except BaseException:
            hub.kill()
            raise
    return [Row(what, "mesh", f"{inputs:,} tasks", figure, unit) for what, figure, unit in figures]


def main(sizes: list[int]) -> None:
    for inputs in sizes:
        with tempfile.TemporaryDirectory(prefix="watched-") as folder:
            print(table(measure(Path(folder), inputs)), flush=True)


if __name__ == "__main__":
    main([*map(int, sys.argv[1:])] or [*INPUTS])
