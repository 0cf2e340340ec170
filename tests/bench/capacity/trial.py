"""
One real node under load, for growing numbers of other machines.

This module runs in a process that imports the version under test. It reads a number of machines
from each line of its input, and answers with a line of JSON.
"""

from __future__ import annotations

import gc
import json
import os
import shutil
import signal
import sqlite3
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

import trio
from attrs import asdict, evolve

from mesh.node.clock import OFFSET_VARIABLE, wall_ms
from mesh.worknode.text import id_text
from tests.bench.capacity import version, workload
from tests.bench.capacity.agents import Agents
from tests.bench.capacity.peers import Peers
from tests.bench.capacity.traffic import Mesh
from tests.bench.capacity.workload import AGENTS, LAG_S_MAX, TASK_S, WARM_UP_S, Result, median, p99
from tests.bench.measure import cpu_s, rss_bytes

#: The time allowed for the node's start and the agents' first claims: a base, and per machine.
_START_S: Final = 3.0
_START_S_PER_MACHINE: Final = 0.1
_START_S_MAX: Final = 120.0


class _Reading(NamedTuple):
    time_s: float
    node_cpu_s: float
    own_cpu_s: float
    memory_bytes: int
    disk_bytes: int


def _read(home: Path, pid: int) -> _Reading:
    disk_bytes = sum(map(_used_bytes, home.glob("*.db")))
    return _Reading(time.monotonic(), cpu_s(pid), time.process_time(), rss_bytes(pid), disk_bytes)


def _used_bytes(path: Path) -> int:
    with closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as database:
        pages, free, size = (
            database.execute(f"PRAGMA {name}").fetchone()[0]
            for name in ("page_count", "freelist_count", "page_size")
        )
    return (pages - free) * size


@contextmanager
def _node(home: Path, offset_ms: int) -> Iterator[tuple[int, tuple[str, int]]]:
    """Run a node with a shifted clock. Yield its process id and address."""
    environment = {k: v for k, v in os.environ.items() if not k.startswith("MESH_")}
    environment[OFFSET_VARIABLE] = str(offset_ms)
    command = [sys.executable, "-m", "cli", "--home", str(home), "--json"]
    up = [*command, "up", "--listen", "127.0.0.1:0", "--no-mdns"]
    subprocess.run(up, env=environment, stdout=subprocess.DEVNULL, check=True, timeout=_START_S_MAX)
    pid = int((home / "node.lock").read_text())
    try:
        status = json.loads(subprocess.check_output([*command, "status"], env=environment))
        host, _, port = status["data"]["listen"][0].rpartition(":")
        yield pid, (host, int(port))
    finally:
        os.kill(pid, signal.SIGKILL)


async def _wait_until_idle(pid: int) -> None:
    """Wait for the work that follows a start, such as building indexes."""
    before_s = -1.0
    with trio.move_on_after(_START_S_MAX):
        while (now_s := cpu_s(pid)) - before_s > 0.1:
            before_s = now_s
            await trio.sleep(0.5)


def _measured(pairs: list[tuple[float, float]]) -> list[float]:
    return [value for at_s, value in pairs if at_s >= WARM_UP_S]


def measure(mesh: Mesh, machines: int, *, report_s: float, uses_sdk: bool) -> Result:
    """Run the load once, on a copy of the mesh's home."""
    mesh.grow(machines)
    home = mesh.home.with_name(f"run-{machines}")
    shutil.copytree(mesh.home, home)
    peers = Peers(mesh, machines)
    agents = Agents(home, id_text(mesh.own_project), mesh.seconds, report_s, uses_sdk)
    # A collection of the recorded traffic would pause the generator.
    gc.collect()
    gc.freeze()
    lead_s = _START_S + machines * _START_S_PER_MACHINE
    start_ms = wall_ms() + int(1000 * lead_s)
    with _node(home, mesh.start_ms - start_ms) as (pid, address):
        before, after, lags = trio.run(_load, agents, peers, pid, address, start_ms)
    shutil.rmtree(home)
    seconds, node_s, own_s, memory, disk = (b - a for a, b in zip(before, after, strict=True))
    tasks = (machines + 1) * AGENTS * seconds / TASK_S
    claims = _measured(agents.claims)
    return Result(
        machines=machines,
        lag_s=p99(_measured(lags)) if machines else None,
        delay_s=p99(_measured(agents.delays)),
        claim_s=median(claims),
        claim_p99_s=p99(claims),
        cpu=node_s / seconds,
        generator_cpu=own_s / seconds,
        memory_bytes=after.memory_bytes,
        memory_bytes_per_task=memory / tasks,
        disk_bytes_per_task=disk / tasks,
        relayed=len(peers.lags),
        entries_per_s=peers.entries / mesh.seconds,
    )


async def _load(
    agents: Agents, peers: Peers, pid: int, address: tuple[str, int], start_ms: int
) -> tuple[_Reading, _Reading, list[tuple[float, float]]]:
    async with trio.open_nursery() as nursery:
        for agent in range(AGENTS):
            await nursery.start(agents.run, agent)
        await agents.build_indexes()
        await peers.connect(address, nursery)
        await _wait_until_idle(pid)
        await trio.sleep(max(0, start_ms - wall_ms()) / 1000)
        start_s = trio.current_time()
        agents.start(start_s)
        nursery.start_soon(peers.play, start_s)
        await trio.sleep_until(start_s + WARM_UP_S)
        before = _read(agents.home, pid)
        await trio.sleep_until(start_s + agents.seconds)
        after = _read(agents.home, pid)
        # Whatever is not through after this time is over the limit.
        await trio.sleep(1.2 * LAG_S_MAX)
        lags = peers.lags + peers.outstanding()
        nursery.cancel_scope.cancel()
    return before, after, lags


def main(folder: Path, options: dict[str, Any]) -> None:
    report_s = max(workload.REPORT_S, version.BEST_EFFORT_S)
    local_s = workload.REPORT_S if options["sends_all"] or options["uses_sdk"] else report_s
    mesh = Mesh(folder / "home", seconds=WARM_UP_S + options["seconds"], report_s=report_s)
    log_bytes = mesh.log_bytes_per_report()
    for line in sys.stdin:
        result = measure(mesh, int(line), report_s=local_s, uses_sdk=options["uses_sdk"])
        print(json.dumps(asdict(evolve(result, log_bytes_per_report=log_bytes))), flush=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]), json.loads(sys.argv[2]))
