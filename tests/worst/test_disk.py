"""Disks that are full, read-only or slow, or that lose unsynced data."""

from __future__ import annotations

import gc
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from capability.ids import root_worknode
from mesh.core.errors import StorageError
from mesh.core.inputs import LOCAL
from mesh.core.writes import Append, SetRegister
from mesh.node.node import Node
from mesh.replica.replica import Replica
from mesh.storage import Home, SqliteStore
from mesh.storage.wal import wal_of
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.crash.homes import converge
from tests.waiting import until
from tests.worst.damage import mount
from tests.worst.homes import copy_home, pair, tokens, up, write

pytestmark = pytest.mark.full


ROOT = Path(__file__).resolve().parents[2]
DISK_BYTES = 3 * 1024 * 1024


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    """Mount a disk of 3 MiB."""
    if sys.platform != "linux" or os.geteuid() != 0:
        pytest.skip("a file system of its own needs Linux and root")
    mount_point = tmp_path / "disk"
    mount_point.mkdir()
    mount("-t", "tmpfs", "-o", f"size={DISK_BYTES},mode=700", "tmpfs", str(mount_point))
    try:
        yield mount_point
    finally:
        subprocess.run(["umount", "--lazy", str(mount_point)], check=True)


@contextmanager
def filled(disk: Path, *, leave: int = 0) -> Iterator[None]:
    """Fill *disk*, leaving only *leave* bytes free."""
    ballast = disk / "ballast"
    with ballast.open("wb", buffering=0) as file:
        try:
            while True:
                file.write(b"x" * 4096)
        except OSError:
            pass
    os.truncate(ballast, max(0, ballast.stat().st_size - leave))
    try:
        yield
    finally:
        ballast.unlink()


async def _fill(node: Node) -> tuple[int, StorageError]:
    """Write until the disk is full; return the number of acknowledged writes and the error."""
    for number in range(40):
        # The WAL may have space left from before; each of these writes takes eight pages of it.
        root = root_worknode(node.mesh_id)
        try:
            await node.submit([Append(root, 0, "notes", f"big{number:02}" + "x" * 30_000)])
        except StorageError as error:
            return number, error
    raise AssertionError("the disk took more than it has")


@pytest.mark.parametrize("leave", [0, 4096, 20_000, 60_000])
async def test_full_disk_refuses_writes_loses_nothing_and_recovers(
    tmp_path: Path, disk: Path, leave: int
) -> None:
    a, b = await pair(tmp_path)
    home = disk / "b"
    copy_home(b, home)
    async with up(a) as alpha:
        async with up(home, alpha) as beta:
            root = root_worknode(beta.mesh_id)
            await beta.submit([SetRegister(root, 1, "row", "kept")], level=LOCAL)
            with filled(disk, leave=leave):
                count, error = await _fill(beta)
                assert "full" in error.message or "disk" in error.message
                assert str(home) in f"{error.message} {error.hint}" and "space" in error.hint
                await until(
                    lambda: beta.status()["writing"] != "ok", "the node says so", within_s=30
                )
                assert {f"b{n}" for n in range(3)} <= set(tokens(beta)), "reads go on"
            await until(
                lambda: beta.status()["writing"] == "ok", "it goes on by itself", within_s=30
            )
            await write(beta, "after")
            await beta.seal()
            await converge(alpha, beta)
            big = [token[:5] for token in tokens(alpha) if token.startswith("big")]
            assert big == [f"big{number:02}" for number in range(count)]
            assert tokens(alpha).count("after") == 1
            assert alpha.replica.forked() == []
        async with up(home) as beta:
            assert tokens(beta).count("after") == 1


@pytest.mark.full
def test_commands_on_a_full_disk_give_a_hint(tmp_path: Path, disk: Path) -> None:
    machine = Machine(disk / "a")
    machine.ok("init", "--name", "acme")
    machine.ok("create", "first")
    with filled(disk):
        error = machine.fails(1, "create", "second")
        assert "space" in error["hint"] and str(disk) in error["message"]
    machine.ok("create", "third")
    titles = [row["title"] for row in machine.ok("list")]
    assert sorted(titles) == ["first", "third"]


@pytest.mark.full
def test_read_only_home_is_reported(tmp_path: Path, disk: Path) -> None:
    machine = Machine(disk / "a")
    machine.ok("init", "--name", "acme")
    machine.ok("create", "first")
    mount("-o", "remount,ro", str(disk))
    for arguments in (["create", "x"], ["list"], ["up", *LOOPBACK_ONLY], ["doctor", "--repair"]):
        error = machine.fails(1, *arguments)
        assert "Read-only file system" in error["message"]
        assert f"check that you can write to {disk / 'a'}" in error["hint"]
    run = machine.run("doctor")
    assert run.returncode == 1
    assert "Read-only file system" in run.stdout
    mount("-o", "remount,rw", str(disk))
    assert [row["title"] for row in machine.ok("list")] == ["first"]


#: A commit lasts for this many iterations of the event loop, unless it blocks the loop.
SLOW_ITERATIONS = 20
BLOCKED_S = 30


