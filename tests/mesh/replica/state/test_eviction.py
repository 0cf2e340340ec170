"""A replica that keeps finished tasks on disk answers like one that keeps everything in memory."""

from __future__ import annotations

from contextlib import suppress
from random import Random

import pytest

from capability.ids import TRASH
from capability.values import TAG_NODE
from mesh.core.errors import DamagedRecord, LocalError
from mesh.core.records import PutSnapshot
from mesh.core.writes import (
    AddToSet,
    Append,
    ClaimTask,
    Create,
    FinishTask,
    Move,
    RemoveFromSet,
    SetRegister,
)
from mesh.replica.state import entry_index, eviction, paged_index
from mesh.replica.state.compare import difference
from mesh.replica.state.eviction import prepare_snapshot
from mesh.replica.state.load import load_held
from mesh.replica.state.snapshot import FOLD_VERSION, FOLD_VERSION_UNPAGED
from mesh.worknode import finished_tasks, origin_index
from mesh.worknode.backlog import Backlog
from mesh.worknode.names import short_id
from tests.mesh.replica.checks import observer
from tests.mesh.replica.desk import Desk
from tests.mesh.replica.oracle import state_of
from tests.mesh.worknode.test_backlog import answers


@pytest.fixture(autouse=True)
def _small_pages(monkeypatch):
    monkeypatch.setattr(finished_tasks, "PAGE_TASKS", 3)
    monkeypatch.setattr(finished_tasks, "_CACHED_PAGES_MAX", 1)
    monkeypatch.setattr(eviction, "PAGE_RECORDS", 4)
    monkeypatch.setattr(origin_index, "PAGE_BIRTHS", 4)
    monkeypatch.setattr(origin_index, "_RECENT_MAX", 2)
    monkeypatch.setattr(origin_index, "_DECODED_PAGES_MAX", 1)
    monkeypatch.setattr(paged_index, "PAGE_ENTRIES", 7)
    monkeypatch.setattr(paged_index, "_OPENED_MAX", 2)
    monkeypatch.setattr(entry_index, "_OPEN_PAGES_MAX", 1)


def create(desk, parent=None):
    key = b"%d" % len(desk.node.replica.store.births)
    (task,) = desk.node.write(Create(parent or desk.top, "task", shared_key=key)).created
    return task


def finish(desk, task):
    desk.node.write(ClaimTask(task, 60_000))
    desk.node.write(FinishTask(task, ok=True, account="made"))


def save(desk):
    desk.node.run(desk.node.replica.snapshot(least=0))


def with_finished(count):
    desk = Desk()
    tasks = [create(desk) for _ in range(count)]
    for task in tasks:
        finish(desk, task)
    return desk, tasks


def load(desk):
    node = desk.node
    mesh_id, wall_ms = node.replica.mesh_id, node.now.wall_ms
    return load_held(node.store, mesh_id=mesh_id, author=b"", wall_ms=wall_ms, rules=1)


def change_at_random(desk, tasks, random):
    task, other = random.choice(tasks), random.choice(tasks)
    match random.randrange(12):
        case 0 | 1 | 2:
            tasks.append(create(desk, random.choice([desk.top, desk.top, task])))
        case 3 | 4 | 5 | 6:
            finish(desk, task)
        case 7:
            desk.node.write(SetRegister(task, 1, "status", random.choice(["pending", "cancelled"])))
        case 8:
            desk.node.write(Append(task, 0, "comments", "late"))
        case 9:
            desk.node.write(Move(task, random.choice([desk.top, TRASH, other])))
        case 10:
            desk.node.write(
                AddToSet(task, 0, random.choice(["depends_on", "blocks"]), (TAG_NODE, other))
            )
        case _:
            desk.node.write(SetRegister(task, 0, "region", random.choice(["eu", None])))


