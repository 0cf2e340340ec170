"""The swap of a pruning under kills, full disks and other readers of the database."""

from __future__ import annotations

import errno
import os
import signal
import subprocess
import sys
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from capability.keys import SeedSigner
from mesh.core.errors import MeshError, StorageError
from mesh.features.index.service import current_index
from mesh.node import crashpoints, pruning
from mesh.node.node import open_node
from mesh.node.parts import replay
from mesh.replica.pruning import exchange
from mesh.replica.pruning.rewrite import Rewrite
from mesh.storage import SqliteStore, sqlite
from mesh.storage.attempt_logs import log_path
from mesh.storage.side_readers import DatabaseInUse, side_reader
from mesh.worknode.lookup.reading import register
from mesh.worknode.syntax.text import id_text
from tests.mesh.features.index.inspecting import check_index, contents
from tests.mesh.node.nodes import founded
from tests.mesh.node.pruned import add_tasks, agree, invited, offline, prune, running
from tests.waiting import until

pytestmark = pytest.mark.full
READER = """
import sqlite3, sys
database = sqlite3.connect(sys.argv[1])
database.execute("BEGIN")
print(database.execute("SELECT count(*) FROM log").fetchall(), flush=True)
sys.stdin.read()
database.close()
"""
POINTS = [
    it if it in {"pruning_closed", "pruning_renamed"} else pytest.param(it, marks=pytest.mark.slow)
    for it in crashpoints.PRUNING_NAMES
]


@asynccontextmanager
async def pair(folder):
    async with running(founded(folder / "a")) as a, running(await invited(a, folder / "b")) as b:
        done = await add_tasks(a, 1, done=True)
        await agree(a, b)
        yield a, b, done


async def killed(point, home, port, task):
    command = sys.executable, "-m", "tests.crash.pruning_victim", home, str(port), task.hex()
    environment = {**os.environ, crashpoints.VARIABLE: point}
    with trio.fail_after(60):
        ended = await trio.run_process(command, env=environment, capture_stdout=True, check=False)
    assert ended.returncode == -signal.SIGKILL
    return list(map(int, ended.stdout.split()))


def reading(node):
    command = sys.executable, "-I", "-c", READER, node.home.database_path
    reader = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert reader.stdout.readline()
    return reader


@pytest.mark.parametrize("point", POINTS)
@pytest.mark.parametrize("is_keeper", [True, False])
async def test_a_kill_leaves_the_old_or_the_new_home(tmp_path, point, is_keeper):
    async with pair(tmp_path) as (a, b, (task,)):
        await current_index(victim := a if is_keeper else b)
    assert task in contents(victim.home.path)
    home, is_new = victim.home.path, point in {"pruning_renamed", "pruning_reopened"}
    (log := log_path(home, id_text(task), 1)).parent.mkdir(parents=True)
    log.write_text("output")
    if is_keeper:
        written = await killed(point, home, "", task)
    else:
        async with running(a.home.path) as a:
            await prune(a, [task])
            written = await killed(point, home, a.listen_addresses[0][1], task)
    assert not (is_new and task in contents(home))
    async with offline(home) as node:
        replica = node.replica
        assert replica.store.exists(task) != is_new
        assert [register(replica, replica.store.root, 0, f"n{it}") for it in written] == written
        assert node.pruner.store.check() == []
        await until(lambda: log.exists() != is_new and not list(home.glob("*.pruning*")))
        await check_index(node)
        assert (task in contents(home)) != is_new
    async with running(a.home.path) as a, running(b.home.path, a) as b:
        await agree(a, b)
        await prune(a, [task])
        await agree(a, b)


@pytest.mark.parametrize("hold", [reading, lambda node: side_reader(node.home.database_path)])
async def test_the_swap_waits_for_a_reader_and_keeps_its_links(tmp_path, monkeypatch, hold):
    monkeypatch.setattr(pruning, "IN_USE_POLL_S", 0.02)
    async with pair(tmp_path) as (a, b, done):
        replica = a.replica
        async with trio.open_nursery() as nursery:
            with hold(a):
                with monkeypatch.context() as patch:
                    patch.setattr(pruning, "IN_USE_S_MAX", 0)
                    with pytest.raises(DatabaseInUse):
                        await prune(a, done)
                nursery.start_soon(prune, a, done)
                await until(lambda: "pruning.waiting" in a.home.log_path.read_text())
                written = await add_tasks(a, 2)
        await agree(a, b)
        assert a.replica is replica
        assert set(replica.store.origins) == set(written)


