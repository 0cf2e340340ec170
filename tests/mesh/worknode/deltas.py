"""
The meaning of field operations as deltas of the lattices in `crdt`.

A replica's fields equal the join of the deltas of all its valid operations. This module is the
executable specification of that state. A running node does not call it: it updates the compact
cells of `crdt.cells` in place, and property tests check that both give the same result.

A delta depends only on its entry and on the ids of the entries it cites, never on the receiver's
state. Authorization is not modelled here. See docs/development/replication.md.

Source: Almeida, Shoker, Baquero: Delta state replicated data types, JPDC 2018,
    https://arxiv.org/abs/1603.01529.
Differs: a dot is (entry id, position in the entry) instead of (replica, counter), so dots stay
    unique even if an author signs two entries with the same sequence number.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import assert_never

from capability.data_body import decode_data, parse_op
from capability.entry import Entry
from capability.ids import WorknodeId
from capability.ops import Append, Increment, MultiValue, Register, SetAdd, SetRemove, WireDot
from crdt import (
    AppendLog,
    AWSet,
    CausalContext,
    Counter,
    Dot,
    DotFun,
    DotMap,
    DotSet,
    GMap,
    LWWRegister,
    MVRegister,
    encode,
)
from crdt.classes import frozen

__all__ = ["Fields", "entry_deltas"]

_FieldOp = Register | MultiValue | SetAdd | SetRemove | Increment | Append


@frozen
class Fields:
    """
    A field state or a delta: one map per field type, keyed by (item id, namespace, name).

    `Fields()` is bottom. Each field has its own causal context, so an operation cannot remove a
    value from another field, whichever dots it cites.
    """

    registers: GMap[LWWRegister] = GMap(LWWRegister())
    multi_values: GMap[MVRegister] = GMap(MVRegister())
    sets: GMap[AWSet] = GMap(AWSet())
    counters: GMap[Counter] = GMap(Counter())
    logs: GMap[AppendLog] = GMap(AppendLog())

    def join(self, other: Fields) -> Fields:
        """Merge two CRDT states field by field, and return their least upper bound."""
        return Fields(
            self.registers.join(other.registers),
            self.multi_values.join(other.multi_values),
            self.sets.join(other.sets),
            self.counters.join(other.counters),
            self.logs.join(other.logs),
        )


def entry_deltas(entry: Entry, ancestors: Sequence[bytes]) -> dict[int, Fields]:
    """
    Return the delta of each field operation in an entry, by operation index.

    The join of these deltas is the entry's whole effect on fields. Creates, moves and task
    operations have no delta. Neither do the operations that every replica ignores: malformed ones,
    those with a negative timestamp, and those that cite an entry before the author's first.

    Args:
        entry: An entry of a data lane.
        ancestors: The ids of all earlier entries of that lane, oldest first.

    Raises:
        FormError: The entry's body is malformed.
    """
    assert len(ancestors) == entry.header.seq - 1
    data = decode_data(entry.body)
    own_log = (*ancestors, entry.id)
    deltas = {}
    for index in range(len(data.ops)):
        op = parse_op(data, index)
        if op is None or not isinstance(op.payload, _FieldOp):
            continue
        kills = op.payload.kills if isinstance(op.payload, MultiValue | SetAdd | SetRemove) else ()
        stamp = entry.header.hlc - op.age
        if stamp < 0 or any(-ref >= len(own_log) for ref, _ in (*op.cites, *kills)):
            continue
        removed = _resolve(kills, refs=data.refs, own_log=own_log)
        deltas[index] = _delta(op.node, op.payload, _Event(entry, index, stamp), removed)
    return deltas


@frozen
class _Event:
    """The identity and timestamp of one operation."""

    entry: Entry
    index: int
    stamp: int

    @property
    def dot(self) -> Dot:
        # Dots count from 1, operation indexes from 0.
        return Dot(self.entry.id, self.index + 1)

    @property
    def tie_breaker(self) -> bytes:
        """The key that orders operations with equal timestamps: (author, seq, entry, index)."""
        header = self.entry.header
        return header.author + header.seq.to_bytes(8) + self.entry.id + self.index.to_bytes(2)


def _resolve(
    dots: Iterable[WireDot], *, refs: Sequence[bytes], own_log: Sequence[bytes]
) -> list[Dot]:
    # A positive reference counts into refs; any other counts back from the end of the author's log.
    return [Dot((refs if ref > 0 else own_log)[ref - 1], index + 1) for ref, index in dots]


def _delta(worknode_id: WorknodeId, op: _FieldOp, event: _Event, removed: list[Dot]) -> Fields:
    key = encode((worknode_id, op.ns, op.name))
    context = CausalContext.of((event.dot, *removed))
    match op:
        case Register(value=value):
            # Timestamp 0 is valid on the wire, but the lattice reserves it for bottom.
            register = LWWRegister(event.stamp + 1, event.tie_breaker, encode(value))
            return Fields(registers=GMap(LWWRegister(), {key: register}))
        case MultiValue(value=value):
            write = MVRegister(DotFun({event.dot: encode(value)}), context)
            return Fields(multi_values=GMap(MVRegister(), {key: write}))
        case SetAdd(value=value):
            member = DotMap({encode(value): DotSet(frozenset({event.dot}))})
            return Fields(sets=GMap(AWSet(), {key: AWSet(member, context)}))
        case SetRemove():
            return Fields(sets=GMap(AWSet(), {key: AWSet(DotMap(), context)}))
        case Increment(amount=amount):
            increment = Counter(DotFun({event.dot: encode(amount)}), context)
            return Fields(counters=GMap(Counter(), {key: increment}))
        case Append(value=value):
            # The log sorts equal timestamps by dot, so its dots carry the tie-breaker.
            item = AppendLog({Dot(event.tie_breaker, 1): (event.stamp, encode(value))})
            return Fields(logs=GMap(AppendLog(), {key: item}))
        case _:
            assert_never(op)
