"""
The suspension of a task whose run has ended at `task.sleep` or `task.receive`.

The node that releases the claim records until when the task waits, and how many attempts, status
changes, steps and messages the task has so far. **The suspension lasts only while nothing else
happens to the task.** A message ends it if the task waits in `receive`. A claim, a change of status
or a step that arrives late ends any suspension, since the task may then have another line. Every
node derives that on read, so waking a task takes no write, and cannot lift a stop. A needless
waking is harmless: the handler replays its steps, and waits again.

A suspension is *shown* in the field `not_before`, and counts only while it is. That write is dated
just after the field's previous one, so that a person's deferral wins against it even across a
partition. Any other value of the field replaces the suspension.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from capability.values import TAG_INSTANT
from crdt.cells import REGISTER, Cell, CellKey, DotCell, RegisterCell
from crdt.hlc import milliseconds
from mesh.core.durations import rounded_span
from mesh.core.writes import SetRegister, Write
from mesh.worknode.lifecycle.obstacles import Obstacle, WaitReason
from mesh.worknode.resumption.mailbox import MAILBOX
from mesh.worknode.resumption.steps import STEPS
from mesh.worknode.state.record import Worknode
from mesh.worknode.state.task_state import TaskState, is_status_change
from mesh.worknode.syntax.bookkeeping import SUSPENSION
from mesh.worknode.syntax.text import Json, from_json, instant_value, to_json

#: The end of a wait without a timeout: a moment on the first day of the year 2999. It is not
#: midnight, since people defer a task until that date to park it, and that must stay a deferral.
ENDLESS_MS: Final = 32_472_144_061_137
_SUSPENSION: Final = (NS_PLAIN, SUSPENSION)
_NOT_BEFORE: Final = (NS_PLAIN, "not_before")


class Suspension(NamedTuple):
    """Until when a task waits, and whether a message ends the wait earlier."""

    until_ms: int
    is_receiving: bool


def suspension_of(record: Worknode, state: TaskState) -> Suspension | None:
    """Return the task's suspension, unless an event has ended it. Its deadline may have passed."""
    if (*_SUSPENSION, REGISTER) not in record.cells:
        return None
    match _recorded(record):
        case {"until_ms": int(until_ms), "is_receiving": bool(is_receiving), "had": dict(had)}:
            pass
        case _:
            return None
    if _not_before_ms(record) != until_ms:
        return None
    for name, measure in _progress(record, state, is_receiving=is_receiving).items():
        known = had.get(name)
        # Only a higher count ends the suspension. A lower one means that this node still lacks some
        # entries, and it must not run the task without them.
        if not isinstance(known, int) or measure > known:
            return None
    return Suspension(until_ms, is_receiving)


def _progress(record: Worknode, state: TaskState, *, is_receiving: bool) -> dict[str, int]:
    """Return measures of what has happened to a task, each of which grows with time."""
    progress = {
        "attempts": state.highest_attempt,
        "status_changes": sum(map(is_status_change, record.steps)),
        "steps": len(_stamps(record, STEPS)),
    }
    if is_receiving:
        stamps = _stamps(record, MAILBOX)
        progress["messages"] = len(stamps)
        # A revocation can remove messages, after which a new one would not increase their number.
        progress["last_message_ms"] = milliseconds(max(stamps, default=0))
    return progress


def suspension_obstacle(suspension: Suspension | None, now_ms: int) -> Obstacle | None:
    """Return what a task's handler is still waiting for, or None."""
    if suspension is None or suspension.until_ms <= now_ms:
        return None
    if suspension.until_ms == ENDLESS_MS:
        return Obstacle(WaitReason.RECEIVING, "waits for a message")
    what = "waits for a message for at most" if suspension.is_receiving else "sleeps for"
    left = rounded_span((suspension.until_ms - now_ms) / 1000)
    return Obstacle(WaitReason.SLEEPING, f"{what} {left}")


def is_shown(record: Worknode) -> bool:
    """Whether `not_before` shows a suspension, even an ended one, and so is no deferral."""
    until_ms = _not_before_ms(record)
    if until_ms is None:
        return False
    recorded = _recorded(record)
    is_recorded = isinstance(recorded, dict) and recorded.get("until_ms") == until_ms
    return is_recorded or until_ms == ENDLESS_MS


def is_endless(key: CellKey, cells: Mapping[CellKey, Cell]) -> bool:
    """Whether a field is the `not_before` of an endless wait, which is not shown to people."""
    cell = cells.get(key) if key == (*_NOT_BEFORE, REGISTER) else None
    return isinstance(cell, RegisterCell) and cell.value == instant_value(ENDLESS_MS)


def deferral_ms(record: Worknode) -> int:
    """Return the time until which a caller has deferred an item; 0 if none has."""
    if is_shown(record):
        return 0
    return _not_before_ms(record) or 0


def suspension_writes(
    task: WorknodeId,
    record: Worknode,
    state: TaskState,
    suspension: Suspension,
    *,
    renews: bool = False,
) -> list[Write]:
    """Suspend a task. With *renews*, the batch's own change of status does not wake the task."""
    had = _progress(record, state, is_receiving=suspension.is_receiving)
    if renews:
        had["status_changes"] += 1
    document: Json = {
        "until_ms": suspension.until_ms,
        "is_receiving": suspension.is_receiving,
        "had": {**had},
    }
    at_ms = _backdated_ms(record)
    return [
        SetRegister(task, *_SUSPENSION, from_json(document), at_ms),
        SetRegister(task, *_NOT_BEFORE, instant_value(suspension.until_ms), at_ms),
    ]


def clearing_writes(task: WorknodeId, record: Worknode) -> list[Write]:
    """Return the writes after which `not_before` no longer shows a suspension."""
    if not is_shown(record):
        return []
    return [SetRegister(task, *_NOT_BEFORE, None, _backdated_ms(record))]


def _backdated_ms(record: Worknode) -> int:
    """Return the earliest timestamp at which a new write wins over both current registers."""
    cells = (record.register(*key) for key in (_SUSPENSION, _NOT_BEFORE))
    stamps = [cell.hlc for cell in cells if cell is not None]
    creations = [creation.hlc for creation in record.creates.values()]
    return milliseconds(max(stamps or creations, default=0)) + 1


def _recorded(record: Worknode) -> Json:
    return to_json(record.value(*_SUSPENSION))


def _not_before_ms(record: Worknode) -> int | None:
    match record.value(*_NOT_BEFORE):
        case (tag, int(ms)) if tag == TAG_INSTANT:
            return ms
    return None


def _stamps(record: Worknode, key: CellKey) -> list[int]:
    cell = record.cells.get(key)
    return [hlc for hlc, _ in cell.dots.values()] if isinstance(cell, DotCell) else []
