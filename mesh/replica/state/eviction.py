"""
Preparation of a snapshot: evicts finished tasks from memory, and packs the other changes.

`mesh.worknode.record.is_finished` decides which tasks are evicted. The work is
divided into short steps, and the store may change between any two of them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from capability.ids import WorknodeId
from mesh.replica.state.entry_store import EntryStore
from mesh.worknode import finished_tasks
from mesh.worknode.approval import unmet_gates
from mesh.worknode.pages import PAGE_RECORDS
from mesh.worknode.record import has_links, is_evictable, is_finished
from mesh.worknode.task import row_of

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
    candidates = store.worknodes.packed_matching(is_evictable)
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
    store, latest_hlc = entry_store.store, 0
    entry_store.hash.update(store, only=candidates)
    tasks, linked = [], {}
    for node in candidates:
        record = store.worknodes.get(node)
        # It may have been reopened or evicted since it was selected.
        is_resident = node in entry_store.hash.leaves
        if record and is_resident and record.creates and is_finished(record, store.order):
            tasks.append(node)
            latest_hlc = max(latest_hlc, record.updated[0])
            if has_links(record) and (row := row_of(store, node)):
                linked[node] = row
            if unmet_gates(store, node) is not None:
                store.maybe_unapproved.add(node)
    if tasks:
        store.evict({node: entry_store.hash.remove(node) for node in tasks}, latest_hlc)
    for node, row in linked.items():
        store.worknodes.finished.link(node, finished_tasks.DEPENDS_ON, sorted(row.needs))
        store.worknodes.finished.link(node, finished_tasks.BLOCKS, sorted(row.blocks))
