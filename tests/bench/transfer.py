"""
A 200 MB file is copied between two nodes on this machine, while an agent on each claims tasks.

Memory is measured in a first transfer without claims, since tasks take memory too: each node's
peak, less what it used before. Expected: constant memory, and claims at most twice as slow.
"""

from __future__ import annotations

import os
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from mesh.api.socket import client
from mesh.storage.home import Home
from tests.bench.measure import Results, Row, percentile, rss_bytes
from tests.cli.machine import LOOPBACK_ONLY, Machine

MEGABYTES = 200
IDLE_S = 3.0
PAUSE_S = 0.05
Latencies = dict[Machine, list[float]]


def _call(machine: Machine, operation: str, **args: object) -> Any:
    path = Home(machine.home).socket_path
    return client.call(path, operation, args, timeout_s=600, warn=print)


def _claim_until(is_over: Callable[[], bool], latencies: Latencies) -> None:
    while not is_over():
        time.sleep(PAUSE_S)
        for machine, times in latencies.items():
            task = _call(machine, "create", title="task", answer="short")["id"]
            time.sleep(PAUSE_S)
            began = time.perf_counter()
            _call(machine, "claim", node=task, session="agent")
            times.append(time.perf_counter() - began)
            _call(machine, "done", node=task, session="agent")


def _peak_bytes(machine: Machine) -> int:
    status = Path(f"/proc/{machine.pid}/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) * 1024


def _transfer(sender: Machine, receiver: Machine, latencies: Latencies) -> float:
    """Attach a new file, claim while the receiver copies it, and return how long that took."""
    source = sender.home.with_name("file")
    with source.open("wb") as file:
        file.writelines(os.urandom(1_000_000) for _ in range(MEGABYTES))
        os.fsync(file.fileno())
    (attached,) = _call(sender, "attach", node="/", files=[str(source)])
    blobs, name = receiver.home / "blobs", attached["sha256"]
    while not (blobs / "partial" / name).exists():
        time.sleep(PAUSE_S)
    began = time.monotonic()
    _claim_until((blobs / name).exists, latencies)
    return time.monotonic() - began


def _claim_without_transfer(latencies: Latencies) -> None:
    until = time.monotonic() + IDLE_S
    _claim_until(lambda: time.monotonic() > until, latencies)


def _measure(sender: Machine, receiver: Machine) -> Results:
    idle: Latencies = {sender: [], receiver: []}
    busy: Latencies = {sender: [], receiver: []}
    _claim_without_transfer({sender: [], receiver: []})
    before = {machine: rss_bytes(str(machine.pid)) for machine in idle}
    size = f"{MEGABYTES} MB"
    rows = [Row("transfer", "both", size, MEGABYTES / _transfer(sender, receiver, {}), "MB/s")]
    for machine in idle:
        added = (_peak_bytes(machine) - before[machine]) / 1e6
        rows.append(Row("added memory", machine.home.name, size, added, "MB", "< 30"))
    _claim_without_transfer(idle)
    _transfer(sender, receiver, busy)
    _claim_without_transfer(idle)
    for machine in idle:
        system = machine.home.name
        for name, part in (("median", 0.5), ("95th percentile", 0.95)):
            calm, loaded = (percentile(each[machine], part) * 1e3 for each in (idle, busy))
            rows.append(Row(f"claim, {name}", system, "no transfer", calm, "ms"))
            rows.append(Row(f"claim, {name}", system, size, loaded, "ms", f"≤ {2 * calm:.3g}"))
    return Results(tuple(rows))


def run_benchmark() -> Results:
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        sender, receiver = (Machine(Path(folder) / name) for name in ("sender", "receiver"))
        try:
            sender.ok("init")
            sender.ok("up", *LOOPBACK_ONLY)
            receiver.ok(
                "join", sender.ok("invite")["tickets"][0], "--name", "receiver", *LOOPBACK_ONLY
            )
            return _measure(sender, receiver)
        finally:
            sender.end()
            receiver.end()
