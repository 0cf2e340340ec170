"""
The CPU time and wake-ups of an idle node with eleven peers.

The measured node has its own process, and the peers share another. A wake-up is a voluntary context
switch; unlike CPU time, their number does not depend on the machine's load. Expected: O(links).
"""

from __future__ import annotations

import resource
import subprocess
import sys
import tempfile
import time
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

import trio

from mesh.node.clock import wall_ms
from mesh.node.node import Node, open_node
from mesh.node.setup import prepare_join
from tests.bench.measure import Results, Row
from tests.bench.members import LOOPBACK, founded, ticket_of

PEERS = 11
#: Three heartbeat periods, after which duplicate relays have been pruned.
SETTLE_S = 50.0
MEASURED_S = 60.0


def _is_linked(node: Node) -> bool:
    peers: list[dict[str, object]] = node.status()["peers"]  # type: ignore[assignment]
    return sum(peer["state"] == "connected" and bool(peer["in_sync"]) for peer in peers) == PEERS


async def _measure(folder: Path) -> tuple[float, float]:
    """Return the node's CPU seconds and wake-ups per second."""
    async with open_node(founded(folder / "a"), listen=LOOPBACK, mdns=False) as node:
        tickets = [(await ticket_of(node)).encode() for _ in range(PEERS)]
        arguments = [sys.executable, "-m", "tests.bench.idle_cpu", str(folder), *tickets]
        process = await trio.to_thread.run_sync(partial(subprocess.Popen, arguments))
        try:
            with trio.fail_after(120):
                while not _is_linked(node):  # noqa: ASYNC110 - there is no event for it
                    await trio.sleep(1)
            await trio.sleep(SETTLE_S)
            before, cpu_s = resource.getrusage(resource.RUSAGE_SELF), time.process_time()
            await trio.sleep(MEASURED_S)
            after, taken_s = resource.getrusage(resource.RUSAGE_SELF), time.process_time() - cpu_s
        finally:
            process.kill()
            process.wait()
    return taken_s / MEASURED_S, (after.ru_nvcsw - before.ru_nvcsw) / MEASURED_S


async def _peers(folder: Path, tickets: list[str]) -> None:
    async with AsyncExitStack() as stack:
        for number, ticket in enumerate(tickets):
            home = folder / f"peer{number}"
            prepare_join(home, ticket, home.name, wall_ms())
            await stack.enter_async_context(open_node(home, listen=LOOPBACK, mdns=False))
        await trio.sleep_forever()


def run_benchmark() -> Results:
    """Measure the share of a core, and the wake-ups per second."""
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        share, wakes = trio.run(_measure, Path(folder))
    size = f"{PEERS} peers, no writes"
    return Results(
        (
            Row("an idle node", "mesh", size, 100 * share, "% of a core", "≤ 0.5"),
            Row("… wake-ups", "mesh", size, wakes, "/s"),
        )
    )


if __name__ == "__main__":
    trio.run(_peers, Path(sys.argv[1]), sys.argv[2:])
