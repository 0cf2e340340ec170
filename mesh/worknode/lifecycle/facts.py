"""The facts of a task's history, and how they are stored."""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Iterator, Mapping
from enum import IntEnum
from typing import Final, NamedTuple

from capability.ids import NodeKey
from capability.ops import NS_APPROVAL, NS_PLAN, NS_WORK
from capability.values import TAG_LIST, Value
from crdt.cells import LOG, Dot, DotCell, dot_entry, dot_index
from crdt.codec import encode_valid
from mesh.worknode.record import Worknode
from mesh.worknode.task_state import EntryOrder
from mesh.worknode.text import Json, from_json, to_json

HISTORY: Final = "_history"
LOGS: Final = tuple((ns, HISTORY, LOG) for ns in (NS_WORK, NS_APPROVAL, NS_PLAN))
#: Of a node's key or a task's id. Only a few of either meet in one history.
PREFIX_BYTES: Final = 4
_SEEN: Final = struct.Struct(f">{PREFIX_BYTES}sQ")
_KEY_BYTES: Final = 16


class Kind(IntEnum):
    """What a fact says, and the keys of its data. The numbers are stored."""

    #: Nothing: the status and registers in its entry only follow from other facts.
    MIRRORED = 0
    #: `document`, and the `round` of its target.
    DELIVERED = 1
    #: A verdict on a delivery: `name`, `by`, and `rejects`.
    REVIEWED = 2
    #: `needs`, `keys`, `reason` and `files`.
    HELD = 3
    #: A delivery went back to an agent, or a run failed.
    RETURNED = 4
    #: The entry's result completes the task; with a `landing`, and what a revert needs of it.
    ACCEPTED = 5
    #: A caller set the `status`. `reopens` is the last attempt of a task that was done. A
    #: cancellation has its `reason`, and lists the tasks below that were `finished`.
    DECIDED = 6
    #: A node cancelled the task by a rule; as a `stray` if its breakdown does not run.
    DROPPED = 7
    #: A node took back a drop, or a landing that its target has lost.
    UNDONE = 8
    #: The decision on a breakdown: `subtasks`, `by` and `rejection`.
    PLANNED = 9
    #: A verdict on a goal, which is a person's in the PLAN namespace: `met`, `basis`, `evidence`, …
    JUDGED = 10
    #: The subtasks of a goal without a judge have completed it.
    SETTLED = 11


#: The kinds that count in each log, so that a fact needs the same permission as its register.
_KINDS: Final[Mapping[int, frozenset[Kind]]] = {
    NS_WORK: frozenset(Kind) - {Kind.REVIEWED, Kind.PLANNED},
    NS_APPROVAL: frozenset({Kind.REVIEWED, Kind.ACCEPTED}),
    NS_PLAN: frozenset({Kind.PLANNED, Kind.JUDGED}),
}


class Fact(NamedTuple):
    """
    One event of a history. Any member may have written `data`, so its values have no fixed types.

    Attributes:
        about: The key of a delivery; empty if it names none.
        seen: By the prefix of each other author, the timestamp of their last write that this one
            had. None if `legacy` has derived the fact.
    """

    hlc: int
    author: NodeKey
    dot: Dot
    ns: int
    kind: Kind
    about: bytes
    data: Mapping[str, Json]
    seen: Mapping[bytes, int] | None = None

    @property
    def place(self) -> tuple[int, NodeKey, int]:
        return self.hlc, self.author, dot_index(self.dot)

    @property
    def is_legacy(self) -> bool:
        return self.seen is None

    def saw(self, other: Fact) -> bool:
        """Whether its author knew of *other*. For a legacy fact, only the clock can tell."""
        if other.place >= self.place:
            return False
        if self.seen is None or self.author == other.author:
            return True
        return other.hlc <= self.seen.get(other.author[:PREFIX_BYTES], 0)


def key_of(document: Value) -> bytes:
    """Return a delivery's key. It is a digest, so that no approval covers another commit."""
    return hashlib.blake2b(encode_valid(document), digest_size=_KEY_BYTES).digest()


def member(pairs: Value, name: str) -> Value:
    """Return one value of a stored object, as it is stored."""
    for pair in pairs if isinstance(pairs, tuple) else ():
        if isinstance(pair, tuple) and len(pair) == 2 and pair[0] == name:
            return pair[1]
    return None


def encode_fact(kind: Kind, seen: Mapping[bytes, int], about: bytes, data: Json) -> Value:
    vector = b"".join(_SEEN.pack(*item) for item in sorted(seen.items()))
    return TAG_LIST, int(kind), vector, about, from_json(data)


def stored_facts(record: Worknode, order: EntryOrder) -> Iterator[Fact]:
    """Yield the well-formed facts of a task, in any order."""
    for log in LOGS:
        cell, ns = record.cells.get(log), log[0]
        for dot, (hlc, value) in cell.dots.items() if isinstance(cell, DotCell) else ():
            match value:
                case (_, int(kind), bytes(vector), bytes(about), pairs, *_) if (
                    kind in _KINDS[ns]
                    and not len(vector) % _SEEN.size
                    and isinstance(data := to_json(pairs), dict)
                ):
                    key = key_of(member(pairs, "document")) if kind == Kind.DELIVERED else about
                    author, seen = order(dot_entry(dot))[0], dict(_SEEN.iter_unpack(vector))
                    yield Fact(hlc, author, dot, ns, Kind(kind), key, data, seen)
