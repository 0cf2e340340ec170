"""
The usage of large subtrees, as a sum for each page of the index.

A page's sum is made when a query first needs it, and kept until a row of the page changes. So a
further query decodes only the pages with recent work.
"""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from mesh.core.bounded import put_newest
from mesh.features.agents.usage import UsageSum
from mesh.features.index.items import Item, State
from mesh.features.index.service import Index
from mesh.features.index.subtrees import first_key_of_page, inside, key_ranges
from mesh.features.index.tables import Previous
from mesh.operations.timeslice import query_slices

#: Subtrees whose sums are kept. Each takes 0.3 MB for a million items. A guess.
ROOTS_MAX: Final = 64
_TASKS: Final = f"""
    SELECT parent, facts FROM item NOT INDEXED WHERE key BETWEEN ? AND ? AND state > {State.OTHER}
"""

#: By the first key of a page: the last key that the page had, and its sum.
type _Pages = dict[int, tuple[int, UsageSum]]


class _Sums:
    """The sums of one node, by subtree."""

    def __init__(self, index: Index) -> None:
        self._index = index
        self._generation = index.generation
        self._by_root: dict[WorknodeId, _Pages] = {}
        index.observers.append(self._observe)

    def _observe(self, node: WorknodeId, item: Item, previous: Previous | None) -> None:
        if not self._by_root:
            return
        store = self._index.node.replica.store
        if store.tree.family(node):
            # It may have moved and come back since its last row, with a query in between.
            record = store.worknodes.get(node)
            if (record and record.moves) or (previous and previous.parent != item.parent):
                self._by_root.clear()
        if previous is not None and previous.key is not None:
            for pages in self._by_root.values():
                pages.pop(first_key_of_page(previous.key), None)

    def pages_of(self, root: WorknodeId) -> _Pages:
        if self._generation != self._index.generation:
            self._generation = self._index.generation
            self._by_root.clear()
        pages = self._by_root.get(root, {})
        put_newest(self._by_root, root, pages, ROOTS_MAX)
        return pages


async def usage_below(index: Index, root: WorknodeId) -> UsageSum:
    """Add up the counted runs of the descendants of *root*. Cost: O(pages + changed rows)."""
    node = index.node
    is_inside = inside(node.replica.store, root)
    slices = query_slices(node)
    # If a move discards these pages meanwhile, what this query still adds to them is not kept.
    pages = node.services.get(_Sums, lambda: _Sums(index)).pages_of(root)
    total = UsageSum()
    for first, last in key_ranges(index):
        if first not in pages or pages[first][0] != min(last, index.last_key):
            usage = UsageSum()
            for parent, data in index.rows(_TASKS, first, last):
                for run in index.facts(data).runs if is_inside(parent) else ():
                    if run.is_counted:
                        usage.add(run.used)
            pages[first] = min(last, index.last_key), usage
        total.merge(pages[first][1])
        await slices.next()
    await node.settled()
    return total
