"""A replica that keeps finished tasks on disk answers like one that keeps everything in memory."""

from __future__ import annotations

from contextlib import suppress
from random import Random

import pytest

from capability.ids import TRASH
from capability.values import TAG_ATTACHMENT, TAG_NODE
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
from mesh.replica.state.load import load_entry_store
from mesh.replica.state.snapshot import FOLD_VERSION
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.lookup.names import short_id
from mesh.worknode.outputs.file_index import FileIndex
from mesh.worknode.state import finished_tasks, origin_index
from mesh.worknode.state.record import pack_record
from tests.mesh.replica.checks import observer
from tests.mesh.replica.member import MemberHarness
from tests.mesh.replica.oracle import state_of
from tests.mesh.worknode.queries import query_results

DIGESTS = [bytes([n]) * 32 for n in range(3)] + [bytes(31) + b"x"]


@pytest.fixture(autouse=True)
def _small_pages(monkeypatch):
    monkeypatch.setattr(finished_tasks, "PAGE_TASKS", 3)
    monkeypatch.setattr(finished_tasks, "_CACHED_PAGES_MAX", 1)
    monkeypatch.setattr(eviction, "PAGE_RECORDS", 4)
    monkeypatch.setattr(origin_index, "PAGE_ORIGINS", 4)
    monkeypatch.setattr(origin_index, "_RECENT_MAX", 2)
    monkeypatch.setattr(origin_index, "_DECODED_PAGES_MAX", 1)
    monkeypatch.setattr(paged_index, "PAGE_ENTRIES", 7)
    monkeypatch.setattr(paged_index, "_OPENED_MAX", 2)
    monkeypatch.setattr(entry_index, "_OPEN_PAGES_MAX", 1)


def create(harness, parent=None, kind="task"):
    key = b"%d" % len(harness.node.replica.store.origins)
    (task,) = harness.node.write(Create(parent or harness.top, kind, shared_key=key)).created
    return task


def content(digest):
    return TAG_ATTACHMENT, digest, 1, "text/plain"


def attach(harness, task, digest):
    file = create(harness, task, "artefact")
    harness.node.write(SetRegister(file, 0, "content", content(digest)))
    return file


def finish(harness, task):
    harness.node.write(ClaimTask(task, 60_000))
    harness.node.write(FinishTask(task, ok=True, account="made"))


def save(harness):
    harness.node.run(harness.node.replica.snapshot(least=0))


def with_finished(count):
    harness = MemberHarness()
    tasks = [create(harness) for _ in range(count)]
    for task in tasks:
        finish(harness, task)
    return harness, tasks


def load(harness):
    node = harness.node
    mesh_id, wall_ms = node.replica.mesh_id, node.now.wall_ms
    return load_entry_store(node.store, mesh_id=mesh_id, author=b"", wall_ms=wall_ms, rules=1)


def change_at_random(harness, tasks, random):
    task, other = random.choice(tasks), random.choice(tasks)
    match random.randrange(16):
        case 0 | 1 | 2:
            tasks.append(create(harness, random.choice([harness.top, harness.top, task])))
        case 3 | 4 | 5 | 6:
            finish(harness, task)
        case 7:
            harness.node.write(
                SetRegister(task, 1, "status", random.choice(["pending", "cancelled"]))
            )
        case 8:
            harness.node.write(Append(task, 0, "comments", "late"))
        case 9:
            harness.node.write(Move(task, random.choice([harness.top, TRASH, other])))
        case 10:
            harness.node.write(
                AddToSet(task, 0, random.choice(["depends_on", "blocks"]), (TAG_NODE, other))
            )
        case 11 | 12:
            tasks.append(attach(harness, task, random.choice(DIGESTS)))
        case 13:
            harness.node.write(SetRegister(task, 0, "content", content(random.choice(DIGESTS))))
        case 14:
            tasks.append(create(harness, task, "result"))
        case _:
            harness.node.write(SetRegister(task, 0, "region", random.choice(["eu", None])))


