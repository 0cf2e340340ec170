"""
What a grant of the role `runner` may write: the records of runs, and the items that runs make.

Like all authorization, this depends only on an operation and on origins. So it cannot tell which
task a runner holds, and that would add nothing, since a runner may claim any task. It tells which
*cells* a run needs. The names are spelt out, because they are part of the log format, and must not
follow a feature's constants. A feature that stores more for a run uses the namespace `work`.

Source: docs/development/formats/log.md §Runs only.
"""

from __future__ import annotations

import re
from enum import Enum, auto
from typing import Final

from capability.authority import Authority
from capability.ids import CLASS_SHARED, NodeKey, WorknodeId, names_author
from capability.ops import (
    NS_COMMENT,
    NS_PLAIN,
    NS_WORK,
    Append,
    Claim,
    Create,
    EmitEvent,
    Move,
    Op,
    Register,
    Release,
    Reserved,
    Result,
    SetAdd,
    SetRemove,
    WireDot,
)
from capability.values import TAG_LIST, TAG_PAIRS, Value
from mesh.worknode.state.origins import Origin, Origins

#: The keys of a run's children, of the tasks that it submits, and of a task's parts and checks.
_MADE_KEY: Final = re.compile(
    rb"(step|submit):[0-9a-f]{16}:.*|\xffpart .*|\xffcheck .*|\xffrestart", re.DOTALL
)
_BASE_KEY: Final = b"\xffsystem"
_FOLDER_KEYS: Final = frozenset({b"agents", b"alerts", b"events", b"messages", b"processes"})
#: The plain fields that a run writes on its task.
_OF_RUNS: Final = re.compile(
    r"not_before|delivered|branch|commits"
    r"|_(delivered_attempts|result|change|awaits_commit|question|stop_marks|suspension"
    r"|waiting_attempt|has_mapped|restarted|closing|continued_era"
    r"|once_wait|step_flag|of_several_runs)"
    r"|_(made|mapped|awaited|position|sent_to|runs_until):.*",
    re.DOTALL,
)
_STATUSES: Final = ("blocked", "failed", "in_progress")
#: The kinds of fact that decide nothing for a person: mirrored, delivered, returned and accepted.
_FACTS: Final = (0, 1, 4, 5)


class _Place(Enum):
    """What an item is to a runner."""

    MADE = auto()
    SYSTEM_FOLDER = auto()
    OTHER = auto()


def is_of_run(op: Op, authority: Authority, author: NodeKey, origins: Origins) -> bool:
    """Whether a runner may write *op*, which the rest of its *authority* is known to allow."""
    match payload := op.payload:
        case Claim() | Release() | Result():
            return True
        case Move() | Reserved() | EmitEvent():
            return False
        case Create():
            origin = Origin(payload.parent, payload.key_class, payload.key)
            place = _place_of(origin, authority, author, origins)
            if place is _Place.SYSTEM_FOLDER:
                return payload.kind == "folder"
            return place is _Place.MADE and payload.kind != "trigger"
    place = _place_of(_origin_below(op.node, authority, origins), authority, author, origins)
    return _is_cell_of_run(op, (payload.ns, payload.name), place)


def _is_cell_of_run(op: Op, cell: tuple[int, str], place: _Place) -> bool:
    ns, name = cell
    if cell in {(NS_PLAIN, "_pause"), (NS_WORK, "_mailbox")}:
        return False
    if cell == (NS_PLAIN, "_stops"):
        return _is_own_question(op)
    if ns == NS_COMMENT:
        return _member(op.payload, "type") != "answer"
    if place is _Place.MADE:
        return True
    if place is _Place.SYSTEM_FOLDER:
        return cell == (NS_PLAIN, "title")
    if ns == NS_WORK:
        return _decides_nothing(op)
    return ns == NS_PLAIN and _OF_RUNS.fullmatch(name) is not None


def _origin_below(item: WorknodeId, authority: Authority, origins: Origins) -> Origin | None:
    """Return the origin of an item within the scopes. That of a scope may not have arrived."""
    return None if item in authority.scopes else origins.get(item)


def _place_of(
    origin: Origin | None, authority: Authority, author: NodeKey, origins: Origins
) -> _Place:
    if origin is None:
        return _Place.OTHER
    if origin.key_class != CLASS_SHARED:
        return _Place.MADE if names_author(origin.key_class, origin.key, author) else _Place.OTHER
    if _MADE_KEY.fullmatch(origin.key):
        return _Place.MADE
    if origin.key == _BASE_KEY:
        return _Place.SYSTEM_FOLDER
    above = _origin_below(origin.parent, authority, origins)
    is_in_base = origin.parent == origins.root or (above is not None and above.key == _BASE_KEY)
    return _Place.SYSTEM_FOLDER if is_in_base and origin.key in _FOLDER_KEYS else _Place.OTHER


def _is_own_question(op: Op) -> bool:
    """Whether *op* changes the stops only by a question, or by removing what its author has put."""
    match op.payload:
        case SetAdd(kills=kills) as payload:
            return _member(payload, "asked") is not None and _are_own(kills)
        case SetRemove(kills=kills):
            return _are_own(kills)
    return False


def _decides_nothing(op: Op) -> bool:
    """Whether a write in the namespace `work` leaves people's decisions and others' results."""
    match op.payload:
        case Register(name="status", value=status):
            return status in _STATUSES and _are_own(op.cites)
        case Append(name="_history", value=(tag, kind, *_)):
            return tag == TAG_LIST and type(kind) is int and kind in _FACTS
        case payload:
            return getattr(payload, "name", "") not in {"status", "_history", "_voters"}


def _are_own(dots: tuple[WireDot, ...]) -> bool:
    return all(entry <= 0 for entry, _ in dots)


def _member(payload: object, name: str) -> Value:
    """Return one member of the object that an operation writes; None if there is none."""
    match getattr(payload, "value", None):
        case (tag, *pairs) if tag == TAG_PAIRS:
            found: Value = dict(pairs).get(name)
            return found
    return None
