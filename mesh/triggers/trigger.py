"""
Reading a trigger from its item.

Any member who may write can change a trigger's ordinary fields, and replicas cannot refuse that.
A trigger that starts a program therefore keeps a copy of its settings in a register that only its
owner's node can write, and fires by that copy alone.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from attrs import evolve

from capability.ids import CLASS_OWN, NodeKey, WorknodeId
from capability.ops import NS_PLAIN, NS_SELF, NS_WORK
from capability.values import TAG_PAIRS, Value
from crdt.cells import SET, RegisterCell, dot_entry
from crdt.classes import field, frozen
from crdt.hlc import milliseconds
from mesh.triggers.cron import Firing
from mesh.worknode.items.declared import CREATE_DECLARED, CREATE_ON_FAILURE, trigger_id
from mesh.worknode.lookup.names import is_archived
from mesh.worknode.lookup.reading import Readable, read_fields
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import Json, to_json

KIND: Final = "trigger"
#: The program that it starts on its owner's machine. Only that node can write the field.
PROGRAM: Final = "program"
#: The owner's copy of `SETTINGS`, in the same namespace.
APPROVED: Final = "_approved"
#: The wall-clock time of a change whose timestamp was in the future, as after a clock's error. It
#: is in the namespace of `APPROVED` if the trigger has that.
CHANGED_AT: Final = "_changed_ms"
#: The firing that a schedule still owed at its last change, because an active task held it back. It
#: is in the namespace of `CHANGED_AT`.
OWED: Final = "_owed"
#: The key with which a program has stated a schedule.
KEY: Final = "_schedule_key"
#: The times from which a condition reads tasks' stages; the earliest counts. Releases up to 0.10.0
#: stored such conditions without evaluating them, and an upgrade must not fire for all of history.
STAGES_SINCE: Final = "_stages_since_ms"
#: In that set: words such as `open` select stages. They matched nothing in 0.11.0, whose triggers
#: would otherwise fire for their whole past.
WITH_STAGE_WORDS: Final = -1
_STAGE: Final = re.compile(r"(?<![\w:])stage\b")
#: The trigger types: a schedule, a condition that becomes true, a due date, or inactivity.
TYPES: Final = ("cron", "event", "deadline", "idle")
#: The registers that define a trigger, with their namespaces. A change to one restarts it: earlier
#: events do not make it fire.
SETTINGS: Final[Mapping[str, int]] = {
    **dict.fromkeys(("type", "schedule", "condition", "zone", "span", "action"), NS_PLAIN),
    "status": NS_WORK,
    PROGRAM: NS_SELF,
}


@frozen
class Trigger:
    """
    A trigger's settings: a rule that acts on a schedule, an event, a deadline or inactivity.

    Attributes:
        node: The item that stores the trigger.
        place: Its original parent. The trigger watches this subtree and creates items there.
        schedule: The cron expression or interval of a trigger of type `cron`.
        condition: Selects the items that it watches; empty selects all.
        span_s: How long a condition must be true, how long before a date, or how long idle.
        since_ms: When its settings last changed. Earlier events are ignored.
        changed_ms: The wall-clock time of that change, if *since_ms* was far ahead of it.
        action: What to do, as `mesh.triggers.effects` reads it.
        owner: The node that created it; None if it was created with an idempotency key.
        program: The command and time limit of the program that it starts; usually empty.
        owed: A time from before the last change for which a schedule has yet to fire.
        stages_since_ms: From when its condition reads stages; None if that is not recorded.
        hooked_handler: The handler whose `on_failure` it starts; usually empty.
    """

    node: WorknodeId
    place: WorknodeId
    title: str
    type: str
    schedule: str
    condition: str
    span_s: int
    zone: str
    since_ms: int
    action: Mapping[str, Json]
    owner: NodeKey | None = None
    program: Mapping[str, Json] = field(factory=dict)
    is_paused: bool = False
    changed_ms: int | None = None
    owed: Firing | None = None
    stages_since_ms: int | None = None
    hooked_handler: str = ""

    @property
    def start_ms(self) -> int:
        """The wall-clock time after which a schedule fires."""
        return self.since_ms if self.changed_ms is None else min(self.since_ms, self.changed_ms)

    @property
    def scheduled_handler(self) -> str:
        """The handler whose tasks a schedule creates; empty for any other trigger."""
        match self.action.get(CREATE_DECLARED):
            case {"handler": str(handler)} if self.type == "cron" and not self.program:
                return handler
        return ""

    @property
    def starts_only_hooks(self) -> bool:
        """Whether it is an app's trigger of `on_failure`, and can start nothing else."""
        is_apps = self.node == trigger_id(self.place, self.hooked_handler)
        return is_apps and not self.program and self.action.keys() == {CREATE_ON_FAILURE}

    @property
    def has_stage_words(self) -> bool:
        return self.stages_since_ms == WITH_STAGE_WORDS


def names_stage(condition: str) -> bool:
    """Whether a condition may read `stage`, judging by its text."""
    return _STAGE.search(condition) is not None