@pytest.mark.parametrize("seed", range(12))
def test_eviction_between_writes_changes_no_answer(seed):
    random, desk = Random(seed), Desk()
    tasks, most_evicted = [desk.task], 0
    backlog, steps = Backlog(desk.node.replica.store), iter(())
    for _ in range(150):
        # The task may already be finished, or the move may form a cycle.
        with suppress(LocalError):
            change_at_random(desk, tasks, random)
        if next(steps, True) and random.random() < 0.2:
            steps = prepare_snapshot(desk.node.replica.held)
        if random.random() < 0.3:
            backlog.refresh(random.choice([1, 100]))
        if random.random() < 0.1:
            save(desk)
        if random.random() < 0.02:
            desk.node.reload()
            backlog, steps = Backlog(desk.node.replica.store), iter(())
        most_evicted = max(most_evicted, len(backlog.store.worknodes.finished))
    assert most_evicted > 0

    replica, reference = desk.node.replica, observer(desk.mesh)
    reference.receive(desk.node.log())
    assert not reference.replica.store.pages
    assert replica.state_hash() == reference.replica.state_hash()
    assert state_of(replica) == state_of(reference.replica)
    assert replica.store.count() == reference.replica.store.count()
    assert answers(backlog) == answers(Backlog(reference.replica.store))
    for task in tasks:
        assert short_id(replica, task) == short_id(reference.replica, task)
        assert replica.store.siblings(task) == reference.replica.store.siblings(task)
    for n, entry in enumerate(desk.node.log(), 1):
        assert replica.table.number[entry.id] == n
        lane = replica.held.ledger.lane(entry.header.author, entry.header.lane)
        assert lane.at(entry.header.seq) == entry.id
    assert bytes(32) not in replica.table.number

    save(desk)
    from_snapshot = load(desk)
    desk.node.store.commit([PutSnapshot(0, b"")])
    assert difference(from_snapshot, load(desk)) == ""


def test_snapshot_frees_records_hashes_rows_and_entries():
    desk, tasks = with_finished(20)
    held = desk.node.replica.held
    backlog = Backlog(held.store)
    backlog.refresh()
    save(desk)
    backlog.refresh()
    assert set(held.store.worknodes.finished) == set(tasks)
    for in_memory in (held.store.unfinished(), held.hash.leaves, backlog._rows, backlog._urgency):
        assert set(tasks).isdisjoint(in_memory)
    assert not held.store.pages.unsaved
    assert len(held.table.ids.fresh) <= paged_index.PAGE_ENTRIES
    assert {backlog.row(task).status for task in tasks} == {"completed"}


def test_dependencies_of_evicted_tasks_are_listed_until_they_are_removed():
    desk, (task, prerequisite, dependant) = with_finished(3)
    desk.node.write(AddToSet(task, 0, "depends_on", (TAG_NODE, prerequisite)))
    desk.node.write(AddToSet(task, 0, "blocks", (TAG_NODE, dependant)))
    save(desk)
    desk.node.reload()
    backlog = Backlog(desk.node.replica.store)
    assert task in backlog.store.worknodes.finished
    assert (backlog.needed_by(prerequisite), backlog.needs(task)) == ([task], {prerequisite})
    assert (backlog.needed_by(task), backlog.needs(dependant)) == ([dependant], {task})
    desk.node.write(RemoveFromSet(task, 0, "depends_on", (TAG_NODE, prerequisite)))
    save(desk)
    assert (backlog.needed_by(prerequisite), backlog.needs(dependant)) == ([], {task})


def test_later_snapshots_do_not_write_finished_tasks_again():
    desk, _ = with_finished(20)
    save(desk)
    (persist,) = desk.node.replica.snapshot(least=0)
    assert persist.records[0].pages == ()


def test_pages_stay_in_memory_until_their_snapshot_is_committed():
    desk, tasks = with_finished(20)
    desk.node.replica.snapshot(least=0)
    desk.node.replica.held.committed()
    assert all(desk.node.replica.store.course(task).result for task in tasks)
    assert len(list(desk.node.replica.table.ids)) == desk.node.replica.table.last + 1


@pytest.mark.parametrize(("count", "version"), [(0, FOLD_VERSION_UNPAGED), (1, FOLD_VERSION)])
def test_snapshot_without_stored_pages_keeps_the_released_format(count, version):
    desk, _ = with_finished(count)
    save(desk)
    assert desk.node.store.snapshot()[1][1] == version


@pytest.mark.parametrize("damage", [b"", b"other bytes"])
def test_damaged_page_is_reported_on_read(damage):
    desk, tasks = with_finished(1)
    save(desk)
    n, data = desk.node.store.snapshot()
    desk.node.store.commit([PutSnapshot(n, data, ((-1, damage),))])
    with pytest.raises(DamagedRecord, match="page 0 fails its checksum"):
        load(desk).store.course(tasks[0])


def test_task_listed_twice_in_a_received_index_is_detected():
    desk, _ = with_finished(2)
    save(desk)
    received, correct = load(desk), load(desk)
    hash_sum, buckets, *rest = received.store.worknodes.finished.dump()
    doubled = [(bucket, rows * 2) for bucket, rows in buckets]
    received.store.worknodes.finished.restore((hash_sum, doubled, *rest))
    assert difference(received, correct) == "the index of finished tasks"
