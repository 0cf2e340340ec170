"""
Preparation of a snapshot: evicts finished tasks, files and results, and packs the other changes.

`mesh.worknode.state.record.is_finished` decides which items are evicted. The work is
divided into short steps, and the store may change between any two of them.

They go to immutable pages, to which a snapshot only refers. Saving a snapshot thus does not rewrite
them, and unlike a table of rows, it does not change while a new member downloads it. Their ids and
the hashes of files stay in memory, so that the tree needs no I/O and no blob is taken for an
orphan. A file is evicted whatever the state of its task, so that the rule depends on one record
alone.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from capability.ids import WorknodeId
from mesh.replica.state.entry_store import EntryStore
from mesh.worknode.backlog.task import row_of
from mesh.worknode.decisions.approval import unmet_gates
from mesh.worknode.outputs.files import digest_of
from mesh.worknode.state import finished_tasks
from mesh.worknode.state.pages import PAGE_RECORDS
from mesh.worknode.state.record import has_links, is_evictable, is_finished
from mesh.worknode.state.store import Store
from mesh.worknode.tickets import once

#: Items that are examined or hashed in one step, at up to 50 µs each.
_STEP_RECORDS: Final = 32


def prepare_snapshot(entry_store: EntryStore) -> Iterator[None]:
    """
    Prepare a snapshot: serialize changed items, and mark finished tasks to leave memory.

    It yields after each short step, so that the caller can do other work in between.
    """
    yield from _evict_finished(entry_store)
    records = entry_store.store.worknodes
    nodes = records.unpaged()
    for end in range(PAGE_RECORDS, len(nodes) + 1, PAGE_RECORDS):
        entry_store.hash.update(entry_store.store, only=nodes[end - PAGE_RECORDS : end])
        records.add_page(nodes[end - PAGE_RECORDS : end], entry_store.hash.leaves)
        yield


def _evict_finished(entry_store: EntryStore) -> Iterator[None]:
    store = entry_store.store
    # Count the steps beforehand, since a busy node never runs out of changes.
    for _ in range(len(store.dirty) // _STEP_RECORDS):
        entry_store.hash.update(store, most=_STEP_RECORDS)
        yield
    # Items of the same age share a page, so that a walk reads each page of the log's index once.
    ages = {}
    for count, node in enumerate(store.worknodes.packed_matching(is_evictable), 1):
        ages[node] = 0 if (creation := store.creation(node)) is None else creation[0]
        if count % _STEP_RECORDS == 0:
            yield
    candidates = sorted(ages, key=ages.__getitem__)
    for count, (node, record) in enumerate(list(store.worknodes.hot().items()), 1):
        if record.creates and is_finished(record, store.order):
            candidates.append(node)
        if count % _STEP_RECORDS == 0:
            yield
    size = finished_tasks.PAGE_TASKS
    for start in range(0, len(candidates), size):
        _evict(entry_store, candidates[start : start + size])
        yield


def _evict(entry_store: EntryStore, candidates: Sequence[WorknodeId]) -> None:
    store = entry_store.store
    latest_hlc = 0
    entry_store.hash.update(store, only=candidates)
    items = []
    links = []
    for node in candidates:
        record = store.worknodes.get(node)
        # It may have been reopened or evicted since it was selected.
        is_resident = node in entry_store.hash.leaves
        if record and is_resident and record.creates and is_finished(record, store.order):
            items.append(node)
            latest_hlc = max(latest_hlc, record.updated[0])
            links += [(node, *link) for link in links_of(store, node)]
            if once.has_tickets(store, node) and once.unknown_tickets(record):
                links.append((node, finished_tasks.UNKNOWN_CALL, store.root))
            if record.steps and unmet_gates(store, node) is not None:
                store.still_indexed.add(node)
    if items:
        store.evict({node: entry_store.hash.remove(node) for node in items}, latest_hlc)
    for link in links:
        store.worknodes.finished.link(*link)


def links_of(store: Store, node: WorknodeId) -> list[tuple[bytes, bytes]]:
    """Return each (field, target) by which an item must still be found once it is evicted."""
    if (digest := digest_of(store, node)) is not None:
        return [(finished_tasks.CONTENT, digest)]
    if has_links(store.worknodes[node]) and (row := row_of(store, node)):
        fields = ((finished_tasks.DEPENDS_ON, row.needs), (finished_tasks.BLOCKS, row.blocks))
        return [(by_field, target) for by_field, targets in fields for target in sorted(targets)]
    return []