def read_trigger(replica: Readable, node: WorknodeId, *, is_any: bool = False) -> Trigger | None:
    """Return the trigger *node*, or None. Paused and archived triggers need *is_any*."""
    store = replica.store
    creation = store.creation(node)
    origin = store.origins.get(node)
    if creation is None or origin is None or creation[1].kind != KIND:
        return None
    reader = read_fields(replica, node)
    values = settings_of(replica, node)
    is_paused = values["status"] == "disabled"
    if not is_any and (is_paused or is_archived(store, node)):
        return None
    values["title"] = reader.register(NS_PLAIN, "title")
    text = {name: value if isinstance(value, str) else "" for name, value in values.items()}
    action = to_json(values["action"])
    span = values["span"]
    program = to_json(values[PROGRAM])
    stamps = [reader.stamp(ns, name) for ns, name in _defining_fields(replica, node)]
    stamp = max(creation[1].hlc, *stamps)
    changed_ms = _recorded_with_change(replica, node, CHANGED_AT, stamp)
    stage_times = reader.members(NS_PLAIN, STAGES_SINCE, SET)
    trigger = Trigger(
        node=node,
        place=origin.parent,
        title=text["title"],
        type=text["type"],
        schedule=text["schedule"],
        condition=text["condition"],
        span_s=span if type(span) is int else 0,
        zone=text["zone"] or "UTC",
        since_ms=milliseconds(stamp),
        action=action if isinstance(action, dict) else {},
        owner=NodeKey(origin.key[:32]) if origin.key_class == CLASS_OWN else None,
        program=program if isinstance(program, dict) else {},
        is_paused=is_paused,
        changed_ms=changed_ms if type(changed_ms) is int else None,
        owed=_owed_firing(_recorded_with_change(replica, node, OWED, stamp)),
        stages_since_ms=min((ms for ms in stage_times if type(ms) is int), default=None),
    )
    match trigger.action.get(CREATE_ON_FAILURE):
        case {"handler": str(handler), "since_ms": int(since_ms)} if trigger.type == "event":
            return evolve(trigger, hooked_handler=handler, since_ms=min(since_ms, trigger.since_ms))
    return trigger


def _recorded_with_change(replica: Readable, node: WorknodeId, name: str, stamp: int) -> Value:
    """Return a register's value, unless it is older than the change that has this timestamp."""
    reader = read_fields(replica, node)
    ns = NS_PLAIN if _approved(replica, node) is None else NS_SELF
    return reader.register(ns, name) if reader.stamp(ns, name) >= stamp else None


def owed_value(firing: Firing) -> Value:
    """Encode a firing for the register `OWED`."""
    return (TAG_PAIRS, ("at_ms", firing.at_ms), ("name", firing.name))


def _owed_firing(value: Value) -> Firing | None:
    match to_json(value):
        case {"at_ms": int(at_ms), "name": str(name)}:
            return Firing(at_ms, name)
    return None


def settings_of(replica: Readable, node: WorknodeId) -> dict[str, Value]:
    """
    Return a trigger's effective settings, such as its schedule and action, by name.

    Any member with write access can edit these fields. So for a trigger that runs a program, the
    node that runs it keeps a copy of them that only it can write, and that copy is returned
    instead.
    """
    reader = read_fields(replica, node)
    approved = _approved(replica, node)
    if approved is not None:
        return {name: approved.get(name) for name in SETTINGS}
    values = {name: reader.register(ns, name) for name, ns in SETTINGS.items()}
    # Read from the cell, so that a value decided by voters cannot stand in for the owner's.
    program = _cell(replica.store, node, NS_SELF, PROGRAM)
    return {**values, PROGRAM: None if program is None else program.value}


def approval_of(settings: Mapping[str, Value]) -> Value:
    """
    Encode the settings of a trigger that runs a program, for the register `APPROVED`.

    Only the node that runs the program can write this copy, and the trigger fires by it alone, so
    other members cannot change what runs there or when.
    """
    return (TAG_PAIRS, *(item for item in sorted(settings.items()) if item[1] is not None))


def defining_entries(replica: Readable, node: WorknodeId) -> list[int]:
    """Return the local numbers of the entries that wrote the settings in force, oldest first."""
    creation = replica.store.creation(node)
    writes = [] if creation is None else [(creation[1].hlc, creation[0])]
    cells = (_cell(replica.store, node, ns, name) for ns, name in _defining_fields(replica, node))
    writes += [(cell.hlc, cell.dot) for cell in cells if cell is not None]
    return [dot_entry(dot) for _, dot in sorted(writes)]


def _approved(replica: Readable, node: WorknodeId) -> dict[Value, Value] | None:
    value = read_fields(replica, node).register(NS_SELF, APPROVED)
    if not isinstance(value, tuple) or value[:1] != (TAG_PAIRS,):
        return None
    return {pair[0]: pair[1] for pair in value[1:] if isinstance(pair, tuple)}


def _defining_fields(replica: Readable, node: WorknodeId) -> list[tuple[int, str]]:
    if _approved(replica, node) is not None:
        return [(NS_SELF, APPROVED)]
    return [(ns, name) for name, ns in SETTINGS.items() if name != PROGRAM]


def _cell(store: Store, node: WorknodeId, ns: int, name: str) -> RegisterCell | None:
    cell = store.register(node, ns, name)
    return cell if cell is not None and cell.dot >= 0 else None
