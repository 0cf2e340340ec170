"""
Cells: the compact, mutable form in which a node stores each field.

The general lattices are too large and slow for millions of fields. A cell gives the same value as
its lattice but keeps no causal context. Operations can be applied in any order, but the caller must
apply each exactly once: a repeated increment is counted twice, and a repeated add restores a
removed value. docs/development/replication.md explains how a replica guarantees this.

Here a dot is a local integer, `n << 16 | index`, where *n* is the entry's number on this replica
and *index* is the operation's position in the entry. Replicas exchange and hash its global id
instead: the entry id followed by the index.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from crdt.classes import define, field
from crdt.codec import Value

#: A cell type is the code of the operation that adds to it (docs/development/formats/log.md).
REGISTER: Final = 3
MULTI: Final = 4
SET: Final = 5
COUNTER: Final = 7
LOG: Final = 8

#: (namespace, field name, cell type).
CellKey = tuple[int, str, int]
Dot = int
DOT_INDEX_BITS: Final = 16
DOT_INDEX_MASK: Final = (1 << DOT_INDEX_BITS) - 1
#: Maps a local entry number to (author, seq, entry id), which orders equal timestamps.
Order = Callable[[int], tuple[bytes, int, bytes]]


def dot(n: int, index: int) -> Dot:
    """Pack an entry's row number *n* and an operation's *index* in it into a dot."""
    return n << DOT_INDEX_BITS | index


def dot_entry(value: Dot) -> int:
    """Return the row number of the entry that a dot belongs to."""
    return value >> DOT_INDEX_BITS


def dot_index(value: Dot) -> int:
    """Return the position of a dot's operation within its entry."""
    return value & DOT_INDEX_MASK


def later(a: tuple[int, Dot], b: tuple[int, Dot], order: Order) -> bool:
    """Whether the write *a* comes after *b*, by (timestamp, author, seq, entry id, index)."""
    if a[0] != b[0]:
        return a[0] > b[0]
    first, second = order(dot_entry(a[1])), order(dot_entry(b[1]))
    return (first, dot_index(a[1])) > (second, dot_index(b[1]))


@define
class RegisterCell:
    """A last-writer-wins register: the value, timestamp and dot of the latest write."""

    hlc: int = -1
    dot: Dot = -1
    value: Value = None

    def put(self, hlc: int, at: Dot, value: Value, order: Order) -> bool:
        """Store a value unless the register has a later write; return whether it was stored."""
        if self.hlc > hlc or (
            self.hlc == hlc and self.dot >= 0 and not later((hlc, at), (self.hlc, self.dot), order)
        ):
            return False
        self.hlc = hlc
        self.dot = at
        self.value = value
        return True

    def empty(self) -> bool:
        return self.dot < 0


@define
class DotCell:
    """A multi-value register, add-wins set or append-only list: (timestamp, value) by dot."""

    dots: dict[Dot, tuple[int, Value]] = field(factory=dict)
    #: Tombstones: global ids of dots that were removed while absent, since a removal can arrive
    #: before its add. They depend on arrival order, so the state hash excludes them.
    tombstones: set[bytes] | None = None

    def add(self, hlc: int, at: Dot, value: Value, name: Callable[[Dot], bytes]) -> bool:
        """
        Add a value and return True, unless its removal arrived first.

        *name* converts the local dot *at* to the global id by which removals refer to it.
        """
        if self.tombstones:
            key = name(at)
            if key in self.tombstones:
                self.tombstones.discard(key)
                return False
        self.dots[at] = (hlc, value)
        return True

    def kill(self, at: Dot | None, key: bytes) -> bool:
        """
        Remove the write with local dot *at* and global id *key*; return whether it was here.

        If it has not arrived yet, a tombstone drops it on arrival.
        """
        if at is not None and self.dots.pop(at, None) is not None:
            return True
        if self.tombstones is None:
            self.tombstones = set()
        self.tombstones.add(key)
        return False

    def empty(self) -> bool:
        return not self.dots


@define
class CounterCell:
    """The sum and the number of a counter's increments."""

    total: int = 0
    writes: int = 0

    def put(self, amount: int) -> bool:
        self.total += amount
        self.writes += 1
        return True

    def empty(self) -> bool:
        return self.writes == 0


Cell = RegisterCell | DotCell | CounterCell


def new_cell(kind: int) -> Cell:
    """Return an empty cell of type *kind*."""
    if kind == REGISTER:
        return RegisterCell()
    if kind == COUNTER:
        return CounterCell()
    return DotCell()