@pytest.mark.full
@pytest.mark.parametrize("seed", range(12))
def test_eviction_between_writes_changes_no_answer(seed):
    random, harness = Random(seed), MemberHarness()
    tasks, most_evicted = [harness.task], 0
    backlog, steps = Backlog(harness.node.replica.store), iter(())
    files = FileIndex(backlog.store)
    for _ in range(150):
        # The task may already be finished, or the move may form a cycle.
        with suppress(LocalError):
            change_at_random(harness, tasks, random)
        if next(steps, True) and random.random() < 0.2:
            steps = prepare_snapshot(harness.node.replica.entry_store)
        if random.random() < 0.3:
            backlog.refresh(random.choice([1, 100]))
        if random.random() < 0.3:
            files.refresh(random.choice([1, 100]))
        if random.random() < 0.1:
            save(harness)
        if random.random() < 0.02:
            harness.node.reload()
            backlog, steps = Backlog(harness.node.replica.store), iter(())
            files = FileIndex(backlog.store)
        most_evicted = max(most_evicted, len(backlog.store.worknodes.finished))
    assert most_evicted > 0

    replica, reference = harness.node.replica, observer(harness.mesh)
    reference.receive(harness.node.log())
    assert not reference.replica.store.pages
    assert replica.state_hash() == reference.replica.state_hash()
    assert state_of(replica) == state_of(reference.replica)
    assert replica.store.count() == reference.replica.store.count()
    assert query_results(backlog) == query_results(Backlog(reference.replica.store))
    all_files = FileIndex(reference.replica.store)
    assert set(files.candidates()) >= set(all_files.candidates())
    for digest in DIGESTS:
        ours, theirs = (
            sorted(one.with_digest(digest), key=lambda f: f.id) for one in (files, all_files)
        )
        assert ours == theirs
    for task in tasks:
        assert short_id(replica, task) == short_id(reference.replica, task)
        assert replica.store.siblings(task) == reference.replica.store.siblings(task)
    for n, entry in enumerate(harness.node.log(), 1):
        assert replica.table.number[entry.id] == n
        lane = replica.entry_store.ledger.lane(entry.header.author, entry.header.lane)
        assert lane.at(entry.header.seq) == entry.id
    assert bytes(32) not in replica.table.number

    save(harness)
    from_snapshot = load(harness)
    harness.node.store.commit([PutSnapshot(0, b"")])
    assert difference(from_snapshot, load(harness)) == ""


def test_snapshot_frees_records_hashes_rows_and_entries():
    harness, tasks = with_finished(20)
    entry_store = harness.node.replica.entry_store
    backlog = Backlog(entry_store.store)
    backlog.refresh()
    save(harness)
    backlog.refresh()
    assert set(entry_store.store.worknodes.finished) == set(tasks)
    for in_memory in (
        entry_store.store.unfinished(),
        entry_store.hash.leaves,
        backlog.rows,
        backlog.order.urgencies,
    ):
        assert set(tasks).isdisjoint(in_memory)
    assert not entry_store.store.pages.unsaved
    assert len(entry_store.table.ids.fresh) <= paged_index.PAGE_ENTRIES
    assert {backlog.row(task).status for task in tasks} == {"completed"}


def test_files_and_results_leave_every_index_in_memory():
    harness, tasks = with_finished(10)
    files = [attach(harness, task, bytes([n]) * 32) for n, task in enumerate(tasks)]
    outputs = {*files, *(create(harness, task, "result") for task in tasks)}
    store = harness.node.replica.store
    backlog, index = Backlog(store), FileIndex(store)
    assert backlog.refresh() and index.refresh()
    assert outputs.isdisjoint(backlog.rows)
    save(harness)
    assert backlog.refresh() and index.refresh()
    assert outputs.isdisjoint([*store.worknodes.resident(), *backlog.rows])
    assert (index._digests, index._by_digest) == ({}, {})
    harness.node.reload()
    index = FileIndex(harness.node.replica.store)
    assert [file.id for file in index.with_digest(bytes([3]) * 32)] == [files[3]]
    assert not index._digests


def test_a_reader_that_never_looks_keeps_only_archived_items():
    harness, _ = with_finished(0)
    changed = harness.node.replica.store.follow_rarely()
    tasks = [create(harness) for _ in range(5)]
    for task in tasks:
        finish(harness, task)
    harness.node.write(Move(tasks[0], TRASH))
    save(harness)
    assert changed & set(tasks) == {tasks[0]}


