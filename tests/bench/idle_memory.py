"""
The resident memory of an idle node a second after its start: embedded, and as `mesh up`.

Expected: O(1).
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import trio

from mesh.node.node import open_node
from tests.bench.commands import REPOSITORY
from tests.bench.measure import Results, Row, rss_bytes
from tests.bench.members import LOOPBACK, founded

IDLE_S = 1.0


async def _embedded(home: Path) -> None:
    async with open_node(home, listen=LOOPBACK, mdns=False):
        await trio.sleep(IDLE_S)
        print(rss_bytes(), flush=True)


def _mesh(home: Path, *arguments: str) -> None:
    env = {**os.environ, "MESH_HOME": str(home), "PYTHONPATH": str(REPOSITORY)}
    command = [sys.executable, "-m", "cli", *arguments]
    subprocess.run(command, env=env, cwd=REPOSITORY, stdout=subprocess.DEVNULL, check=True)


def run_benchmark() -> Results:
    """Measure both kinds of node."""
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        home = founded(Path(folder) / "a")
        command = [sys.executable, "-m", "tests.bench.idle_memory", str(home)]
        embedded = int(subprocess.run(command, capture_output=True, check=True, text=True).stdout)
        _mesh(home, "up", "--listen", "127.0.0.1:0")
        try:
            time.sleep(IDLE_S)
            daemon = rss_bytes(int((home / "node.lock").read_text()))
        finally:
            _mesh(home, "down")
    what = "resident memory when idle"
    return Results(
        (
            Row(what, "embedded, no socket, no mDNS", "-", embedded / 2**20, "MiB", "≤ 30"),
            Row(what, "mesh up: socket and mDNS", "-", daemon / 2**20, "MiB", "≤ 45"),
        )
    )


if __name__ == "__main__":
    trio.run(_embedded, Path(sys.argv[1]))
