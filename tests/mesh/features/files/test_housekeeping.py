"""Housekeeping removes only what nobody needs, at a cost that does not grow with the store."""

import os
from pathlib import Path

import pytest

from mesh.core.errors import Precondition
from mesh.features.files import attach as attaching
from mesh.features.files import replication
from mesh.features.files.log_publisher import LogPublisher
from mesh.features.files.replication import Replicator, sole_copies
from mesh.features.files.storage import FileStorage
from mesh.worknode.outputs import files
from tests.mesh.features.files.helpers import (
    WAIT_S,
    advance,
    attach,
    blob,
    read,
    replicating,
    start_attempt,
    sweeper,
    wait_for_copies,
)
from tests.mesh.features.members import mesh_of
from tests.waiting import until

pytestmark = pytest.mark.integration


async def old_orphan(member):
    await attach(member, "/", b"makes the folder")
    path = blob(member, {"sha256": "0" * 64})
    path.write_bytes(b"no record")
    os.utime(path, (0, 0))
    return path


async def test_the_grace_period_starts_when_the_record_is_missed(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        orphan, replicator = await old_orphan(mesh.anna), sweeper(mesh.anna, monkeypatch)
        for _ in range(2):
            await replicator.review()
        assert orphan.exists()
        monkeypatch.setattr(replication, "ORPHAN_S", 0)
        await replicator.review()
        assert not orphan.exists()


@pytest.mark.parametrize("cause", ["repair", "revocation"])
async def test_nothing_is_removed_while_records_may_be_missing(tmp_path, monkeypatch, cause):
    monkeypatch.setattr(replication, "ORPHAN_S", 0)
    async with mesh_of(tmp_path) as mesh:
        ben = await mesh.join("ben")
        orphan, task = await old_orphan(ben), await ben.new("task")
        expired = blob(ben, await attach(ben, task, b"its pin may be missing", role="log"))
        await ben.do("done", node=task)
        await mesh.agree(mesh.anna, ben)
        writer, replicator = ben.node.replica.writer, sweeper(ben, monkeypatch)
        advance(monkeypatch, ben.node, 31)
        with monkeypatch.context() as patch:
            if cause == "repair":
                patch.setattr(writer, "blocked", "recovering")
            else:
                patch.setattr(type(writer.session_grants), "revocation_reason", lambda _: "revoked")
            for _ in range(2):
                await replicator.review()
        assert (orphan.exists(), expired.exists()) == (True, True)
        await replicator.review()
        assert (orphan.exists(), expired.exists()) == (True, False)


async def test_copies_on_ephemeral_members_do_not_count(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        runners = [await mesh.join(f"ci{n}", ephemeral=True) for n in range(3)]
        for runner in runners:
            await mesh.agree(anna, *runners)
            file = await attach(runner, "/", b"artifact")
        await mesh.agree(anna, *runners)
        assert await wait_for_copies(anna, file, 3) == ["ci0", "ci1", "ci2"]
        assert len(await sole_copies(runners[0].node)) == 1
        await read(anna, file, wait=WAIT_S)
        FileStorage.of(anna.node).quota = lambda: 10
        with pytest.raises(Precondition):
            await attach(anna, "/", b"evicts")
        async with replicating(anna):
            assert "anna" in await wait_for_copies(anna, file, 4)


def listed_folders(monkeypatch):
    """Return the list of the folders that any thread lists from now on."""
    listed, scandir = [], os.scandir

    def recording(path):
        listed.append(Path(str(path)).name)
        return scandir(path)

    monkeypatch.setattr(os, "scandir", recording)
    return listed


async def test_attaching_lists_the_stored_files_only_near_the_quota(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        FileStorage.of(mesh.anna.node).quota = lambda: 100
        listed = listed_folders(monkeypatch)
        for number in range(10):
            await attach(mesh.anna, "/", b"%10d" % number)
        assert listed.count("blobs") == 1
        with pytest.raises(Precondition, match="100 B of its 100 B"):
            await attach(mesh.anna, "/", b"x")


async def test_a_new_log_is_attached_without_listing_the_others(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        anna, _ = mesh.anna, await mesh.join("ben")
        publisher = LogPublisher(anna.node)
        await publisher.step()
        listed, task = listed_folders(monkeypatch), await anna.new("task")
        with await start_attempt(anna, task) as log:
            log.write("output")
        await publisher.step()
        assert len(await anna.do("file_list", node=task)) == 1
        assert task in listed
        assert "attempts" not in listed


async def test_only_the_surplus_copy_is_dropped_once_the_others_are_steady(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        members = [mesh.anna, *[await mesh.join(name) for name in ("ben", "cleo", "dan")]]
        for member in members:
            await mesh.agree(*members)
            file = await attach(member, "/", b"data")
        await mesh.agree(*members)
        replicators = [sweeper(member, monkeypatch) for member in members]
        await until(lambda: all(len(replicator._online()) >= 3 for replicator in replicators))
        for steady_s, expected in ((replication.STEADY_S, 4), (0, 3), (0, 3)):
            monkeypatch.setattr(replication, "STEADY_S", steady_s)
            for replicator in replicators:
                await replicator.review()
            await mesh.agree(*members)
            assert sum(blob(member, file).exists() for member in members) == expected
            await wait_for_copies(mesh.anna, file, expected)


@pytest.mark.parametrize("shared", ["content", "item"])
async def test_a_file_costs_the_same_however_many_are_like_it(tmp_path, monkeypatch, shared):
    """Silent checks all have one output, and a lander attaches every bundle to one folder."""
    reads, holders = [], files._holders
    monkeypatch.setattr(files, "_holders", lambda *args: reads.append(1) or holders(*args))
    monkeypatch.setattr(attaching, "_SIBLINGS_READ_MAX", 2)
    async with mesh_of(tmp_path) as mesh:
        anna, costs = mesh.anna, []
        replicator = Replicator(anna.node, FileStorage.of(anna.node))
        folder = await anna.new("folder")
        for number in range(12):
            reads.clear()
            if shared == "content":
                file = await attach(anna, await anna.new("task"), b"")
            else:
                file = await attach(anna, folder, b"%d" % number)
            await replicator.review()
            costs.append(len(reads))
        assert costs[-1] == costs[4]
        assert (await attach(anna, file["task"], await read(anna, file)))["id"] == file["id"]
        reads.clear()
        replicator._sweep_due_s = 0
        await replicator.review()
        assert len(reads) <= 2 * 12
