"""
The memory index: full-text search over decisions, errors and notes.

Like the backlog, it follows the store incrementally. The index is an in-memory SQLite database
derived from the replica, so it needs no persistence or repair.
"""

from __future__ import annotations

import re
import sqlite3
import weakref
from collections.abc import Callable, Iterable, Iterator
from heapq import nlargest
from typing import Final, TypeAlias

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.classes import define, field
from mesh.node.node import Node
from mesh.operations.timeslice import READ_AT_ONCE, TimeSlices
from mesh.replica.replica import Replica
from mesh.worknode.backlog import Backlog
from mesh.worknode.error_fingerprint import ALIKE, likeness, words_of
from mesh.worknode.fuzzy_match import searchable
from mesh.worknode.names import is_archived
from mesh.worknode.reading import read_fields
from mesh.worknode.record import CLAIMABLE
from mesh.worknode.search_index import texts
from mesh.worknode.store import Store
from mesh.worknode.task_state import COMPLETED

#: Kinds that are searchable.
KINDS: Final = frozenset({"decision", "issue", "document", "report"})
#: Kinds that are listed but not searchable.
LISTED: Final = frozenset({"message", "alert"})
#: Maximum number of best full-text matches that are compared word by word. An estimate.
CANDIDATES_MAX: Final = 200
#: Recently completed tasks to track, with a margin for archived ones.
ENDED_MAX: Final = 64
#: Maximum number of terms per query.
QUERY_WORDS_MAX: Final = 32
_WORD: Final = re.compile(r"\w+")
#: Thai, Japanese, Chinese and Korean, in which spaces do not separate all words.
_UNSPACED: Final = re.compile("[\u0e00-\u0e7f\u3040-\u30ff\u3400-\u9fff\uac00-\ud7af]")
_TABLE: Final = (
    "CREATE VIRTUAL TABLE words USING fts5(title, text, error, "
    "tokenize = 'porter unicode61 remove_diacritics 2')"
)
#: Whether the caller may see a Worknode; see `Context.can_see`.
Visible: TypeAlias = Callable[[WorknodeId], bool]


def _spaced(text: str) -> str:
    """Make each character of an unspaced script a token, so that a word is found as a phrase."""
    return _UNSPACED.sub(r" \g<0> ", searchable(text))


