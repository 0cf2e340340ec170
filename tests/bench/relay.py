"""
The memory and CPU time of `mesh relay` while it carries every link of a hundred idle members.

The members are real nodes that accept no connections, in a few processes. Expected: O(links) memory
and, because every heartbeat reaches every member, O(members²) time.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path

import trio

import mesh
from mesh.node.clock import wall_ms
from mesh.node.node import open_node
from mesh.node.setup import prepare_join
from mesh.observe.limits import raise_open_files_limit
from tests.bench.measure import Results, Row
from tests.waiting import wait_until

MEMBERS = 100
PROCESSES = 3
#: Surplus links are closed and duplicate heartbeats pruned within a few heartbeat periods.
SETTLE_S = 90.0
MEASURED_S = 60.0


def _cpu_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def _peak_mib(pid: int) -> float:
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) / 1024


def _start(stack: ExitStack, *words: object) -> subprocess.Popen[str]:
    command = [sys.executable, "-m", *map(str, words)]
    process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
    stack.callback(process.kill)
    return process


async def _members(folder: Path, tickets: list[str]) -> None:
    raise_open_files_limit()
    async with AsyncExitStack() as stack:
        for number, ticket in enumerate(tickets):
            home = folder / f"m{os.getpid()}-{number}"
            prepare_join(home, ticket, home.name, wall_ms())
            await stack.enter_async_context(open_node(home, listen=(), mdns=False))
        await trio.sleep_forever()


def run_benchmark() -> Results:
    """Measure the relay's process, after all members have joined at once through one of them."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-")))
        relay = _start(stack, "cli", "--home", folder / "relay", "relay", "--listen", "127.0.0.1:0")
        url = relay.stdout.readline().strip()
        m = stack.enter_context(mesh.init(home=folder / "a", relay=url, listen=[], mdns=False))
        tickets = m.ask("invite", uses=MEMBERS - 1)["tickets"]
        for first in range(PROCESSES):
            _start(stack, "tests.bench.relay", folder, *tickets[first::PROCESSES])
        joined_s = wait_until(
            lambda: m.ask("status")["members"] == MEMBERS, "all members", within_s=300, pause_s=2
        )
        time.sleep(SETTLE_S)
        before_s = _cpu_s(relay.pid)
        time.sleep(MEASURED_S)
        share = (_cpu_s(relay.pid) - before_s) / MEASURED_S
        sockets = len(list(Path(f"/proc/{relay.pid}/fd").iterdir()))
        size, memory = f"{MEMBERS} members, {sockets} sockets", _peak_mib(relay.pid)
    return Results(
        (
            Row("a relay of idle members", "mesh", size, 100 * share, "% of a core", "≤ 5"),
            Row("… peak memory", "mesh", size, memory, "MiB", "≤ 100"),
            Row("… until all had joined", "mesh", size, joined_s, "s"),
        )
    )


if __name__ == "__main__":
    trio.run(_members, Path(sys.argv[1]), sys.argv[2:])
