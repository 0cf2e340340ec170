"""Queries over a subtree. They read the index in pages, and let other calls run in between."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache
from heapq import nlargest
from struct import Struct
from typing import Any, Final, NamedTuple

from capability.ids import WORKNODE_BYTES, WorknodeId
from mesh.features.index.items import State
from mesh.features.index.service import Index, current_index, ready_index
from mesh.node.node import Node
from mesh.operations.timeslice import query_slices
from mesh.worknode.files import is_internal
from mesh.worknode.names import ancestors_of
from mesh.worknode.store import Store
from mesh.worknode.view import walk

#: Rows that one statement reads: one or two milliseconds.
PAGE_ROWS: Final = 1_024
#: Parents whose position in the tree is cached during one query.
_PARENTS_CACHED: Final = 4_096
#: Finished tasks that a walk may read from the store without yielding: about a second.
_WALKED_MAX: Final = 10_000
_LISTED: Final = Struct(f"I{WORKNODE_BYTES}s")


class Where(NamedTuple):
    """A SQL condition on the index table `item`. User text belongs in `values`, never in `sql`."""

    sql: str = "1"
    values: tuple[object, ...] = ()

    def __and__(self, other: Where) -> Where:
        return Where(f"({self.sql}) AND ({other.sql})", self.values + other.values)

    def __or__(self, other: Where) -> Where:
        return Where(f"({self.sql}) OR ({other.sql})", self.values + other.values)


EVERYTHING: Final = Where()
NOT_INTERNAL: Final = Where("NOT is_internal")
TASKS: Final = Where(f"state > {State.OTHER}")
WITH_TARGET: Final = Where("has_target")
FINISHED: Final = Where(f"state >= {State.DONE}")
UNFINISHED: Final = Where(f"state < {State.DONE}")
OUTSIDE_BATCHES: Final = Where("batch IS NULL")


def inside(store: Store, root: WorknodeId) -> Callable[[WorknodeId | None], bool]:
    """Return a cached predicate for whether an item is *root* or one of its descendants."""

    @lru_cache(_PARENTS_CACHED)
    def is_inside(parent: WorknodeId | None) -> bool:
        return parent is not None and (parent == root or root in ancestors_of(store, parent))

    return is_inside


def key_ranges(index: Index) -> Iterator[tuple[int, int]]:
    """Divide the index's row keys into page-sized ranges, for `key BETWEEN ? AND ?`."""
    last = index.last_key
    return ((first, first + PAGE_ROWS - 1) for first in range(1, last + 1, PAGE_ROWS))


def first_key_of_page(key: int) -> int:
    """Return where the range of `key_ranges` that has *key* begins."""
    return key - (key - 1) % PAGE_ROWS


async def scan(
    index: Index, root: WorknodeId, columns: str, where: Where, take: Callable[..., object]
) -> None:
    """
    Call *take* with the index *columns* of each descendant of *root* that matches *where*.

    The order is unspecified.
    """
    is_inside = inside(index.node.replica.store, root)
    slices = query_slices(index.node)
    query = (
        f"SELECT parent, {columns} FROM item NOT INDEXED "
        f"WHERE key BETWEEN ? AND ? AND ({where.sql})"
    )
    for keys in key_ranges(index):
        for parent, *row in index.rows(query, *keys, *where.values):
            if is_inside(parent):
                take(*row)
        await slices.next()
    await index.node.settled()


async def latest_ended(
    index: Index, root: WorknodeId, where: Where, limit: int
) -> tuple[int, list[tuple[int, WorknodeId]]]:
    """
    Count the descendants of *root* that match *where*, and find the last ones to finish.

    Return the count, and up to *limit* (end time in ms, id) pairs, the latest first.
    """
    is_inside = inside(index.node.replica.store, root)
    slices = query_slices(index.node)
    source = f"FROM item NOT INDEXED WHERE key BETWEEN ? AND ? AND ({where.sql})"
    count = 0
    pages = []
    latest = list[tuple[int, WorknodeId]]()
    for keys in key_ranges(index):
        query = f"SELECT parent, count(*), max(ended_ms) {source} GROUP BY parent"
        if groups := [row for row in index.rows(query, *keys, *where.values) if is_inside(row[0])]:
            count += sum(row[1] for row in groups)
            pages.append((max(row[2] for row in groups), keys))
        await slices.next()
    for last_ms, keys in sorted(pages, reverse=True):
        if len(latest) == limit and (not latest or last_ms < latest[-1][0]):
            break
        rows = index.rows(f"SELECT parent, ended_ms, id {source}", *keys, *where.values)
        latest = nlargest(limit, [*latest, *(row[1:] for row in rows if is_inside(row[0]))])
        await slices.next()
    await index.node.settled()
    return count, latest


