"""
Reading cells as the doors show them: sealed state, overlaid with LOCAL rows that wait.

`Readable` is what a view needs of a replica; the replica itself stands a floor above.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final, Protocol

from capability.ids import NodeKey, WorknodeId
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
from crdt.classes import frozen
from crdt.codec import encode
from mesh.core.writes import Append, Increment, SetRegister
from mesh.worknode.levels import DECISIONS, decided
from mesh.worknode.store import PROGRESS, STATUS, Store
from mesh.worknode.task import status_of


class WaitingRow(Protocol):
    """One LOCAL write that is not sealed yet."""

    @property
    def hlc(self) -> int: ...
    @property
    def write(self) -> SetRegister | Increment | Append: ...
    @property
    def cell(self) -> tuple[WorknodeId, CellKey]: ...


class Waiting(Protocol):
    """The LOCAL rows by Worknode."""

    def of_node(self, node: WorknodeId) -> Sequence[WaitingRow]: ...
    def touches(self, node: WorknodeId) -> bool: ...
    def nodes(self) -> Collection[WorknodeId]: ...


class Authors(Protocol):
    """Who has written which entry."""

    def __getitem__(self, n: int, /) -> NodeKey: ...


class Stamps(Protocol):
    """When which entry was written."""

    def __getitem__(self, n: int, /) -> int: ...


class Entries(Protocol):
    """Columns of the held entries by local number, and the numbers by id."""

    @property
    def authors(self) -> Authors: ...
    @property
    def hlcs(self) -> Stamps: ...
    @property
    def number(self) -> dict[bytes, int]: ...


class Readable(Protocol):
    """A replica, as far as views read it."""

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
    def pending(self) -> Waiting: ...
    def label(self, author: NodeKey) -> str: ...


@frozen
class Sight:
    """One Worknode at one instant: what is folded of it, and the LOCAL rows that wait on top."""

    cells: Mapping[CellKey, Cell]
    rows: Sequence[WaitingRow]
    #: Of a task that somebody has claimed: its course tells the status then, not the register.
    status: str | None = None
    #: What voters have let stand, by namespace and name, whatever else was written there.
    decided: Mapping[tuple[int, str], Value] | None = None

    def cell_keys(self) -> list[CellKey]:
        """The cells that have something to show, with those that only LOCAL rows fill; sorted."""
        found = [key for key, cell in self.cells.items() if not cell.empty()]
        return sorted({*found, *(row.cell[1] for row in self.rows)} if self.rows else found)

    def register(self, ns: int, name: str) -> Value:
        """What a register shows; None when it is unset."""
        if self.status is not None and (ns, name) == STATUS:
            return self.status
        if self.decided and (ns, name) in self.decided:
            return self.decided[ns, name]
        cell = self.cells.get((ns, name, REGISTER))
        stamp, value = -1, None
        if isinstance(cell, RegisterCell):
            if not self.rows:
                return cell.value
            stamp, value = cell.hlc, cell.value
        for row in self.rows:
            write = row.write
            if not isinstance(write, SetRegister) or (write.ns, write.name) != (ns, name):
                continue
            if row.hlc > stamp:
                stamp, value = row.hlc, write.value
        return value

    def stamp(self, ns: int, name: str) -> int:
        """When what a register shows was written; -1 if nothing ever was."""
        cell = self.cells.get((ns, name, REGISTER))
        stamps = [cell.hlc] if isinstance(cell, RegisterCell) else []
        stamps += [row.hlc for row in self.rows if row.cell[1] == (ns, name, REGISTER)]
        return max(stamps, default=-1)

    def members(self, ns: int, name: str, type_code: int) -> list[Value]:
        """The live values of a set or multi-value register, each once, by their encodings."""
        cell = self.cells.get((ns, name, type_code))
        return distinct(cell) if isinstance(cell, DotCell) else []

    def total(self, ns: int, name: str) -> int:
        """What a counter shows."""
        cell = self.cells.get((ns, name, COUNTER))
        waiting = (row.write for row in self.rows)
        return (cell.total if isinstance(cell, CounterCell) else 0) + sum(
            write.amount
            for write in waiting
            if isinstance(write, Increment) and (write.ns, write.name) == (ns, name)
        )


_NOTHING: Final[Mapping[CellKey, Cell]] = {}


@frozen
class Gossiped:
    """A row that waits on the node which holds the task."""

    author: NodeKey
    hlc: int
    write: SetRegister

    @property
    def cell(self) -> tuple[WorknodeId, CellKey]:
        return self.write.node, (*PROGRESS, REGISTER)


def look(replica: Readable, node: WorknodeId) -> Sight:
    """What is to be seen of *node* now; what is folded later shows in it or not."""
    record = replica.store.worknodes.get(node)
    rows = replica.pending.of_node(node)
    if record is None:
        return Sight(_NOTHING, rows)
    course = record.course(replica.store.order)
    status = status_of(record, course) if course.top else None
    if course.holder is not None and replica.store.reported:
        author = replica.table.authors[dot_entry(course.holder.at)]
        if node in (reported := replica.store.reported.get(author, {})):
            hlc, percent = reported[node]
            rows = [*rows, Gossiped(author, hlc, SetRegister(node, *PROGRESS, percent))]
    signed = decided(replica.store, node) if DECISIONS in record.cells else None
    return Sight(record.cells, rows, status, signed)


def register(replica: Readable, node: WorknodeId, ns: int, name: str) -> Value:
    """What a register shows; None when it is unset."""
    return look(replica, node).register(ns, name)


def members(replica: Readable, node: WorknodeId, ns: int, name: str, type_code: int) -> list[Value]:
    """The live values of a set or multi-value register, each once, by their encodings."""
    return look(replica, node).members(ns, name, type_code)


def distinct(cell: DotCell) -> list[Value]:
    """The values of a cell's live dots, each once, by their encodings."""
    # Equal bytes are equal values; in Python True == 1.
    found = {encode(value): value for _, value in cell.dots.values()}
    return [found[key] for key in sorted(found)]


def log(
    replica: Readable, node: WorknodeId, ns: int, name: str
) -> list[tuple[int, NodeKey, Value]]:
    """(stamp, author, value) of a log's items, in the total order of their stamps."""
    store, authors = replica.store, replica.table.authors
    cell = store.cell(node, (ns, name, LOG))
    dots = cell.dots if isinstance(cell, DotCell) else {}

    def place(item: tuple[Dot, tuple[int, Value]]) -> tuple[int, tuple[bytes, int, bytes], int]:
        return item[1][0], store.order(dot_entry(item[0])), dot_index(item[0])

    found = [
        (hlc, authors[dot_entry(at)], value) for at, (hlc, value) in sorted(dots.items(), key=place)
    ]
    for row in replica.pending.of_node(node):
        write = row.write
        if isinstance(write, Append) and (write.ns, write.name) == (ns, name):
            found.append((row.hlc, replica.author, write.value))
    found.sort(key=lambda item: item[0])
    return found