def test_packed_items_are_evicted_in_the_order_of_their_creation():
    harness, tasks = with_finished(9)
    store = harness.node.replica.store
    for task in reversed(tasks):
        store.worknodes.put_packed(task, pack_record(store.worknodes.hot().pop(task), store.order))
    save(harness)
    assert list(store.worknodes.finished) == tasks


def test_big_results_get_pages_of_their_own(monkeypatch):
    monkeypatch.setattr(finished_tasks, "_PAGE_BYTES", 1_000)
    harness = MemberHarness()
    results = [create(harness, harness.task, "result") for _ in range(3)]
    for result in results:
        harness.node.write(SetRegister(result, 0, "body", "x" * 1_000))
    save(harness)
    numbers = map(harness.node.replica.store.worknodes.finished.page_number, results)
    assert len(set(numbers) - {None}) == 3


def test_file_missing_from_a_received_index_is_detected():
    harness = MemberHarness()
    attach(harness, harness.task, DIGESTS[0])
    save(harness)
    received, correct = load(harness), load(harness)
    finished = received.store.worknodes.finished
    finished.restore((*finished.dump()[:-1], ()))
    assert difference(received, correct) == "the index of finished tasks"


def test_dependencies_of_evicted_tasks_are_listed_until_they_are_removed():
    harness, (task, prerequisite, dependant) = with_finished(3)
    harness.node.write(AddToSet(task, 0, "depends_on", (TAG_NODE, prerequisite)))
    harness.node.write(AddToSet(task, 0, "blocks", (TAG_NODE, dependant)))
    save(harness)
    harness.node.reload()
    backlog = Backlog(harness.node.replica.store)
    assert task in backlog.store.worknodes.finished
    assert (backlog.links.needed_by(prerequisite), backlog.links.needs(task)) == (
        [task],
        {prerequisite},
    )
    assert (backlog.links.needed_by(task), backlog.links.needs(dependant)) == ([dependant], {task})
    harness.node.write(RemoveFromSet(task, 0, "depends_on", (TAG_NODE, prerequisite)))
    save(harness)
    assert (backlog.links.needed_by(prerequisite), backlog.links.needs(dependant)) == ([], {task})


def test_links_of_the_previous_snapshot_format_are_converted():
    harness, (one, other, target) = with_finished(3)
    save(harness)
    finished = harness.node.replica.store.worknodes.finished
    links = (b"d" + target,), (finished._row(one) + finished._row(other),)
    finished.restore(finished_tasks.upgraded((*finished.dump()[:-1], links)))
    assert finished.linking_to(target, finished_tasks.DEPENDS_ON) == [one, other]
    assert finished.linking_to(target, finished_tasks.BLOCKS) == []


def test_later_snapshots_do_not_write_finished_tasks_again():
    harness, _ = with_finished(20)
    save(harness)
    (persist,) = harness.node.replica.snapshot(least=0)
    assert persist.records[0].pages == ()


def test_pages_stay_in_memory_until_their_snapshot_is_committed():
    harness, tasks = with_finished(20)
    harness.node.replica.snapshot(least=0)
    harness.node.replica.entry_store.committed()
    assert all(harness.node.replica.store.task_state(task).result for task in tasks)
    assert len(list(harness.node.replica.table.ids)) == harness.node.replica.table.last + 1


@pytest.mark.parametrize("count", [0, 1])
def test_a_snapshot_has_one_format_with_or_without_stored_pages(count):
    harness, _ = with_finished(count)
    save(harness)
    assert harness.node.store.snapshot()[1][1] == FOLD_VERSION


@pytest.mark.parametrize("damage", [b"", b"other bytes"])
def test_damaged_page_is_reported_on_read(damage):
    harness, tasks = with_finished(1)
    save(harness)
    n, data = harness.node.store.snapshot()
    harness.node.store.commit([PutSnapshot(n, data, ((-1, damage),))])
    with pytest.raises(DamagedRecord, match="page 0 fails its checksum"):
        load(harness).store.task_state(tasks[0])


def test_task_listed_twice_in_a_received_index_is_detected():
    harness, _ = with_finished(2)
    save(harness)
    received, correct = load(harness), load(harness)
    hash_sum, buckets, *rest = received.store.worknodes.finished.dump()
    doubled = [(bucket, rows * 2) for bucket, rows in buckets]
    received.store.worknodes.finished.restore((hash_sum, doubled, *rest))
    assert difference(received, correct) == "the index of finished tasks"
