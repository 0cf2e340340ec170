"""A file whose record has left memory is kept, copied and expired like any other."""

import pytest
import trio

from mesh.core.errors import DamagedRecord
from mesh.features.files import replication
from mesh.features.files.replication import Replicator, sole_copies
from mesh.features.files.storage import FileStorage
from mesh.features.tasks.finishing import reconciler
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.files.helpers import (
    advance,
    attach,
    blob,
    evict,
    read,
    replicating,
    sweeper,
    wait_for_copies,
)
from tests.mesh.features.members import mesh_of
from tests.waiting import until

pytestmark = pytest.mark.integration


async def test_an_evicted_file_is_listed_read_pinned_and_expired(tmp_path, monkeypatch):
    monkeypatch.setattr(replication, "ORPHAN_S", 0)
    async with mesh_of(tmp_path) as mesh:
        anna, replicator = mesh.anna, sweeper(mesh.anna, monkeypatch)
        task = await anna.new("task")
        await anna.do("file_keep", node="/", period="30d")
        kept, other = await attach(anna, task, b"kept"), await attach(anna, task, b"other")
        await anna.do("done", node=task)
        await evict(anna, kept, other)
        for _ in range(3):
            await replicator.review()
        assert len(await anna.do("file_list", node=task)) == len(await sole_copies(anna.node)) == 2
        assert await read(anna, other) == b"other"
        await anna.do("file_pin", file=kept["sha256"])
        await evict(anna, kept, other)
        advance(monkeypatch, anna.node, 31)
        for _ in range(3):
            await replicator.review()
        assert (blob(anna, kept).exists(), blob(anna, other).exists()) == (True, False)


async def test_deleting_a_file_keeps_the_content_of_an_evicted_twin(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        old = await attach(anna, await anna.new("old"), b"same")
        await evict(anna, old)
        new = await attach(anna, await anna.new("new"), b"same")
        await anna.do("file_delete", file=new["id"])
        assert await read(anna, old) == b"same"


async def test_an_evicted_file_with_too_few_copies_is_copied(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        file = await attach(anna, await anna.new("task"), b"data")
        await mesh.agree(anna, ben)
        await evict(ben, file)
        async with replicating(ben):
            assert await wait_for_copies(anna, file, 2) == ["anna", "ben"]


async def test_a_late_file_does_not_have_its_evicted_task_reconciled(tmp_path, monkeypatch):
    settled = []

    async def settle(_, item):
        settled.append(item)

    monkeypatch.setattr(reconciler, "settle", settle)
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        done, running = await anna.new("done"), await anna.new("running")
        await anna.do("done", node=done)
        await reconciler.reconcile(anna.node)
        await evict(anna, {"id": done})
        settled.clear()
        for task in (done, running):
            await attach(anna, task, b"log")
        await reconciler.reconcile(anna.node)
        assert id_bytes(running) in settled
        assert id_bytes(done) not in settled


async def test_the_review_pauses_longer_only_after_many_changes(tmp_path, monkeypatch):
    monkeypatch.setattr(replication, "ENTRY_FILES_MAX", 2)
    async with mesh_of(tmp_path) as mesh:
        replicator = Replicator(mesh.anna.node, FileStorage.of(mesh.anna.node))
        await replicator.review()
        for count, pause_s in ((3, replication.GATHER_S), (1, None)):
            for number in range(count):
                await attach(mesh.anna, "/", b"%d of %d" % (number, count))
            assert await replicator.review() == pause_s


async def test_sweeps_get_rarer_as_the_items_grow(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        node = mesh.anna.node
        monkeypatch.setattr(replication, "SWEEP_ITEMS", 1)
        for number in range(5):
            await attach(mesh.anna, "/", b"%d" % number)
        replicator, began_s = Replicator(node, FileStorage.of(node)), trio.current_time()
        await replicator.review()
        assert replicator._sweep_due_s - began_s >= 5 * replication.SWEEP_S


@pytest.mark.parametrize("files", [6, 24])
async def test_a_start_reads_only_the_latest_files_and_keeps_the_schedule_of_sweeps(
    tmp_path, monkeypatch, files
):
    async def review(_, record, *, is_sweep):
        reviewed.append(record.id)

    async def started():
        reviewed.clear()
        replicator = Replicator(anna.node, FileStorage.of(anna.node))
        await replicator.review()
        assert len(reviewed) == 3
        return replicator

    async with mesh_of(tmp_path) as mesh:
        anna, reviewed = mesh.anna, []
        await evict(anna, *[await attach(anna, "/", b"%d" % number) for number in range(files)])
        monkeypatch.setattr(replication, "SWEEP_ITEMS", 3)
        monkeypatch.setattr(Replicator, "_review", review)
        overdue = await started()
        assert overdue._sweep_due_s <= trio.current_time() + replication.SWEEP_S
        overdue._sweep_due_s = 0
        await overdue.review()
        assert len(set(reviewed)) == files
        assert (await started())._sweep_due_s > trio.current_time() + 1.5 * replication.SWEEP_S


async def test_a_file_whose_holders_are_offline_is_not_read_again_and_again(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        file, away = await attach(ben, "/", b"data"), ben.node.node_key
        await mesh.agree(anna, ben)
        replicator, looked_at = Replicator(anna.node, FileStorage.of(anna.node)), []
        with monkeypatch.context() as patch:
            patch.setattr(Replicator, "_online", lambda _: set())
            patch.setattr(Replicator, "_still_needed", lambda _, item: looked_at.append(item))
            await replicator.review()
            (pending,) = replicator._pending.values()
            pending.due_s = 0
            await replicator.copy_due()
            assert looked_at == []
            patch.setattr(Replicator, "_is_reliable", lambda _, key: key != away)
            await replicator.review()
            assert not replicator._pending
        await until(lambda: away in replicator._online())
        await replicator.review()
        assert list(replicator._pending) == [id_bytes(file["id"])]


async def test_a_damaged_page_stops_the_sweep_before_it_removes_anything(tmp_path, monkeypatch):
    monkeypatch.setattr(replication, "ORPHAN_S", 0)
    async with mesh_of(tmp_path) as mesh:
        anna, replicator = mesh.anna, sweeper(mesh.anna, monkeypatch)
        file = await attach(anna, await anna.new("task"), b"data")
        await evict(anna, file)
        records = anna.node.replica.store.worknodes
        with monkeypatch.context() as patch:
            patch.setattr(records.finished.pages, "unsaved", {})
            records.finished._cache.clear()
            records._recent.clear()
            for _ in range(3):
                with pytest.raises(DamagedRecord):
                    await replicator.review()
        assert blob(anna, file).exists()
