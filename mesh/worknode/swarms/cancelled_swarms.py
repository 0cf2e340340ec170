"""
How the stop of a cancelled swarm is stored.

`mesh cancel` and `mesh close` both give a swarm the status `closed`, which stops nothing. So a
cancellation is also a member of the set of stops.
A cancellation by 0.11.0 or earlier also sets `capacity` to 0, and keeps the real value in a hidden
register, from which it is restored.
"""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from capability.values import Value
from crdt.cells import SET, DotCell, dot_entry
from mesh.core.writes import AddToSet, RemoveFromSet, SetRegister, Write
from mesh.worknode.state.record import Worknode
from mesh.worknode.syntax.bookkeeping import KEPT_CAPACITY, STOPS

_MEMBER: Final = "cancelled_swarm"
_CAPACITY: Final = "capacity"


def is_cancelled(record: Worknode) -> bool:
    cell = record.cells.get((NS_PLAIN, STOPS, SET))
    return isinstance(cell, DotCell) and any(it == _MEMBER for _, it in cell.dots.values())


def is_cancellation(write: Write) -> bool:
    return isinstance(write, AddToSet) and write == AddToSet(write.node, NS_PLAIN, STOPS, _MEMBER)


def real_capacity(record: Worknode) -> int | None:
    """Return a swarm's capacity, whether or not a cancellation has set the field to 0."""
    cell = record.register(NS_PLAIN, KEPT_CAPACITY if _is_mirrored(record) else _CAPACITY)
    return cell.value if cell is not None and type(cell.value) is int else None


def put(swarm: WorknodeId) -> list[Write]:
    return [AddToSet(swarm, NS_PLAIN, STOPS, _MEMBER)]


def lift(record: Worknode, swarm: WorknodeId) -> list[Write]:
    """Return the writes that lift the cancellations which this node has."""
    if not is_cancelled(record):
        return []
    return [RemoveFromSet(swarm, NS_PLAIN, STOPS, _MEMBER), *_restore(record, swarm)]


def mirror_writes(record: Worknode, swarm: WorknodeId) -> list[Write]:
    """Return the writes that restore `capacity`, if a reopening had not seen it set to 0."""
    return [] if is_cancelled(record) else _restore(record, swarm)


def _restore(record: Worknode, swarm: WorknodeId) -> list[Write]:
    return [_set(swarm, _CAPACITY, real_capacity(record))] if _is_mirrored(record) else []


def _is_mirrored(record: Worknode) -> bool:
    """Whether the last write of `capacity` is that of a cancellation."""
    kept = record.register(NS_PLAIN, KEPT_CAPACITY)
    shown = record.register(NS_PLAIN, _CAPACITY)
    if kept is None or shown is None:
        return False
    return shown.value == 0 and dot_entry(kept.dot) == dot_entry(shown.dot)


def _set(swarm: WorknodeId, name: str, value: Value) -> Write:
    return SetRegister(swarm, NS_PLAIN, name, value)