@define(eq=False)
class MemoryIndex:
    """The memory index of one store."""

    store: Store
    #: Creation timestamps by kind and id.
    by_kind: dict[str, dict[WorknodeId, int]] = field(factory=dict, repr=False)
    #: Completion times of the latest tasks, cached because scanning all tasks is too slow.
    _ended: dict[WorknodeId, int] = field(factory=dict, repr=False)
    _changed: set[WorknodeId] = field(init=False, repr=False)
    _words: sqlite3.Connection = field(init=False, repr=False)
    _rows: dict[WorknodeId, int] = field(factory=dict, repr=False)
    _nodes: dict[int, WorknodeId] = field(factory=dict, repr=False)

    def __attrs_post_init__(self) -> None:
        self._changed = self.store.follow()
        self._changed.update(self.store.worknodes)
        # The garbage collector may close the connection from any thread.
        self._words = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)
        weakref.finalize(self, self._words.close)
        self._words.execute(_TABLE)

    async def refresh(self, replica: Replica, tasks: Backlog, turns: TimeSlices) -> None:
        """Index the Worknodes that have changed. Cost: O(changed)."""
        while not tasks.look_back(READ_AT_ONCE):
            await turns.next()
        while self._changed:
            self._read(replica, tasks, self._changed.pop())
            await turns.next()

    def _read(self, replica: Replica, tasks: Backlog, node: WorknodeId) -> None:
        creation = self.store.creation(node)
        if creation is not None and creation[1].kind in CLAIMABLE:
            self._read_task(tasks, node)
        if creation is None or creation[1].kind not in KINDS | LISTED:
            return
        self.by_kind.setdefault(creation[1].kind, {})[node] = creation[1].hlc
        if creation[1].kind in LISTED:
            return
        row = self._rows.get(node)
        if row is None:
            row = self._rows[node] = len(self._rows) + 1
            self._nodes[row] = node
        self._words.execute("DELETE FROM words WHERE rowid = ?", (row,))
        reader = read_fields(replica, node)
        title, error = (reader.register(NS_PLAIN, name) for name in ("title", "error"))
        marks = " ".join(words_of(error)) if isinstance(error, str) else ""
        self._words.execute(
            "INSERT INTO words(rowid, title, text, error) VALUES (?, ?, ?, ?)",
            (
                row,
                _spaced(title) if isinstance(title, str) else "",
                _spaced("\n".join(texts(reader))),
                marks,
            ),
        )

    def _read_task(self, tasks: Backlog, node: WorknodeId) -> None:
        tasks.refresh()
        row = tasks.row(node)
        self._ended.pop(node, None)
        if row is not None and row.status == COMPLETED:
            self._ended[node] = row.ended_ms
            if len(self._ended) > 2 * ENDED_MAX:
                last = nlargest(ENDED_MAX, self._ended, key=self._ended.__getitem__)
                self._ended = {task: self._ended[task] for task in last}

    # -- asking ---------------------------------------------------------------------------------

    def latest(self, kinds: Iterable[str], count: int, visible: Visible) -> list[WorknodeId]:
        """Return the newest unarchived Worknodes of these kinds."""
        known = {n: at for kind in kinds for n, at in self.by_kind.get(kind, {}).items()}
        # Try a small sample first: checking every record for being archived would cost more.
        for some in (4 * count, len(known)):
            newest = nlargest(some, known, key=known.__getitem__)
            found = [node for node in newest if visible(node) and not is_archived(self.store, node)]
            if len(found) >= count or some >= len(known):
                break
        return found[:count]

    def ended(self, count: int, visible: Visible = lambda _: True) -> list[WorknodeId]:
        """Return the most recently completed tasks that are not archived."""
        last = sorted(self._ended, key=self._ended.__getitem__, reverse=True)
        return [task for task in last if visible(task) and not is_archived(self.store, task)][
            :count
        ]

    def search(
        self, text: str, kinds: Iterable[str], limit: int, visible: Visible
    ) -> list[WorknodeId]:
        """Return the records that match the most words of *text*, best first."""
        wanted = frozenset(kinds)
        found = self._matching(
            "{title text}", [_spaced(word) for word in _WORD.findall(text)], prefix="*"
        )
        return [node for node in found if self._kind(node) in wanted and visible(node)][:limit]

    def alike(
        self, replica: Replica, text: str, limit: int, visible: Visible
    ) -> list[tuple[float, WorknodeId]]:
        """Return errors similar to *text* with their scores, most similar first."""
        marks = words_of(text)
        found = []
        for node in filter(visible, self._matching("error", marks)):
            error = read_fields(replica, node).register(NS_PLAIN, "error")
            found.append((likeness(marks, words_of(error)) if isinstance(error, str) else 0, node))
        return nlargest(limit, (one for one in found if one[0] >= ALIKE), key=lambda one: one[0])

    def _kind(self, node: WorknodeId) -> str:
        creation = self.store.creation(node)
        return creation[1].kind if creation is not None else ""

    def _matching(
        self, column: str, words: Iterable[str], *, prefix: str = ""
    ) -> Iterator[WorknodeId]:
        # Quote each word so that it cannot be read as a query operator.
        asked = " OR ".join(f'"{word}"{prefix}' for word in list(words)[:QUERY_WORDS_MAX])
        if not asked:
            return
        rows = self._words.execute(
            "SELECT rowid FROM words WHERE words MATCH ? ORDER BY bm25(words, 4.0) LIMIT ?",
            (f"{column} : ({asked})", CANDIDATES_MAX),
        ).fetchall()
        for (row,) in rows:
            if not is_archived(self.store, self._nodes[row]):
                yield self._nodes[row]


async def recollection(node: Node, turns: TimeSlices | None = None) -> MemoryIndex:
    """Return the up-to-date memory index of *node*."""
    replica = node.replica
    found = node.services.find(MemoryIndex)
    if found is None or found.store is not replica.store:
        found = node.services.add(MemoryIndex(replica.store))
    await found.refresh(replica, node.tasks, turns or TimeSlices(node))
    return found
