"""
Reading fields: the signed state, overlaid with buffered writes that are not in the log yet.

`Readable` is the part of a replica that a reader needs; the replica itself is in a higher layer.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final, Protocol

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN, Op
from capability.values import Value
from crdt.cells import (
    COUNTER,
    LOG,
    REGISTER,
    Cell,
    CellKey,
    CounterCell,
    Dot,
    DotCell,
    RegisterCell,
    dot_entry,
    dot_index,
)
from crdt.classes import frozen, statically_frozen
from crdt.codec import encode
from mesh.core.writes import Append, Increment, SetRegister
from mesh.worknode.lifecycle.status import status_of
from mesh.worknode.state.record import Worknode
from mesh.worknode.state.store import PROGRESS, RESTARTED, STATUS, Store
from mesh.worknode.syntax.text_versions import VERSION_CELLS, TextHistory, live_versions
from mesh.worknode.system.levels import DECISIONS, decided_values


class PendingWrite(Protocol):
    """One buffered write that is not signed yet."""

    @property
    def hlc(self) -> int: ...
    @property
    def write(self) -> SetRegister | Increment | Append: ...
    @property
    def cell(self) -> tuple[WorknodeId, CellKey]: ...


class PendingWrites(Protocol):
    """The buffered writes, by item."""

    def of_node(self, node: WorknodeId) -> Sequence[PendingWrite]: ...
    def touches(self, node: WorknodeId) -> bool: ...
    def nodes(self) -> Collection[WorknodeId]: ...


class Authors(Protocol):
    """The author of each entry, by local number."""

    def __getitem__(self, n: int, /) -> NodeKey: ...


class Stamps(Protocol):
    """The timestamp of each entry, by local number."""

    def __getitem__(self, n: int, /) -> int: ...


class Entries(Protocol):
    """The index of the entries on this replica: their authors, timestamps and numbers."""

    @property
    def authors(self) -> Authors: ...
    @property
    def hlcs(self) -> Stamps: ...
    @property
    def number(self) -> dict[bytes, int]: ...


class Readable(Protocol):
    """The read-only interface of a replica."""

    @property
    def mesh_id(self) -> bytes: ...
    @property
    def author(self) -> NodeKey: ...
    @property
    def name(self) -> str: ...
    @property
    def store(self) -> Store: ...
    @property
    def table(self) -> Entries: ...
    @property
    def pending(self) -> PendingWrites: ...
    def label(self, author: NodeKey) -> str: ...
    def operations_on(self, node: WorknodeId) -> Sequence[Op]: ...
    def text_at(self, pointer: bytes) -> bytes | None: ...


@statically_frozen
class FieldReader:
    """Reads the fields of one item, including buffered writes."""

    cells: Mapping[CellKey, Cell]
    rows: Sequence[PendingWrite]
    #: For a task that has been claimed, the replayed status, which overrides the register.
    status: str | None = None
    #: The values that voters have decided, by namespace and name. They override the registers.
    decided: Mapping[tuple[int, str], Value] | None = None
    #: Where to find the log, which merging concurrent edits of a text needs.
    source: tuple[Readable, WorknodeId] | None = None

    def cell_keys(self) -> list[CellKey]:
        """Return the keys of all non-empty cells, sorted, including those of pending writes."""
        keys = [key for key, cell in self.cells.items() if not cell.empty()]
        if self.status is not None and _STATUS_KEY not in keys:
            keys.append(_STATUS_KEY)
        return sorted({*keys, *(row.cell[1] for row in self.rows)} if self.rows else keys)

    def register(self, ns: int, name: str) -> Value:
        """Return a register's effective value; None if it is unset."""
        if self.status is not None and (ns, name) == STATUS:
            return self.status
        if self.decided and (ns, name) in self.decided:
            return self.decided[ns, name]
        value = self.stored(ns, name)
        if name in VERSION_CELLS and ns == NS_PLAIN and self.source is not None:
            versions = live_versions(self.cells, name, value)
            replica, node = self.source
            if len(versions) > 1 and (operations := replica.operations_on(node)):
                return TextHistory(name, operations).merged(versions) or None
        return value

    def stored(self, ns: int, name: str) -> Value:
        """
        Return the value of the latest write to a register, even a buffered one.

        Unlike `register`, this ignores merges of concurrent text edits and voters' decisions.
        """
        cell = self.cells.get((ns, name, REGISTER))
        stamp = -1
        value = None
        if isinstance(cell, RegisterCell):
            if not self.rows:
                return cell.value
            stamp = cell.hlc
            value = cell.value
        for row in self.rows:
            write = row.write
            if not isinstance(write, SetRegister) or (write.ns, write.name) != (ns, name):
                continue
            if row.hlc > stamp:
                stamp = row.hlc
                value = write.value
        return value

    def stamp(self, ns: int, name: str) -> int:
        """Return the timestamp of the last write to a single-valued field; -1 if there is none."""
        cell = self.cells.get((ns, name, REGISTER))
        stamps = [cell.hlc] if isinstance(cell, RegisterCell) else []
        stamps += [row.hlc for row in self.rows if row.cell[1] == (ns, name, REGISTER)]
        return max(stamps, default=-1)

    def members(self, ns: int, name: str, type_code: int) -> list[Value]:
        """Return the distinct values of a set or multi-value register, sorted by encoding."""
        cell = self.cells.get((ns, name, type_code))
        return distinct(cell) if isinstance(cell, DotCell) else []

    def total(self, ns: int, name: str) -> int:
        """Return a counter's value, including buffered increments."""
        cell = self.cells.get((ns, name, COUNTER))
        waiting = (row.write for row in self.rows)
        return (cell.total if isinstance(cell, CounterCell) else 0) + sum(
            write.amount
            for write in waiting
            if isinstance(write, Increment) and (write.ns, write.name) == (ns, name)
        )


