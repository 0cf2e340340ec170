"""Queries over a subtree. They read the index in pages, and let other calls run in between."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache
from heapq import nlargest
from itertools import batched, groupby
from math import inf
from operator import itemgetter
from struct import Struct
from typing import Any, Final, NamedTuple

from capability.ids import WORKNODE_BYTES, WorknodeId
from mesh.features.index.items import State
from mesh.features.index.service import Index, current_index, ready_index
from mesh.features.index.spent import parameters
from mesh.node.node import Node
from mesh.operations.timeslice import query_slices
from mesh.worknode.items.view import walk
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.outputs.files import is_internal
from mesh.worknode.state.store import Store

#: Rows that one statement reads: one or two milliseconds.
PAGE_ROWS: Final = 1_024
#: Rows that a walk reads at first, and between two checks of the clock.
_STEP_ROWS: Final = 64
#: A scan passes over this many rows in the time in which a walk reads one. Measured.
_SCANNED_PER_WALKED: Final = 16
#: And this many in the time in which one is found by its parent.
_SCANNED_PER_LOOKED_UP: Final = 4
#: The matches of a scan that are sorted in memory: 5 MB, and about 20 ms.
_SORTED_MAX: Final = 20_000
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
_CREATED: Final = Where("kind != ''")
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


def small_subtree(index: Index, root: WorknodeId) -> list[WorknodeId] | None:
    """Return the items at and below *root*, if reading their rows is quicker than a scan."""
    size_max = min(PAGE_ROWS, index.last_key // _SCANNED_PER_LOOKED_UP)
    return subtree_within(index.node.replica.store, root, size_max)


def subtree_within(store: Store, root: WorknodeId, size_max: int) -> list[WorknodeId] | None:
    """Return the items at and below *root*; None if they are more than *size_max*."""
    subtree = [root]
    for member in subtree:
        children = store.tree.family(member)
        if len(subtree) + len(children) > size_max:
            return None
        subtree.extend(children)
    return subtree


def page_of(keys: tuple[int, int]) -> Where:
    return Where("key BETWEEN ? AND ?", keys)


def own_page(index: Index, root: WorknodeId) -> Where | None:
    """Return a condition that finds the descendants of *root* without a scan, if they are few."""
    if (subtree := small_subtree(index, root)) is None:
        return None
    parents = tuple(filter(index.node.replica.store.tree.family, subtree))
    return Where(f"key IN (SELECT key FROM item WHERE parent IN ({parameters(parents)}))", parents)


def pages_below(index: Index, root: WorknodeId, where: Where) -> Iterator[Where]:
    """Divide *where* into pages that cover the descendants of *root*, and perhaps other items."""
    own = own_page(index, root)
    return (page & where for page in ([own] if own else map(page_of, key_ranges(index))))


async def scan(
    index: Index, root: WorknodeId, columns: str, where: Where, take: Callable[..., object]
) -> None:
    """
    Call *take* with the index *columns* of each descendant of *root* that matches *where*.

    The order is unspecified.
    """
    is_inside = inside(index.node.replica.store, root)
    slices = query_slices(index.node)
    for page in pages_below(index, root, where):
        query = f"SELECT parent, {columns} FROM item NOT INDEXED WHERE {page.sql}"
        for parent, *row in index.rows(query, *page.values):
            if is_inside(parent):
                take(*row)
        await slices.next()
    await index.node.settled()


async def latest_ended(
    index: Index, root: WorknodeId, where: Where, limit: int, *, time: str = "ended_ms"
) -> tuple[int, list[tuple[int, WorknodeId]]]:
    """
    Count the descendants of *root* that match *where*, and find the last ones to finish.

    Return the count, and up to *limit* (end time in ms, id) pairs, the latest first. *time* is an
    SQL expression that replaces the end time.
    """
    is_inside = inside(index.node.replica.store, root)
    slices = query_slices(index.node)
    source = "FROM item NOT INDEXED WHERE"
    count = 0
    pages = []
    latest = list[tuple[int, WorknodeId]]()
    for page in pages_below(index, root, where):
        query = f"SELECT parent, count(*), max({time}) {source} {page.sql} GROUP BY parent"
        if groups := [row for row in index.rows(query, *page.values) if is_inside(row[0])]:
            count += sum(row[1] for row in groups)
            pages.append((max(row[2] for row in groups), page))
        await slices.next()
    for last_ms, page in sorted(pages, key=itemgetter(0), reverse=True):
        if len(latest) == limit and (not latest or last_ms < latest[-1][0]):
            break
        rows = index.rows(f"SELECT parent, {time}, id {source} {page.sql}", *page.values)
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


#: The `place` of each item on the way from a root to a descendant. It sorts like the tree.
type _Position = tuple[bytes, ...]


class _Positions:
    """Finds where items are below a root, by the rows of the index."""

    def __init__(self, index: Index, root: WorknodeId) -> None:
        self._index = index
        self._known: dict[WorknodeId | None, _Position | None] = {root: (), None: None}

    def of(self, item: WorknodeId | None) -> _Position | None:
        """Return None for an item outside the root."""
        places: dict[WorknodeId | None, bytes] = {}
        # While a move is only partly indexed, the rows may form a cycle.
        while item not in self._known and item not in places:
            rows = self._index.rows("SELECT parent, place FROM item WHERE id = ?", item)
            parent, places[item] = rows[0] if rows else (None, b"")
            item = parent
        position = self._known.get(item)
        for below, place in reversed(places.items()):
            position = self._known[below] = None if position is None else (*position, place)
        return position


class _Walk:
    """The rows below a root, depth first, from after the one at `position`."""

    def __init__(self, index: Index, columns: str, where: Where, depth_max: int | None) -> None:
        self._index = index
        self._query = (
            f"SELECT place, id, {where.sql}, "
            f"EXISTS (SELECT 1 FROM item AS child WHERE child.parent = item.id), {columns} "
            "FROM item WHERE parent = ? AND place > ? ORDER BY place LIMIT ?"
        )
        self._values = where.values
        self._depth_max = inf if depth_max is None else depth_max
        self._levels: list[Iterator[Sequence[Any]]] = []
        self.position: list[bytes] = []

    def begin(self, root: WorknodeId, after: _Position) -> None:
        parent = root
        for place in after:
            self._descend(parent, place)
            query = "SELECT id FROM item WHERE parent = ? AND place = ?"
            [(parent,)] = self._index.rows(query, parent, place)
        self._descend(parent, b"")
        self.position = list(after)

    def _descend(self, parent: WorknodeId, after_place: bytes) -> None:
        if len(self._levels) < self._depth_max:
            self._levels.append(self._children(parent, after_place))

    def _children(self, parent: WorknodeId, place: bytes) -> Iterator[Sequence[Any]]:
        count = min(_STEP_ROWS, PAGE_ROWS)
        while True:
            page = self._index.rows(self._query, *self._values, parent, place, count)
            yield from page
            if len(page) < count:
                return
            place = page[-1][0]
            count = min(2 * count, PAGE_ROWS)

    def __iter__(self) -> Iterator[Sequence[Any] | None]:
        """Yield the columns of each row that matches, and None for any other."""
        while self._levels:
            if (row := next(self._levels[-1], None)) is None:
                self._levels.pop()
                continue
            self.position[len(self._levels) - 1 :] = row[:1]
            if row[3]:
                self._descend(row[1], b"")
            yield row[4:] if row[2] else None


async def visit(
    index: Index,
    root: WorknodeId,
    columns: str,
    take: Callable[[int, Sequence[Any]], object],
    *,
    where: Where = EVERYTHING,
    depth_max: int | None = None,
    limit: int | None = None,
    after: WorknodeId | None = None,
) -> bool:
    """
    Call *take* with the depth and index *columns* of each matching descendant, depth first.

    It walks the tree, which suits a small subtree and frequent matches. Once the rows that did not
    match have cost as much as a scan of the whole table, it finds the rest by such a scan.
    The index does not change meanwhile, so a concurrent move cannot hide or duplicate an item.

    With *after*, it begins after that item, and returns False if that is no descendant.
    """
    where = _CREATED & where
    slices = query_slices(index.node)
    walk = _Walk(index, columns, where, depth_max)
    misses_left = max(_STEP_ROWS, index.last_key // _SCANNED_PER_WALKED)
    taken = 0
    async with index.read_lock:
        start = () if after is None else _Positions(index, root).of(after)
        if not start and after is not None:
            return False
        walk.begin(root, start or ())
        for number, row in enumerate(walk if limit != 0 else (), 1):
            if row is None:
                misses_left -= 1
            else:
                take(len(walk.position), row)
                if (taken := taken + 1) == limit:
                    break
            is_slow = row is None and misses_left == 0 and depth_max is None
            if is_slow and (found := await _few_matches(index, root, columns, where)) is not None:
                rest = found[bisect_right(found, tuple(walk.position), key=itemgetter(0)) :]
                wanted = rest[: None if limit is None else limit - taken]
                for matches in batched(wanted, _STEP_ROWS, strict=False):
                    for position, match in matches:
                        take(len(position), match)
                    await slices.next()
                break
            if number % _STEP_ROWS == 0:
                await slices.next()
    await index.node.settled()
    return True


async def _few_matches(
    index: Index, root: WorknodeId, columns: str, where: Where
) -> list[tuple[_Position, Sequence[Any]]] | None:
    """Return the matching descendants in the order of the tree; None if there are too many."""
    query = (
        f"SELECT parent, place, {columns} FROM item NOT INDEXED "
        f"WHERE key BETWEEN ? AND ? AND ({where.sql})"
    )
    positions = _Positions(index, root)
    slices = query_slices(index.node)
    found: list[tuple[_Position, Sequence[Any]]] = []
    read = 0
    for keys in key_ranges(index):
        rows = index.rows(query, *keys, *where.values)
        if (read := read + len(rows)) > _SORTED_MAX:
            return None
        for parent, children in groupby(rows, itemgetter(0)):
            if (above := positions.of(parent)) is not None:
                found += [((*above, row[1]), row[2:]) for row in children]
        await slices.next()
    return sorted(found, key=itemgetter(0))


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
