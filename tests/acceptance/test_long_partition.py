"""Convergence of two real nodes after thousands of writes on each side of a partition."""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import KeysView
from contextlib import closing
from pathlib import Path

import pytest

from mesh.storage import Home
from mesh.storage.log import Log
from tests.acceptance.conftest import Networks
from tests.acceptance.machine import describe, seconds_until, wait_equal
from tests.acceptance.netns import INTERFACE, Host
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.netns]

WRITES = 10_000
CUTS = 10
#: The limit for traffic relative to the missing entries, including TCP, IP and Ethernet headers,
#: encryption, heartbeats and comparisons.
BYTES_FACTOR = 1.2
#: Each cut may lose one window in flight per direction.
WINDOW_BYTES = 256 * 1024
#: The limit for a node's memory growth: the new entries and the state built from them.
MEMORY_FACTOR = 2.0
CONVERGE_S_MAX = 120.0


def _write(host: Host, node: str) -> None:
    call = host.caller()
    for number in range(WRITES):
        call("update", node=node, set=[["external_ref", f"{host.name} {number}"]])
    call.close()


def _write_while_partitioned(hosts: list[Host], node: str) -> None:
    threads = [threading.Thread(target=_write, args=(host, node)) for host in hosts]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


def _entry_sizes(host: Host) -> dict[bytes, int]:
    """Return the uncompressed size of each entry on disk by id, read while the node runs."""
    path = Home(host.path).database_path
    with closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as connection:
        log = Log(path, lambda query, *values: connection.execute(query, values).fetchall())
        entries = [stored.entry for stored in log.entries(0)]
    return {
        entry.id: len(entry.header_bytes) + len(entry.signature) + len(entry.body)
        for entry in entries
    }


def _link_bytes(host: Host) -> int:
    """Return the bytes sent and received on the host's interface so far."""
    lines = Path(f"/proc/{host.process}/net/dev").read_text().splitlines()
    fields = next(line for line in lines if INTERFACE in line).split(":")[1].split()
    return int(fields[0]) + int(fields[8])


def _memory_bytes(host: Host) -> int:
    """Return the peak memory of the node's process."""
    lines = Path(f"/proc/{host.process}/status").read_text().splitlines()
    return next(int(line.split()[1]) * 1024 for line in lines if line.startswith("VmHWM"))


def _entries(host: Host) -> int:
    return int(host.status()["entries"])


def _stores(host: Host, entries: KeysView[bytes]) -> bool:
    return _entries(host) >= len(entries) and not entries - _entry_sizes(host).keys()


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("cuts", [0, CUTS])
def test_nodes_converge_after_a_long_partition(network: Networks, cuts: int) -> None:
    hosts = a, b = network("ab")
    a.mesh("init", "--name", "a")
    a.up()
    b.mesh("join", a.mesh("invite")["ticket"], "--name", "b")
    node = a.call("create", title="both write here")["id"]
    wait_equal(hosts, within_s=20)
    a.unplug()
    _write_while_partitioned(hosts, node)
    memory = {host: _memory_bytes(host) for host in hosts}
    # Not a fixed number: each node also logs an alert if the other is absent for a minute.
    at_a, at_b = map(_entry_sizes, hosts)
    assert len(at_a.keys() - at_b) >= WRITES and len(at_b.keys() - at_a) >= WRITES
    sizes = at_a | at_b
    missing = sum(sizes[entry] for entry in at_a.keys() ^ at_b)
    link_bytes, stored = _link_bytes(a), _entries(a)
    a.plug_in()
    for cut in range(1, cuts + 1):
        step = len(at_a) + cut * WRITES // (cuts + 1)
        wait_until(lambda: _entries(a) >= step, "the sync progresses", pause_s=0.0)  # noqa: B023
        a.unplug()
        assert _entries(a) >= stored, "no progress is lost"
        stored = _entries(a)
        a.plug_in()
    # The states can be equal before the logs are: an overwritten value changes no state hash.
    took_s = seconds_until(
        lambda: all(_stores(host, sizes.keys()) for host in hosts),
        "both nodes store every entry",
        within_s=CONVERGE_S_MAX,
        details=lambda: describe(hosts),
    )
    took_s += wait_equal(hosts, within_s=CONVERGE_S_MAX - took_s)
    used = _link_bytes(a) - link_bytes
    print(
        f"{WRITES} writes each, {cuts} cuts: {used:,} bytes on the link for {missing:,} that "
        f"were missing (×{used / missing:.3f}); equal {took_s:.2f} s after the last cut; memory "
        + ", ".join(f"{memory[h] >> 20} → {_memory_bytes(h) >> 20} MiB" for h in hosts)
    )
    assert used <= BYTES_FACTOR * missing + 2 * cuts * WINDOW_BYTES
    for host in hosts:
        assert _memory_bytes(host) <= MEMORY_FACTOR * memory[host]