_STATUS_KEY: Final[CellKey] = (*STATUS, REGISTER)
_NO_CELLS: Final[Mapping[CellKey, Cell]] = {}


@frozen
class Gossiped:
    """A task's progress as gossiped by the node working on it, before it reaches the log."""

    author: NodeKey
    hlc: int
    write: SetRegister

    @property
    def cell(self) -> tuple[WorknodeId, CellKey]:
        return self.write.node, (*PROGRESS, REGISTER)


def read_fields(replica: Readable, node: WorknodeId) -> FieldReader:
    """Return a reader of an item's fields. It may or may not reflect later changes."""
    store = replica.store
    record = store.worknodes.get(node)
    rows = replica.pending.of_node(node)
    if record is None:
        return FieldReader(_NO_CELLS, rows)
    status = None
    if record.steps and (task_state := record.task_state(store.order)).highest_attempt:
        status = status_of(record, task_state)
    author = _working_node(replica, node, record) if store.reported else None
    if author is not None and node in (reported := store.reported.get(author, {})):
        hlc, percent = reported[node]
        rows = [*rows, Gossiped(author, hlc, SetRegister(node, *PROGRESS, percent))]
    signed = decided_values(store, node) if DECISIONS in record.cells else None
    return FieldReader(record.cells, rows, status, signed, (replica, node))


def _working_node(replica: Readable, task: WorknodeId, record: Worknode) -> NodeKey | None:
    """Return the node that holds a task or its part. Only that node's gossip on progress counts."""
    store = replica.store
    if (holder := record.task_state(store.order).holder) is not None:
        return replica.table.authors[dot_entry(holder.at)]
    for author, reported in store.reported.items() if record.register(*RESTARTED) else ():
        below = (it for it in reported if store.parent(it) == task) if task in reported else ()
        claims = filter(None, (store.task_state(it).holder for it in below))
        if any(replica.table.authors[dot_entry(claim.at)] == author for claim in claims):
            return author
    return None


def register(replica: Readable, node: WorknodeId, ns: int, name: str) -> Value:
    """Return a register's value; None if it is unset."""
    return read_fields(replica, node).register(ns, name)


def members(replica: Readable, node: WorknodeId, ns: int, name: str, type_code: int) -> list[Value]:
    """Return the distinct values of a set or multi-value register, sorted by encoding."""
    return read_fields(replica, node).members(ns, name, type_code)


def distinct(cell: DotCell) -> list[Value]:
    """Return the distinct current values of a set or multi-value register, sorted by encoding."""
    # Compare encodings, because in Python True == 1.
    by_encoding = {encode(value): value for _, value in cell.dots.values()}
    return [by_encoding[key] for key in sorted(by_encoding)]


def log(
    replica: Readable, node: WorknodeId, ns: int, name: str
) -> list[tuple[int, NodeKey, Value]]:
    """Return the (timestamp, author, value) records of an append-only field, oldest first."""
    store = replica.store
    cell = store.cell(node, (ns, name, LOG))
    if cell is None and not replica.pending.of_node(node):
        return []
    authors = replica.table.authors
    dots = cell.dots if isinstance(cell, DotCell) else {}

    def sort_key(item: tuple[Dot, tuple[int, Value]]) -> tuple[int, tuple[bytes, int, bytes], int]:
        return item[1][0], store.order(dot_entry(item[0])), dot_index(item[0])

    items = [
        (hlc, authors[dot_entry(at)], value)
        for at, (hlc, value) in sorted(dots.items(), key=sort_key)
    ]
    for row in replica.pending.of_node(node):
        write = row.write
        if isinstance(write, Append) and (write.ns, write.name) == (ns, name):
            items.append((row.hlc, replica.author, write.value))
    items.sort(key=lambda item: item[0])
    return items
