"""
The store: the materialized state of all items, built from the valid operations.

The store knows local dots, but neither entries nor authority. The replica decides which operations
are valid, and applies each exactly once. All these updates commute, so the state is a function of
the set of applied operations. An item's origin is committed to by its id, so it
cannot conflict.

Source: Almeida, Shoker, Baquero, "Delta state replicated data types", JPDC 2018; Kleppmann et al.,
    "A highly-available move operation for replicated trees", TPDS 2021 (`crdt.tree`).
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import filterfalse, repeat
from typing import Final, NamedTuple, Protocol

from capability.columns import Registers
from capability.ids import TRASH, NodeKey, WorknodeId
from capability.member_scopes import MemberScopes
from capability.ops import NS_PLAIN, NS_WORK, OP_REGISTER
from capability.pruning import Manifest, PrunedKeys
from crdt.cells import (
    DOT_INDEX_BITS,
    REGISTER,
    Cell,
    CellKey,
    CounterCell,
    Dot,
    DotCell,
    RegisterCell,
    dot_entry,
    dot_index,
    new_cell,
)
from crdt.classes import define, field
from crdt.codec import Value
from crdt.tree import MovableTree, Move
from mesh.worknode.state.families import Families
from mesh.worknode.state.inheritance import Inheritance
from mesh.worknode.state.origin_index import OriginIndex
from mesh.worknode.state.origins import Origin, Origins
from mesh.worknode.state.page_store import PageStore
from mesh.worknode.state.record import (
    CLAIMABLE,
    STUB,
    Creation,
    Worknode,
    has_finished_flag,
    is_created,
    pack_record,
    unpack_creates,
    unpack_record,
    with_finished_flag,
)
from mesh.worknode.state.record_cache import RecordCache
from mesh.worknode.state.routine import Grade, grade_of, routine_kind
from mesh.worknode.state.siblings import Siblings
from mesh.worknode.state.task_state import EntryOrder, Step, TaskState

__all__ = ["Creation", "Origin", "Origins", "Store", "Told", "Worknode"]

#: Cell keys and parents that are interned. They come from peers, so there must be a limit. A guess.
_KEYS_MAX: Final = 4_096
#: Origins and moves that may be queued, so that one undo and redo serves them all. A guess.
_TREE_WAITING_MAX: Final = 4_096
#: The field whose writes are also task operations.
STATUS: Final = (NS_WORK, "status")
#: The field whose current value is also gossiped outside the log; see `mesh.swarm.progress`.
PROGRESS: Final = (NS_WORK, "progress")
#: On a task that has restarted: the era of its latest restart, in hexadecimal. See
#: `mesh.worknode.resumption.parts`.
RESTARTED: Final = (NS_PLAIN, "_restarted")

#: One node's current progress: task → (stamp, percent).
type Reported = dict[WorknodeId, tuple[int, int]]


class Told(NamedTuple):
    """The index of `mesh.worknode.resumption.task_messages`, and the changes that it lacks."""

    changed: set[WorknodeId]
    by_recipient: dict[WorknodeId, set[WorknodeId]]
    #: By message, the readers that profiles name, each with its machine.
    readers: dict[WorknodeId, set[tuple[NodeKey, str]]]


class Finder(Protocol):
    """
    Lookups of items by name or label in an external index, to avoid reading every task.

    A result may include false positives, so the caller verifies it. None means that the index is
    unable to answer.
    """

    def named(self, parent: WorknodeId, name: str) -> set[WorknodeId] | None:
        """Return the children of *parent* whose path component (title) is *name*."""

    def labelled(self, label: str) -> Iterator[WorknodeId] | None:
        """Return the tasks that have this label."""


@define
class Store:
    """
    The state of all items on one replica.

    `order` and `dot_id` convert local dots to values that all replicas agree on, for breaking ties
    and for hashing.
    """

    root: WorknodeId
    order: EntryOrder
    dot_id: Callable[[Dot], bytes]
    origins: OriginIndex = field(init=False)
    worknodes: RecordCache[Worknode] = field(init=False)
    #: `worknodes.hot()`, from which the most frequent reads take a record without a call.
    _hot: Mapping[WorknodeId, Worknode] = field(init=False, repr=False, eq=False)
    _tree: MovableTree[WorknodeId] = field(factory=MovableTree)
    dirty: set[WorknodeId] = field(factory=set)
    #: What other nodes have gossiped. It is neither stored nor hashed.
    reported: dict[NodeKey, Reported] = field(factory=dict, repr=False, eq=False)
    #: Redacted secrets that were read from the log, by pointer; see
    #: `mesh.worknode.syntax.redaction`.
    secrets: dict[bytes, str] = field(factory=dict, repr=False, eq=False)
    told: Told | None = field(default=None, repr=False, eq=False)
    #: The whole values of the fields that this node's profile has in parts. They are not stored.
    undivided: dict[str, Value] = field(factory=dict, repr=False, eq=False)
    #: This node's key, for the limits that only it observes.
    author: NodeKey = NodeKey(b"")
    #: The ledger's record of where members' system folders may be.
    scopes: MemberScopes = field(factory=lambda: MemberScopes(TRASH), repr=False, eq=False)
    #: Finished tasks that may have bypassed a gate, or have a rest. `unfinished` includes them.
    still_indexed: set[WorknodeId] = field(factory=set, repr=False, eq=False)
    #: How often origins were forgotten; indexes that follow their order then start again.
    forgotten: int = 0
    #: The manifest of the latest pruning, and its keys.
    manifest: Manifest | None = field(default=None, repr=False, eq=False)
    #: The parts of its notes that this node reads. It is replaced when a key opens more.
    notes: Mapping[str, Sequence[bytes]] = field(factory=dict, repr=False, eq=False)
    pruned_keys: PrunedKeys = field(factory=PrunedKeys, repr=False, eq=False)
    finder: Finder | None = field(default=None, repr=False, eq=False)
    inheritance: Inheritance = field(factory=Inheritance, repr=False, eq=False)
    _followers: list[set[WorknodeId]] = field(factory=list, repr=False, eq=False)
    _rare_followers: list[set[WorknodeId]] = field(factory=list, repr=False, eq=False)
    _lasting_followers: list[set[WorknodeId]] = field(factory=list, repr=False, eq=False)
    _next_followers: list[set[WorknodeId]] = field(factory=list, repr=False, eq=False)
    _eviction_followers: list[set[WorknodeId]] = field(factory=list, repr=False, eq=False)
    #: The grades of the pages evicted since the start. Older pages count as notable.
    _page_grades: dict[int | None, Grade] = field(factory=dict, repr=False, eq=False)
    _parents: dict[WorknodeId, WorknodeId] = field(factory=dict, repr=False, eq=False)
    _keys: dict[CellKey, CellKey] = field(factory=dict, repr=False)
    _queued_origins: list[tuple[WorknodeId, WorknodeId]] = field(factory=list, repr=False)
    _queued_moves: list[Move[WorknodeId]] = field(factory=list, repr=False)
    _siblings: Siblings = field(factory=Siblings, repr=False, eq=False)
    _families: Families = field(factory=Families, repr=False, eq=False)
    #: The moves applied since the last call of `displaced`.
    _joined: list[Move[WorknodeId]] = field(factory=list, repr=False, eq=False)

    def __attrs_post_init__(self) -> None:
        self.worknodes = RecordCache(partial(pack_record, order=self.order), unpack_record)
        self._hot = self.worknodes.hot()
        self.origins = OriginIndex(self.pages)

    @property
    def pages(self) -> PageStore:
        """The parts of the state that are kept on disk."""
        return self.worknodes.finished.pages

    @property
    def tree(self) -> MovableTree[WorknodeId]:
        """
        The item tree, with all queued moves applied. Moved items are marked as changed.

        A move with an old timestamp undoes and redoes all later ones, and any member can write one.
        Moves are therefore queued until the tree is read, so that one redo serves them all.
        """
        if self._queued_origins or self._queued_moves:
            origins, self._queued_origins = self._queued_origins, []
            moves, self._queued_moves = self._queued_moves, []
            self._moved((*self._tree.births(origins), *self._tree.apply(moves)))
        return self._tree

    def _moved(self, nodes: Iterable[WorknodeId]) -> None:
        """Mark items as changed after their parent in the tree has changed."""
        for node in nodes:
            self.touch(node)
            self._touch_child(node)

    def _touch_child(self, node: WorknodeId) -> None:
        """Note that the place or the kind of an item among its siblings may have changed."""
        parent = self._tree.parent(node)
        self._siblings.touch(parent, node)
        self._families.touch(parent, node)

    def _limit_tree_queue(self) -> None:
        if len(self._queued_origins) + len(self._queued_moves) >= _TREE_WAITING_MAX:
            self.tree  # noqa: B018 - reading it applies the queued changes

    # -- origins --------------------------------------------------------------------------------

    def add_origin(self, node: WorknodeId, origin: Origin) -> bool:
        """
        Record the parent under which an item was created; return whether that was unknown.

        The caller must have verified that the item's id is the hash of this creation record
        (*origin*).
        """
        if node in self.origins:
            return False
        # Share one copy of a parent's id among its children.
        if len(self._parents) >= _KEYS_MAX:
            self._parents.clear()
        parent = self._parents.setdefault(origin.parent, origin.parent)
        self.origins[node] = Origin(parent, origin.key_class, origin.key)
        self._queued_origins.append((node, parent))
        self._limit_tree_queue()
        return True

    def forget_origins(self, gone: set[WorknodeId]) -> set[WorknodeId]:
        """
        Delete the creation records of the items *gone*; return the items that this affects.

        Those are the items created or ever moved below them, whose operations may have been
        authorized through the deleted records. Cost: O(those + moves), and the next reader rebuilds
        the index of ids.
        """
        below = self.tree.born_below(gone)
        for node in gone:
            del self.origins[node]
        self.forgotten += 1
        self._moved(self._tree.forget(gone))
        return below | {move.child for move in self._tree.moves() if move.parent in below}

    def authorization_origins(self, ahead: Mapping[WorknodeId, Origin] | None = None) -> Origins:
        """Return the origins for authorization, including those of planned creates (*ahead*)."""
        return Origins(self.root, self.origins, ahead or {})

    # -- joins ----------------------------------------------------------------------------------

    def touch(self, node: WorknodeId) -> Worknode:
        """Return an item's mutable record, creating it if absent, and mark it as changed."""
        record = self.worknodes.warm(node)
        if record is None:
            record = self.worknodes[node] = Worknode()
        record.history = None
        record.routine = None
        if node in self.inheritance.watched:
            self.inheritance.forget(node)
        self.dirty.add(node)
        for changed in self._followers:
            changed.add(node)
        return record

    def follow(self) -> set[WorknodeId]:
        """
        Return a set to which the store adds the id of every item changed from now on.

        The caller removes the ids that it has processed.
        """
        self._followers.append(set())
        return self._followers[-1]

    def follow_across_prunings(self) -> set[WorknodeId]:
        """Like `follow`, with a set that the store after a pruning goes on to feed."""
        self._lasting_followers.append(self.follow())
        return self._lasting_followers[-1]

    def follow_successor(self) -> set[WorknodeId]:
        """Like `follow`, for the store that a pruning is about to put in this one's place."""
        self._next_followers.append(set())
        return self._next_followers[-1]

    def succeed(self, old: Store, changed: Collection[WorknodeId]) -> None:
        """Take over from the store before a pruning, in which the *changed* items differed."""
        self.reported = old.reported
        self.finder = old.finder
        self._lasting_followers = old._lasting_followers
        self._followers += self._lasting_followers + old._next_followers
        for follower in self._lasting_followers:
            follower.update(changed)

    def feeds(self, changed: set[WorknodeId]) -> bool:
        """
        Whether *changed* came from this store's `follow`, and not from a store that it replaced.

        A follower that kept the store to compare it would keep a replaced one in memory.
        """
        return id(changed) in map(id, self._followers)

    def follow_rarely(self) -> set[WorknodeId]:
        """
        Like `follow`, for a caller that may not look for a long time.

        The store removes the items that it evicts from the set, unless they are archived.
        """
        self._rare_followers.append(self.follow())
        return self._rare_followers[-1]

    def follow_evictions(self) -> set[WorknodeId]:
        """
        Return a set to which the store adds the id of every task it evicts to disk from now on.

        The caller removes the ids that it has processed.
        """
        self._eviction_followers.append(set())
        return self._eviction_followers[-1]

    def evict(self, leaves: Mapping[WorknodeId, bytes], latest_hlc: int) -> None:
        """Move finished tasks from memory to disk; *leaves* maps each id to its state's hash."""
        grade = min(grade_of(self.worknodes[node]) for node in leaves)
        self.worknodes.evict(leaves, latest_hlc)
        pages = map(self.worknodes.finished.page_number, leaves)
        self._page_grades.update(dict.fromkeys(pages, grade))
        for evicted in self._eviction_followers:
            evicted.update(leaves)
        if self._rare_followers:
            unarchived = {node for node in leaves if not self._tree.is_ancestor(TRASH, node)}
            for changed in self._rare_followers:
                changed.difference_update(unarchived)

    def _stamp(self, node: WorknodeId, hlc: int, at: Dot) -> Worknode:
        record = self.touch(node)
        if (stamp := (hlc, at >> DOT_INDEX_BITS)) > record.updated:
            record.updated = stamp
        return record

    def create(self, node: WorknodeId, at: Dot, creation: Creation) -> None:
        """Apply a valid create operation."""
        self._stamp(node, creation.hlc, at).create(at, creation)
        # The order of siblings also depends on their creation.
        self._touch_child(node)

    def cell(self, node: WorknodeId, key: CellKey) -> Cell | None:
        """Return the CRDT state of one field of an item, for reading; None if never written."""
        record = self.worknodes.get(node)
        return None if record is None else record.cells.get(key)

    def register(self, node: WorknodeId, ns: int, name: str) -> RegisterCell | None:
        """Return the latest write to a single-valued field; None if it was never written."""
        record = self.worknodes.get(node)
        # This and `value` run often for each task, so they spare the call of the record's method.
        cell = None if record is None else record.cells.get((ns, name, REGISTER))
        return cell if isinstance(cell, RegisterCell) else None

    def value(self, node: WorknodeId, ns: int, name: str) -> Value:
        """Return the value of a single-valued field; None if it was never written."""
        record = self.worknodes.get(node)
        cell = None if record is None else record.cells.get((ns, name, REGISTER))
        return cell.value if isinstance(cell, RegisterCell) else None

    def _cell(self, record: Worknode, key: CellKey) -> Cell:
        cell = record.cells.get(key)
        if cell is None:
            cell = record.cells[self.key(key)] = new_cell(key[2])
        return cell

    def put(self, node: WorknodeId, key: CellKey, hlc: int, at: Dot, value: Value) -> None:
        """Apply a register write."""
        cells = self._stamp(node, hlc, at).cells
        if key not in cells:
            cells[self.key(key)] = RegisterCell(hlc, at, value)
            return
        cell = cells[key]
        assert isinstance(cell, RegisterCell)
        cell.put(hlc, at, value, self.order)

    def put_all(
        self,
        n: int,
        hlc: int,
        nodes: Sequence[WorknodeId],
        names: Sequence[str],
        columns: Registers,
    ) -> None:
        """
        Apply the register writes of one entry, like `put` for each but faster.

        Args:
            n: The entry's local number.
            hlc: Its timestamp; each write is older by its age.
            nodes: The table that the item column indexes.
            names: The table that the name column indexes.
            columns: The writes.
        """
        records = {at: self.touch(nodes[at]) for at in dict.fromkeys(columns.nodes)}
        pairs = set(zip(columns.spaces, columns.names, strict=True))
        keys: Iterable[CellKey]
        if len(pairs) == 1:
            ((ns, at),) = pairs
            keys = repeat(self.key((ns, names[at], REGISTER)), len(columns.names))
        else:
            fields = {(ns, at): self.key((ns, names[at], REGISTER)) for ns, at in pairs}
            keys = map(fields.__getitem__, zip(columns.spaces, columns.names, strict=True))
        base = n << DOT_INDEX_BITS
        rows = zip(columns.indexes, columns.nodes, columns.ages, keys, columns.values, strict=True)
        for index, at, age, key, value in rows:
            dot = base | index
            record = records[at]
            cells = record.cells
            stamp = hlc - age
            cell = cells.get(key)
            if cell is None:
                cells[key] = RegisterCell(stamp, dot, value)
            elif stamp > cell.hlc:  # type: ignore[union-attr]
                cell.hlc, cell.dot, cell.value = stamp, dot, value  # type: ignore[union-attr]
            else:
                cell.put(stamp, dot, value, self.order)  # type: ignore[union-attr,call-arg]
            if stamp >= record.updated[0]:
                record.updated = max(record.updated, (stamp, n))
            if key[1] == STATUS[1] and key[0] == STATUS[0]:
                record.step(Step(stamp, dot, OP_REGISTER, b"", 0, value, ()))

    def step(self, node: WorknodeId, step: Step) -> None:
        """Apply a task operation."""
        self._stamp(node, step.hlc, step.at).step(step)

    def task_state(self, node: WorknodeId) -> TaskState:
        """
        Return a task's current claim, result and status, for reading only.

        If the task was never claimed, its `status` field applies instead of the status here.
        """
        record = self.worknodes.get(node)
        return TaskState(self.order) if record is None else record.task_state(self.order)

    def key(self, key: CellKey) -> CellKey:
        """Intern a cell key: a million fields share about a hundred keys."""
        if key not in self._keys:
            if len(self._keys) >= _KEYS_MAX:
                self._keys.clear()
            self._keys[key] = key
        return self._keys[key]

    def add(self, node: WorknodeId, key: CellKey, hlc: int, at: Dot, value: Value) -> None:
        """Apply an operation that adds a value to a set, multi-value or append-only field."""
        cell = self._cell(self._stamp(node, hlc, at), key)
        assert isinstance(cell, DotCell)
        cell.add(hlc, at, value, self.dot_id)

    def kill(
        self,
        node: WorknodeId,
        key: CellKey,
        hlc: int,
        at: Dot,
        killed: Iterable[tuple[Dot | None, bytes]],
    ) -> None:
        """Apply the removals made by operation *at*, each a (local dot if known, global id)."""
        cell = self._cell(self._stamp(node, hlc, at), key)
        assert isinstance(cell, DotCell)
        for target, target_id in killed:
            cell.kill(target, target_id)

    def increment(self, node: WorknodeId, key: CellKey, hlc: int, at: Dot, amount: int) -> None:
        """Apply an increment, which may be negative, to a counter field of an item."""
        cell = self._cell(self._stamp(node, hlc, at), key)
        assert isinstance(cell, CounterCell)
        cell.put(amount)

    def move(self, moves: Iterable[tuple[Move[WorknodeId], int, Dot]]) -> None:
        """Apply operations that move items in the tree, each with its timestamp and id."""
        for item, hlc, at in moves:
            self._stamp(item.child, hlc, at).moves[item.key] = item
            self._queued_moves.append(item)
            self._joined.append(item)
        self._limit_tree_queue()

    # -- reapplying -----------------------------------------------------------------------------

    def clear(self, node: WorknodeId) -> None:
        """Discard an item's state, so that its operations can be applied again."""
        self.clear_all((node,))

    def clear_all(self, nodes: Iterable[WorknodeId]) -> None:
        """Clear several items, with a single undo and redo of moves."""
        moves: list[tuple[object, ...]] = []
        for node in nodes:
            record = self.worknodes.get(node)
            if record is not None:
                moves += record.moves
                self.worknodes[node] = Worknode()
                self.touch(node)
                self._touch_child(node)
        if moves:
            self._moved(self.tree.retract(moves))

    def replace_moves(
        self, renamed: Iterable[tuple[tuple[object, ...], Move[WorknodeId], int, Dot]]
    ) -> None:
        """Give tree moves their final sort keys, once their entry is signed and has an id."""
        items = list(renamed)
        if not items:
            return
        for old, item, _, _ in items:
            record = self.worknodes.warm(item.child)
            if record is not None:
                record.moves.pop(old, None)
        self._moved(self.tree.retract([old for old, _, _, _ in items]))
        self.move((item, hlc, at) for _, item, hlc, at in items)

    # -- reading --------------------------------------------------------------------------------

    def exists(self, node: WorknodeId) -> bool:
        """Return whether an item has a valid create operation, or is the root."""
        if node in self._hot:
            return node == self.root or bool(self._hot[node].creates)
        return node == self.root or is_created(self.worknodes.mark(node) or 0)

    def is_routine(self, node: WorknodeId) -> bool:
        """Whether an item is `routine`, as far as is known in memory."""
        return node in self._hot and bool(routine_kind(self._hot[node]))

    def grade(self, node: WorknodeId) -> Grade:
        """Return an item's grade, or a lower one if only its packed record could tell."""
        if node in self._hot:
            return grade_of(self._hot[node])
        return self._page_grades.get(self.worknodes.finished.page_number(node), Grade.NOTABLE)

    def notable(self, nodes: Iterable[WorknodeId]) -> list[WorknodeId]:
        """Return *nodes* without the `routine` items. None is decoded."""
        return [node for node in nodes if self.grade(node) is Grade.NOTABLE]

    def creation(self, node: WorknodeId) -> tuple[Dot, Creation] | None:
        """
        Return the dot and data of the create that decides an item's kind; None if there is none.

        Of several, that is the one with the lowest id. A stub counts only if there is no other.
        """
        creates = self._hot[node].creates if node in self._hot else self._cold_creates(node)
        if len(creates) == 1:
            (only,) = creates.items()
            return only
        if not creates:
            return None
        return min(creates.items(), key=lambda it: (it[1].kind == STUB, self.dot_id(it[0])))

    def _cold_creates(self, node: WorknodeId) -> Mapping[Dot, Creation]:
        record = self.worknodes.unpacked(node)
        if record is not None:
            return record.creates
        return self.worknodes.peek(node, unpack_creates) or {}

    def parent(self, node: WorknodeId) -> WorknodeId | None:
        """Return an item's current parent; None for the root and for an unknown item."""
        tree = self.tree if self._queued_origins or self._queued_moves else self._tree
        return tree.parent(node)

    def ancestors(self, node: WorknodeId) -> tuple[WorknodeId, ...]:
        """Return an item's ancestors, up to the root, the trash or an unknown item."""
        tree = self.tree if self._queued_origins or self._queued_moves else self._tree
        if (parent := tree.parent(node)) is None:
            return ()
        lines = self.inheritance.lines
        return lines[parent] if parent in lines else self.inheritance.add(parent, tree)

    def is_in_tree(self, node: WorknodeId) -> bool:
        """Return whether an item is the tree's root or below it, and so is not archived."""
        above = self.ancestors(node)
        return (above[-1] if above else node) == self.root

    @property
    def may_displace(self) -> bool:
        """
        Whether items have been moved since the last check for conflicting moves.

        A new move can undo another with which it would form a cycle; `displaced` is that check.
        """
        return bool(self._joined)

    @property
    def move_count(self) -> int:
        """The number of applied and queued tree moves: the most that a read may have to redo."""
        return self._tree.move_count + len(self._queued_moves)

    def displaced(self) -> list[WorknodeId]:
        """
        Return the items whose move was undone or skipped because of moves since the last call.

        Of moves that would form a cycle, only the older ones take effect. A move that arrives late
        can thus undo another, or be skipped itself. Queued moves are applied first.
        """
        standing = self.tree.effective_move_key
        joined, self._joined = self._joined, []
        keys = {move.key for move in joined}
        found = {node for node in self.tree.displaced() if (standing(node) or ()) not in keys}
        found.update(move.child for move in joined if (standing(move.child) or ()) < move.key)
        return sorted(found)

    def position(self, node: WorknodeId) -> bytes:
        """Return an item's fractional position among its siblings."""
        moved = self.tree.position(node)
        if moved is not None:
            return moved
        creation = self.creation(node)
        return creation[1].position if creation else b""

    def siblings(self, parent: WorknodeId) -> list[WorknodeId]:
        """
        Return the children of *parent*, by position and then by creation. Do not modify the list.

        It includes items without a valid create operation, so that their descendants can be found.
        """
        return self._siblings.of(parent, self.tree.family(parent), self._place, self.in_page_order)

    def non_tasks(self, parent: WorknodeId) -> list[WorknodeId]:
        """
        Return the children of *parent* that are not tasks, in the order of `siblings`.

        Cost: O(those), and O(children) for what `read_children` has not read yet.
        """
        self.read_children(parent, sys.maxsize)
        doubtful = self._families.doubtful(parent, self.tree.family(parent))
        return sorted(filterfalse(self._is_task, doubtful), key=self._place)

    def read_children(self, parent: WorknodeId, most: int) -> bool:
        """Read up to *most* children for `non_tasks`; return whether that needs no more."""
        family = self.tree.family(parent)
        return self._families.read(parent, family, self._is_task, self.in_page_order, most)

    def child_count(self, parent: WorknodeId) -> int:
        """Count the children of *parent* that have a valid create operation."""
        family = self.tree.family(parent)
        doubtful = self._families.doubtful(parent, family)
        return len(family) - len(doubtful) + sum(map(self.exists, doubtful))

    def _is_task(self, node: WorknodeId) -> bool:
        creation = self.creation(node)
        return creation is not None and creation[1].kind in CLAIMABLE

    def in_page_order(self, nodes: Iterable[WorknodeId]) -> list[WorknodeId]:
        """Sort item ids so that reading the items in this order loads each disk page only once."""
        page_number = self.worknodes.finished.page_number
        return sorted(nodes, key=lambda node: page_number(node) or 0)

    def _place(self, node: WorknodeId) -> tuple[bytes, int, tuple[bytes, int, bytes], int, bytes]:
        creation = self.creation(node)
        if creation is None:
            return self.position(node), 0, (b"", 0, b""), 0, node
        at, created = creation
        order = self.order(dot_entry(at))
        return self.position(node), created.hlc, order, dot_index(at), node

    def unfinished(self) -> list[WorknodeId]:
        """Return the ids of all items except those flagged as finished, without decoding any."""
        packed = self.worknodes.packed_matching(lambda mark: not has_finished_flag(mark))
        return list(dict.fromkeys((*packed, *self.worknodes.hot(), *sorted(self.still_indexed))))

    def unfinished_with(self, *prefixes: str) -> list[WorknodeId]:
        """
        Return the `unfinished` items that may have a field whose name has one of the *prefixes*.

        It searches the bytes of a packed record, and so may also find a value.
        """
        found, wanted = [], [prefix.encode() for prefix in prefixes]
        for node in self.unfinished():
            packed = self.worknodes.packed(node)
            if packed is None or any(map(packed.__contains__, wanted)):
                found.append(node)
        return found

    def is_flagged_finished(self, node: WorknodeId) -> bool:
        """Return whether an item is stored serialized and flagged as finished."""
        return has_finished_flag(self.worknodes.mark(node) or 0)

    def flag_if_finished(self, node: WorknodeId) -> None:
        """Set the finished flag on a just-read item's serialized record, if it now applies."""
        if node in self._hot or self.is_flagged_finished(node):
            return
        packed = self.worknodes.packed(node)
        record = self.worknodes.unpacked(node)
        if packed is not None and record is not None:
            known = with_finished_flag(packed, record, self.order)
            if known is not packed:
                self.worknodes.put_packed(node, known)

    def count(self) -> int:
        """Count the items besides the root. Cost: O(items in memory); none is decoded."""
        warm = sum(bool(record.creates) for record in self.worknodes.hot().values())
        return len(self.worknodes.packed_matching(is_created)) + warm + len(self.worknodes.finished)