async def test_a_reader_that_opens_just_before_the_rename_costs_no_write(tmp_path, monkeypatch):
    readers = []

    def reach(point):
        if point == "pruning_closed":
            readers.append(reading(node))

    monkeypatch.setattr(pruning, "reach", reach)
    async with running(founded(tmp_path / "a")) as node:
        await prune(node, await add_tasks(node, 1, done=True))
        with readers[0]:
            written = await add_tasks(node, 1)
        written += await add_tasks(node, 1)
        await trio.run_process(["cp", "-a", node.home.path, tmp_path / "crashed"])
    async with offline(tmp_path / "crashed") as node:
        assert set(node.replica.store.origins) == set(written)
        assert node.pruner.store.check() == []


@pytest.mark.parametrize(
    ("owner", "name", "reloads"),
    [(Rewrite, "_store", False), (SqliteStore, "copy_local_data", False), (Path, "replace", True)],
)
async def test_a_full_disk_leaves_the_old_database(tmp_path, monkeypatch, owner, name, reloads):
    def fail(*_, **__):
        raise OSError(errno.ENOSPC, "No space left on device")

    async with running(founded(tmp_path / "a")) as node:
        done, replica = await add_tasks(node, 1, done=True), node.replica
        with monkeypatch.context() as patch:
            patch.setattr(owner, name, fail)
            with pytest.raises(StorageError):
                await prune(node, done)
        await add_tasks(node, 1)
        assert (node.replica is not replica) == reloads
        assert node.replica.store.exists(done[0])
        assert not list(node.home.path.glob("*.pruning*"))
        await prune(node, done)


async def test_a_database_that_cannot_be_reopened_at_once_is_opened_later(tmp_path, monkeypatch):
    def fail_once(_):
        monkeypatch.undo()
        raise StorageError("too many open files")

    def reach(point):
        if point == "pruning_renamed":
            monkeypatch.setattr(sqlite, "open_reader", fail_once)

    async with running(founded(tmp_path / "a")) as node:
        monkeypatch.setattr(pruning, "reach", reach)
        with pytest.raises(StorageError):
            await prune(node, await add_tasks(node, 1, done=True))
        assert await add_tasks(node, 1) == list(node.replica.store.origins)


async def test_a_member_reports_a_bug_as_one_and_tries_again(tmp_path, monkeypatch):
    monkeypatch.setattr(exchange, "RETRY_MS_MIN", 50)
    async with pair(tmp_path) as (a, b, done):
        with monkeypatch.context() as patch:
            patch.setattr(pruning, "fetch_manifest", None)
            await prune(a, done)
            await until(lambda: (attempt := b.prunings.attempt()) and attempt.failures > 1)
        assert type(b.prunings.attempt().error) is MeshError
        await agree(a, b)


async def test_a_member_can_stop_during_its_rewrite(tmp_path):
    async with running(founded(tmp_path / "a")) as a:
        home = await invited(a, tmp_path / "b")
        with side_reader(home / "mesh.db"):
            async with running(home) as b:
                await agree(a, b)
                await prune(a, ())
                await until(lambda: b.pruner.rewrite)
        assert not list(home.glob("*.pruning*"))
        async with running(home) as b:
            await agree(a, b)


async def test_a_recording_ends_at_the_swap_and_replays(tmp_path):
    home = founded(tmp_path / "a")
    async with open_node(home, listen=(), mdns=False, record=tmp_path / "record") as node:
        await prune(node, await add_tasks(node, 1, done=True))
    replayed = replay(tmp_path / "record", SeedSigner(node.home.seed()))
    assert replayed.is_equal
    assert replayed.inputs >= 4
