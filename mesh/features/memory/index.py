"""The memory index: the queries for decisions, errors, notes and recently completed tasks."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from heapq import merge, nlargest
from itertools import islice
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.classes import define, field, frozen
from crdt.codec import INT_MAX
from mesh.features.index.items import MEMORY_KINDS, State, spaced
from mesh.features.index.service import Index, current_index, index_of
from mesh.features.index.subtrees import Where
from mesh.node.node import Node
from mesh.replica.replica import Replica
from mesh.worknode.items.view import kind_of
from mesh.worknode.lookup.names import is_archived
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.state.change_feed import ChangeFeed
from mesh.worknode.syntax.error_fingerprint import SIMILAR, fingerprint_of, fingerprint_similarity

#: Kinds that are searchable.
KINDS: Final = MEMORY_KINDS
#: Maximum number of best full-text matches that are compared word by word. An estimate.
CANDIDATES_MAX: Final = 200
#: Recently completed tasks that are reported. Twice as many are examined: some are archived.
ENDED_MAX: Final = 64
#: Maximum number of terms per query.
QUERY_WORDS_MAX: Final = 32
_WORD: Final = re.compile(r"\w+")
_PAGE_ROWS: Final = 128
#: Whether the caller may see an item; see `Context.can_see`.
type Visible = Callable[[WorknodeId], bool]


@frozen
class MemoryIndex:
    """
    Searches of the local index for decisions, errors, notes, messages and completed tasks.

    Archived items are left out.
    """

    index: Index

    def latest(self, kinds: Iterable[str], count: int, visible: Visible) -> list[WorknodeId]:
        """Return the ids of the *count* newest visible items whose type is in *kinds*."""
        conditions = (Where(f"state = {State.OTHER} AND kind = ?", (kind,)) for kind in kinds)
        rows = merge(*(self._newest("created_hlc", where) for where in conditions), reverse=True)
        return self._first(rows, count, visible)

    def ended(self, count: int, visible: Visible = lambda _: True) -> list[WorknodeId]:
        """Return the most recently completed tasks."""
        completed = f"state > {State.OTHER} AND +state IN ({State.UNAPPROVED}, {State.DONE})"
        rows = islice(
            self._newest("ended_ms", Where(f"{completed} AND NOT is_internal")), 2 * ENDED_MAX
        )
        return self._first(rows, count, visible)

    def _newest(self, column: str, where: Where) -> Iterator[tuple[int, int, WorknodeId]]:
        query = (
            f"SELECT {column}, key, id FROM unheld "
            f"WHERE {where.sql} AND ({column}, key) < (?, ?) "
            f"ORDER BY {column} DESC, key DESC LIMIT {_PAGE_ROWS}"
        )
        last = INT_MAX, INT_MAX
        while rows := self.index.rows(query, *where.values, *last):
            yield from rows
            last = rows[-1][:2]

    def _first(
        self, rows: Iterable[tuple[int, int, WorknodeId]], count: int, visible: Visible
    ) -> list[WorknodeId]:
        store = self.index.node.replica.store
        nodes = (node for _, _, node in rows if visible(node) and not is_archived(store, node))
        return list(islice(nodes, count))

    def search(
        self, text: str, kinds: Iterable[str], limit: int, visible: Visible
    ) -> list[WorknodeId]:
        """Return the decisions, errors or notes that best match the words of *text*, best first."""
        wanted = frozenset(kinds)
        matches = self._matching("{title text}", map(spaced, _WORD.findall(text)), prefix="*")
        return [node for node, kind in matches if kind in wanted and visible(node)][:limit]

    def similar_errors(
        self, replica: Replica, text: str, limit: int, visible: Visible
    ) -> list[tuple[float, WorknodeId]]:
        """Return errors similar to *text* with their scores, most similar first."""
        words = fingerprint_of(text)
        candidates = [node for node, _ in self._matching("error", words) if visible(node)]
        scored = []
        for node in candidates:
            error = read_fields(replica, node).register(NS_PLAIN, "error")
            scored.append(
                (
                    fingerprint_similarity(words, fingerprint_of(error))
                    if isinstance(error, str)
                    else 0,
                    node,
                )
            )
        return nlargest(
            limit, (pair for pair in scored if pair[0] >= SIMILAR), key=lambda pair: pair[0]
        )

    def _matching(
        self, column: str, words: Iterable[str], *, prefix: str = ""
    ) -> list[tuple[WorknodeId, str]]:
        # Quote each word so that it cannot be read as a query operator.
        terms = " OR ".join(f'"{word}"{prefix}' for word in islice(words, QUERY_WORDS_MAX))
        if not terms:
            return []
        rows = self.index.rows(
            "SELECT id, kind FROM words CROSS JOIN unheld ON unheld.key = words.rowid "
            "WHERE words MATCH ? ORDER BY bm25(words, 4.0), created_hlc DESC LIMIT ?",
            f"{column} : ({terms})",
            CANDIDATES_MAX,
        )
        return [row for row in rows if not is_archived(self.index.node.replica.store, row[0])]


async def memory_index(node: Node) -> MemoryIndex:
    """Update the node's index and return an object for searching decisions, errors and notes."""
    return MemoryIndex(await current_index(node, history=False))


@define(eq=False)
class _Changes:
    """Counts the changes to items of `KINDS`, and those that the search index is known to have."""

    feed: ChangeFeed = field(factory=ChangeFeed)
    count: int = 0
    #: The index's generation and `count` before the last refresh.
    indexed: tuple[int, int] | None = None


async def knowledge_index(node: Node) -> MemoryIndex:
    """
    Like `memory_index`, but current only for messages and the items of `KINDS`.

    Every attempt's brief asks for those. They rarely change, whereas a task always has.
    """
    await node.settled()
    changes = node.services.get(_Changes)
    index = index_of(node)
    store = node.replica.store
    if changes.feed.attach(store, rarely=True):
        changes.indexed = None
    # An item without a kind may have lost it in a revocation.
    changes.count += any(
        kind_of(store, item) in {*KINDS, "message", ""} for item in changes.feed.changed
    )
    changes.feed.changed.clear()
    count = changes.count
    if not index.is_open or index.needs_purge or changes.indexed != (index.generation, count):
        await current_index(node, history=False)
        changes.indexed = index.generation, count
    return MemoryIndex(index)
