"""
Orphans: work that an archiving has hidden, although its author had not seen that work.

An item is an orphan if it was created in an archived subtree, or moved there, and no archiving of
that subtree had seen this. So is an open task with an edit that no archiving had seen. All of it
is derived from the causal order of entries, so every node finds the same orphans, whatever the
clocks say. Archiving the item again, or moving it out, ends that.

The index is incremental: a query costs what has changed since the last one, plus the orphans.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from itertools import takewhile
from typing import Literal, NamedTuple

from capability.entry import LANE_DATA
from capability.ids import TRASH, NodeKey, WorknodeId
from crdt.cells import DotCell, RegisterCell, dot_entry
from crdt.classes import define, field
from crdt.tree import Move
from mesh.replica.state.causality import seen_before
from mesh.replica.state.entry_store import EntryStore
from mesh.worknode.backlog.task import row_of
from mesh.worknode.items.view import HIDDEN
from mesh.worknode.lifecycle.facts import Queued
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lookup.names import ancestors_of, is_archived
from mesh.worknode.outputs.files import INTERNAL_ROLES, files_of
from mesh.worknode.resumption.pruned import erased_above, is_restated
from mesh.worknode.state.store import Store


class Missed(NamedTuple):
    """A write that an archiving had not seen, and the number of its entry."""

    act: Literal["created", "moved", "edited", "reopened"]
    entry: int


class _Orphan(NamedTuple):
    #: The creations and moves that have put the item itself into the subtree.
    placements: list[Missed]
    #: Of an open task: the writes that raced with its archiving. Their authors got no warning.
    races: list[Missed]


@define
class _Threshold:
    """What is known of an answer that is no up to some seq of one log, and yes from then on."""

    last_no: float = -math.inf
    first_yes: float = math.inf

    def answer(self, seq: int, ask: Callable[[], bool | None]) -> bool | None:
        if not self.last_no < seq < self.first_yes:
            return seq >= self.first_yes
        answer = ask()
        if answer is True:
            self.first_yes = seq
        elif answer is False:
            self.last_no = seq
        return answer


@define
class OrphanIndex:
    """The orphans of one replica's state. Make a new index if its store is replaced."""

    entry_store: EntryStore
    store: Store = field(init=False)
    _orphans: dict[WorknodeId, _Orphan] = field(factory=dict)
    _changed: set[WorknodeId] = field(init=False, repr=False)
    #: Whether an answer has depended on an entry that is yet to arrive, or to be sealed.
    _is_undecided: bool = False
    #: By archiving and author, for one query. A search of the log costs much more than an item.
    _unseen: defaultdict[tuple[int, NodeKey], _Threshold] = field(
        factory=lambda: defaultdict(_Threshold), repr=False
    )
    _informed: defaultdict[tuple[int, NodeKey], _Threshold] = field(
        factory=lambda: defaultdict(_Threshold), repr=False
    )

    def __attrs_post_init__(self) -> None:
        self.store = self.entry_store.store
        self._changed = self.store.follow_rarely()
        self._changed.update(self.store.tree.family(TRASH))

    def find(self) -> list[WorknodeId]:
        """Return the orphans, sorted by id. Those whose parent is an orphan are left out."""
        self._refresh()
        return sorted(it for it in self._orphans if self.store.parent(it) not in self._orphans)

    def open_tasks(self, under: WorknodeId = TRASH) -> dict[WorknodeId, list[Missed]]:
        """Return the open tasks at and below *under* that have raced with their archiving."""
        self._refresh()
        return {
            task: orphan.races
            for task, orphan in sorted(self._orphans.items())
            if orphan.races and under in {task, *ancestors_of(self.store, task)}
        }

    def entries(self) -> frozenset[int]:
        """Return the entries of which a pruning must remember who had seen them."""
        self._refresh()
        missed = (write for it in self._orphans.values() for write in (*it.placements, *it.races))
        return frozenset(write.entry for write in missed)

    def _refresh(self) -> None:
        store = self.store
        # Reading the tree applies queued moves, which may change more items.
        tree = store.tree
        todo = [item for item in self._changed if is_archived(store, item)]
        self._changed.clear()
        # A new file is an edit of its task.
        items = {*self._orphans, *filter(None, map(tree.parent, todo))} - {TRASH}
        walked = set[WorknodeId]()
        while todo:
            if (item := todo.pop()) not in walked:
                walked.add(item)
                todo += tree.family(item)
        self._orphans = {}
        for item in items | walked:
            self._is_undecided = False
            if (orphan := self._orphan(item)) is not None:
                self._orphans[item] = orphan
            if self._is_undecided:
                self._changed.add(item)
        self._unseen.clear()
        self._informed.clear()

    def _orphan(self, item: WorknodeId) -> _Orphan | None:
        store = self.store
        if not store.exists(item) or not is_archived(store, item):
            return None
        path = [item, *takewhile(TRASH.__ne__, ancestors_of(store, item))]
        archivings = [move for move in self._moves(path[-1]) if move.parent == TRASH]

        def missed(writes: Iterable[Missed]) -> list[Missed]:
            return [it for it in writes if all(self._has_missed(by, it.entry) for by in archivings)]

        creations = [Missed("created", dot_entry(at)) for at in store.worknodes[item].creates]
        # Two machines may create one item by its key, and it is enough to have seen either.
        creations = creations if missed(creations) == creations else []
        placements = [*creations, *missed(self._arrivals(item))] if len(path) > 1 else []
        races = []
        row = row_of(store, item)
        if row is not None and row.is_task and row.is_open and row.part is None:
            moves = (write for above in path for write in self._arrivals(above))
            # A trigger repeats what its author has ordered, which the archiving is meant to stop.
            writes = [*(() if row.trigger else creations), *missed([*moves, *self._edits(item)])]
            races = [it for it in writes if self._has_raced(it.entry, path)]
        if races and (checked_task(store, item) or erased_above(store, item)):
            races = []
        return _Orphan(placements, races) if placements or races else None

    def _moves(self, item: WorknodeId) -> Iterable[Move[WorknodeId]]:
        record = self.store.worknodes.get(item)
        return () if record is None else record.moves.values()

    def _arrivals(self, item: WorknodeId) -> Iterator[Missed]:
        for move in self._moves(item):
            if move.parent != TRASH and (entry := self._entry_of(move)):
                yield Missed("moved", entry)

    def _edits(self, task: WorknodeId) -> Iterator[Missed]:
        store = self.store
        record = store.worknodes[task]
        files = (it.id for it in files_of(store, task) if it.role not in INTERNAL_ROLES)
        dots = [at for file in files for at in store.worknodes[file].creates]
        for (_, name, _), cell in record.cells.items():
            if not name.startswith(HIDDEN) and name not in {"status", "progress"}:
                dots += cell.dots if isinstance(cell, DotCell) else ()
                dots += [cell.dot] if isinstance(cell, RegisterCell) else ()
        # A write has the number 0 until it enters the log.
        not_edits = {0, *map(dot_entry, record.creates)}
        reopenings = (dot_entry(it.dot) for it in history_of(store, task).of(Queued))
        yield from (Missed("reopened", it) for it in reopenings if it not in not_edits)
        yield from (Missed("edited", it) for it in sorted(set(map(dot_entry, dots)) - not_edits))

    def _has_raced(self, entry: int, path: list[WorknodeId]) -> bool:
        """Whether an entry's author had not seen a move that keeps *path* in the archive."""
        keys = {self.store.tree.effective_move_key(item) for item in path}
        moves = (move for item in path for move in self._moves(item))
        *inner, archiving = (move for move in moves if move.key in keys)
        if is_restated(archiving):
            return True
        if (archived := self._entry_of(archiving)) is None:
            return False
        # A move into the archive by an author who has seen the archiving is an archiving too.
        moved = filter(None, map(self._entry_of, inner))
        hidings = [archived, *(it for it in moved if self._has_seen(it, archived))]
        return any(
            it != entry and not self._has_seen(entry, it) and not self._has_seen(it, entry)
            for it in hidings
        )

    def _entry_of(self, move: Move[WorknodeId]) -> int | None:
        """Return None while the move's entry is not sealed."""
        entry_id = move.key[3]
        assert isinstance(entry_id, bytes)
        entry: int | None = self.entry_store.table.number.get(entry_id)
        self._is_undecided |= entry is None
        return entry

    def _has_missed(self, archiving: Move[WorknodeId], entry: int) -> bool:
        """After a pruning, that is known only of late entries and of its `entries`."""
        if is_restated(archiving):
            return True
        if (archived := self._entry_of(archiving)) is None:
            return False
        entry_store = self.entry_store
        author, seq = entry_store.table.authors[entry], entry_store.table.seqs[entry]

        def is_unseen() -> bool | None:
            is_seen = seen_before(entry_store, archived, entry)
            return None if is_seen is None else not is_seen

        answer = self._unseen[archived, author].answer(seq, is_unseen)
        self._is_undecided |= answer is None and seq > entry_store.ledger.floor((author, LANE_DATA))
        return answer is True

    def _has_seen(self, later: int, earlier: int) -> bool:
        """In doubt it has not, so that a person is told."""
        table = self.entry_store.table
        threshold = self._informed[earlier, table.authors[later]]
        answer = threshold.answer(
            table.seqs[later], lambda: seen_before(self.entry_store, later, earlier) is True
        )
        return answer is True
