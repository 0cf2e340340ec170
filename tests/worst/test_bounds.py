"""Resource limits: a stalled peer, a flood of out-of-order entries, and a long home path."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tracemalloc
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from capability.entry import LANE_DATA
from capability.ids import root_worknode
from capability.keys import SeedSigner
from mesh.core.limits import DEFERRED_BYTES_MAX, DEFERRED_ENTRIES_MAX, OUTBOX_BYTES_MAX
from mesh.core.writes import SetRegister
from mesh.node.node import Node
from mesh.storage import Home
from mesh.transport.tcp import text_of
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.crash.homes import converge
from tests.mesh.replica.raw_writer import RawWriter, put
from tests.mesh.replica.world import admit, new_mesh, node_of, seed
from tests.waiting import until
from tests.worst.homes import pair, tokens, up, write

pytestmark = pytest.mark.full


FLOOD = 100_000
ROOT = Path(__file__).resolve().parents[2]


@pytest.mark.slow
def test_hundred_thousand_deferred_entries_stay_within_the_buffer_limit() -> None:
    _flood(FLOOD)


@pytest.mark.full
def test_deferred_entries_overflow_the_buffer() -> None:
    _flood(DEFERRED_ENTRIES_MAX + 2_000)


def _flood(count: int) -> None:
    mesh, bob = new_mesh(), SeedSigner(seed("bob"))
    grant = admit(mesh, bob.public)
    node = node_of(mesh, mesh.root, [grant])
    writer = RawWriter(bob, mesh, grant.id)
    root = node.replica.store.root
    log = [writer.data(put(root, "f", number)).encode() for number in range(count)]
    buffer = node.replica.admission.deferred
    tracemalloc.start()
    for first in range(1, count, 256):
        node.receive(log[first : first + 256])
        assert len(buffer) <= DEFERRED_ENTRIES_MAX and buffer.size <= DEFERRED_BYTES_MAX
    used, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    # Each entry costs two small objects and three table slots; an evicted one leaves nothing.
    assert used < DEFERRED_ENTRIES_MAX * 6_000
    assert buffer.evicted == count - 1 - DEFERRED_ENTRIES_MAX
    assert node.replica.port.row(bob.public, LANE_DATA).seq == 0
    # Anti-entropy requests from the head on, and skips entries that are still buffered.
    requested = 0
    while (seq := node.replica.port.row(bob.public, LANE_DATA).seq) < count:
        node.receive(log[seq : seq + 256])
        requested += 256
        assert requested <= count + 256
    assert len(buffer) == 0 and buffer.size == 0
    assert node.replica.forked() == []


@asynccontextmanager
async def frozen(home: Path, node: Node) -> AsyncIterator[None]:
    """Run a connected member in its own process, let it write, and then suspend it."""
    (address,) = node.listen_addresses
    before = node.replica.counts()["worknodes"]
    child = await trio.lowlevel.open_process(
        [sys.executable, "-m", "tests.crash.storm", str(home), "1", "1", text_of(address)],
        stdout=subprocess.DEVNULL,
        cwd=ROOT,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
    )
    try:
        await until(
            lambda: node.replica.counts()["worknodes"] > before + 5, "it writes", within_s=30
        )
        child.send_signal(signal.SIGSTOP)
        yield
    finally:
        child.kill()
        with trio.CancelScope(shield=True):
            await child.wait()


@pytest.mark.full
async def test_peer_that_stops_reading_blocks_no_other(tmp_path: Path) -> None:
    """The peer is a suspended process: its kernel buffers some data, and then no more."""
    a, b, c = await pair(tmp_path, "b", "c")
    async with up(a) as alpha, up(c, alpha) as gamma:
        async with frozen(b, alpha):
            await converge(alpha, gamma)
            root, value = root_worknode(alpha.mesh_id), "x" * 60_000
            worst_s = 0.0
            # Twice one peer's outbox limit, and more than its kernel buffers.
            for number in range(2 * OUTBOX_BYTES_MAX // len(value)):
                before = trio.current_time()
                await alpha.submit([SetRegister(root, 1, f"f{number}", value)])
                worst_s = max(worst_s, trio.current_time() - before)
                assert all(
                    link.outbox_bytes <= OUTBOX_BYTES_MAX
                    for link in alpha._parts.links.open.values()
                )
            assert worst_s < 3
            await write(alpha, "past the flood")
            await converge(alpha, gamma)
            assert tokens(gamma).count("past the flood") == 1
            await until(
                lambda: _is_away(alpha, b.name), "it is not shown as connected", within_s=30
            )
        lines = Home(a).log_path.read_text()
        assert "no message for" in lines or "takes nothing" in lines, "the reason is named"
        async with up(b, alpha) as beta:
            await converge(alpha, beta, gamma)
            assert tokens(beta).count("past the flood") == 1
            assert alpha.replica.forked() == []


def _is_away(node: Node, name: str) -> bool:
    rows = node.status()["peers"]
    assert isinstance(rows, list)
    return [row["state"] for row in rows if row["name"] == name] != ["connected"]


@pytest.mark.full
@pytest.mark.parametrize("length", [90, 180])
def test_home_whose_socket_path_is_too_long(tmp_path: Path, length: int) -> None:
    """It still works, because commands reach the socket through a shorter path."""
    folder = tmp_path / ("long-" * 40)[:length]
    machine = Machine(folder)
    machine.ok("init", "--name", "acme")
    assert len(bytes(folder / "run" / "node.sock")) > 103
    try:
        machine.ok("up", *LOOPBACK_ONLY)
        assert (folder / "run" / "node.sock").is_socket()
        machine.ok("create", "by the running node")
        assert machine.ok("status")["running"]
        doctor = machine.run("doctor")
        assert "socket" in doctor.stdout and "BAD  socket" not in doctor.stdout
        assert [row["title"] for row in machine.ok("list")] == ["by the running node"]
    finally:
        machine.run("down")
    assert [row["title"] for row in machine.ok("list")] == ["by the running node"]