@pytest.mark.full
async def test_slow_fsync_does_not_stall_heartbeats(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = await pair(tmp_path)
    commit = SqliteStore.commit
    iterations, stalls = 0, 0

    def slow(store: SqliteStore, records: object) -> None:
        nonlocal stalls
        before, until_s = iterations, time.monotonic() + BLOCKED_S
        while iterations < before + SLOW_ITERATIONS and not stalls:
            stalls += time.monotonic() > until_s
            time.sleep(0.005)
        commit(store, records)  # type: ignore[arg-type]

    async with up(a) as alpha, up(b, alpha) as beta:
        await converge(alpha, beta)
        await until(lambda: bool(alpha._parts.links.open), "linked", within_s=30)
        monkeypatch.setattr(SqliteStore, "commit", slow)
        links = set(alpha._parts.links.open), set(beta._parts.links.open)
        assert links[0] and links[1]

        async def count_iterations() -> None:
            nonlocal iterations
            while True:
                await trio.sleep(0.01)
                iterations += 1

        async with trio.open_nursery() as nursery:
            nursery.start_soon(count_iterations)
            with trio.move_on_after(6):
                number = 0
                while True:
                    await write(beta, f"slow {number}")
                    number += 1
            assert (set(alpha._parts.links.open), set(beta._parts.links.open)) == links
            rows: list[dict[str, Any]] = []
            for node in (alpha, beta):
                rows += node.status()["peers"]  # type: ignore[arg-type]
            assert all(row["state"] == "connected" for row in rows)
            monkeypatch.undo()
            await converge(alpha, beta)
            nursery.cancel_scope.cancel()
        assert iterations and not stalls, "a commit held up the event loop"
        assert alpha.replica.forked() == []


CHILD = """
import json, os, shutil, sys
from pathlib import Path
import trio
from mesh.storage.sqlite import SqliteStore
from mesh.storage.wal import wal_of
from tests.worst.homes import up, write

home, sizes = Path(sys.argv[1]), Path(sys.argv[2])
commit = SqliteStore.commit

def noted(store, records):
    commit(store, records)
    # What the disk has surely got when the commit is acknowledged.
    wal = wal_of(store.path)
    shutil.copyfile(store.path, sizes / "mesh.db.next")
    shutil.copyfile(wal, sizes / "wal.next")
    os.replace(sizes / "mesh.db.next", sizes / "mesh.db")
    os.replace(sizes / "wal.next", sizes / "mesh.db-wal")

SqliteStore.commit = noted

async def main():
    async with up(home) as node:
        number = 0
        while True:
            os.write(1, (json.dumps(["try", number]) + "\\n").encode())
            await write(node, f"t{number:04}")
            os.write(1, (json.dumps(["ack", number]) + "\\n").encode())
            number += 1

trio.run(main)
"""


@pytest.mark.full
@pytest.mark.parametrize("junk", [b"", b"\0" * 5_000, os.urandom(9_000)])
async def test_power_loss_keeps_what_was_acknowledged(tmp_path: Path, junk: bytes) -> None:
    """All bytes after the last acknowledged sync are lost or replaced by garbage."""
    a, b = await pair(tmp_path)
    durable = tmp_path / "kept"
    durable.mkdir()
    child = await trio.lowlevel.open_process(
        [sys.executable, "-c", CHILD, str(b), str(durable)],
        cwd=ROOT,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        stdout=subprocess.PIPE,
    )
    output = b""
    assert child.stdout is not None
    with trio.fail_after(30):
        async for part in child.stdout:
            output += part
            if output.count(b'"ack"') >= 15 and child.returncode is None:
                child.kill()
        await child.wait()
    assert child.returncode == -signal.SIGKILL
    acknowledged = [int(line.split()[1][:-1]) for line in output.splitlines() if b'"ack"' in line]
    path = Home(b).database_path
    for name in (path, wal_of(path)):
        shutil.copyfile(durable / name.name, name)
    path.with_name(path.name + "-shm").unlink(missing_ok=True)
    with wal_of(path).open("ab") as file:
        file.write(junk)
    async with up(a) as alpha, up(b, alpha) as beta:
        await converge(alpha, beta)
        present = tokens(beta)
        for number in acknowledged:
            assert present.count(f"t{number:04}") == 1
        assert set(present) <= {f"{n}{i}" for n in "ab" for i in range(3)} | {
            f"t{number:04}" for number in range(len(acknowledged) + 1)
        }
        await write(beta, "and on")
        await converge(alpha, beta)
        assert alpha.replica.forked() == beta.replica.forked() == []
        assert beta.replica.writer.blocked == ""


async def test_replaced_states_do_not_pile_up_while_the_disk_fails(tmp_path, monkeypatch):
    def copies():
        return sum(type(it) is Replica for it in gc.get_objects())

    def refuse(*_):
        raise StorageError("the disk is full")

    # These states are tiny beside the process of the tests.
    monkeypatch.setattr("mesh.node.driver.PILED_UP_MAX", 0)
    _, b = await pair(tmp_path)
    gc.collect()
    before = copies()
    async with up(b) as beta:
        for _ in range(8):
            with monkeypatch.context() as patch:
                patch.setattr(SqliteStore, "commit", refuse)
                with pytest.raises(StorageError):
                    await write(beta, "refused")
            await until(lambda: beta._parts.driver.failure is None, "the state is loaded again")
            await write(beta, "accepted")
        assert copies() <= before + 3