class Ended(NamedTuple):
    """
    The result of `latest_with_displaced`. Both lists have (end time in ms, id), the latest first.

    Attributes:
        total: How many tasks match.
        latest: The latest of them.
        outside_batches: How many of the matching tasks belong to no batch.
        displaced: Those which would be among the latest, were it not for the batches.
    """

    total: int
    latest: list[tuple[int, WorknodeId]]
    outside_batches: int
    displaced: list[tuple[int, WorknodeId]]


async def latest_with_displaced(index: Index, root: WorknodeId, where: Where, limit: int) -> Ended:
    """Like `latest_ended`, and also find the tasks that those of batches have displaced."""
    total, latest = await latest_ended(index, root, where, limit)
    count, others = await latest_ended(index, root, where & OUTSIDE_BATCHES, limit)
    listed = {task for _, task in latest}
    return Ended(total, latest, count, [row for row in others if row[1] not in listed])


async def visit(
    index: Index,
    root: WorknodeId,
    columns: str,
    take: Callable[[int, Sequence[Any]], object],
    *,
    where: Where = EVERYTHING,
    depth_max: int | None = None,
    limit: int | None = None,
) -> None:
    """
    Call *take* with the depth and index *columns* of each matching descendant, depth first.

    The index does not change meanwhile, so a concurrent move cannot hide or duplicate an item.
    """
    query = (
        f"SELECT place, id, kind != '' AND ({where.sql}), "
        f"EXISTS (SELECT 1 FROM item AS child WHERE child.parent = item.id), {columns} "
        f"FROM item WHERE parent = ? AND place > ? ORDER BY place LIMIT {PAGE_ROWS}"
    )

    def children(parent: WorknodeId) -> Iterator[Sequence[Any]]:
        place = b""
        while True:
            page = index.rows(query, *where.values, parent, place)
            yield from page
            if len(page) < PAGE_ROWS:
                return
            place = page[-1][0]

    slices = query_slices(index.node)
    read = 0
    taken = 0
    levels = [children(root)] if depth_max is None or depth_max > 0 else []
    async with index.read_lock:
        while levels and taken != limit:
            if (row := next(levels[-1], None)) is None:
                levels.pop()
                continue
            if row[2]:
                take(len(levels), row[4:])
                taken += 1
            if row[3] and len(levels) != depth_max:
                levels.append(children(row[1]))
            if (read := read + 1) % 64 == 0:
                await slices.next()
    await index.node.settled()


class Listing:
    """A compact list of items as (depth, id) pairs, which takes 20 bytes per item."""

    def __init__(self) -> None:
        self._packed = bytearray()

    def add(self, depth: int, node: WorknodeId) -> None:
        self._packed += _LISTED.pack(depth, node)

    def __len__(self) -> int:
        return len(self._packed) // _LISTED.size

    def __iter__(self) -> Iterator[tuple[int, WorknodeId]]:
        return _LISTED.iter_unpack(self._packed)


async def descendants(
    node: Node,
    root: WorknodeId,
    hint: Where = EVERYTHING,
    *,
    depth_max: int | None = None,
    limit: int | None = None,
    internal_files: bool = True,
) -> Listing:
    """
    Return a consistent snapshot of the descendants of *root*, in depth-first order.

    Those that do not match the SQL condition *hint* may be left out, so the caller must still
    filter the result, and cannot combine a hint with a *limit*. While the search index is far
    behind, the replica is read directly if that is quick.
    """
    listing = Listing()
    index = await ready_index(node)
    if index is None and _is_large(node.replica.store, root):
        index = await current_index(node)
    if index is not None:
        await visit(
            index,
            root,
            "id",
            lambda depth, row: listing.add(depth, row[0]),
            where=hint if internal_files else hint & NOT_INTERNAL,
            depth_max=depth_max,
            limit=limit,
        )
        return listing
    store = node.replica.store
    for depth, item in walk(store, root, depth_max=depth_max):
        if len(listing) == limit:
            break
        if internal_files or not is_internal(store, item):
            listing.add(depth, item)
    return listing


def _is_large(store: Store, root: WorknodeId) -> bool:
    """Whether the subtree at *root* may have too many finished tasks to read without the index."""
    if len(store.worknodes.finished) <= _WALKED_MAX:
        return False
    count = 0
    pending = [root]
    while pending:
        children = store.tree.family(pending.pop())
        if (count := count + len(children)) > _WALKED_MAX:
            return True
        pending += children
    return False
