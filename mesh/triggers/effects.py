"""
What a firing does: Worknodes whose ids follow from the trigger and the cause.

So two nodes that do it while they are parted have done the same. Their fields are stamped as old
as the trigger: what somebody has changed since stands, also when a node that was cut off comes
later with the first values.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from functools import partial
from typing import Final

from attrs import evolve

from capability.ids import (
    CLASS_OWN,
    CLASS_SHARED,
    WorknodeId,
    digest,
    own_key,
    session_id,
    worknode_id,
)
from capability.ops import NS_PLAIN
from crdt.cells import SET
from crdt.classes import frozen
from mesh.core.writes import AddToSet, Create, SetRegister, Write
from mesh.triggers.control import Program
from mesh.triggers.moments import zone_of
from mesh.triggers.trigger import Trigger
from mesh.worknode.compose import create_writes
from mesh.worknode.folders import folder_named
from mesh.worknode.fuzzy_match import searchable
from mesh.worknode.kinds import KindRegistry
from mesh.worknode.names import short_id, title_of
from mesh.worknode.parsing import Door
from mesh.worknode.reading import Readable, look
from mesh.worknode.resolve import resolve
from mesh.worknode.text import Json, id_text, node_value

_KEY: Final = b"worknode-mesh firing"
#: The birth key of the folder of processes, below the root.
PROCESSES: Final = "processes"
#: The field by which what a trigger has made names it.
MADE_BY: Final = "trigger"
#: Stands among the recipients for those who are assigned to what it is about.
ASSIGNEES: Final = "assignees"
#: Marks the alerts for which `mesh.triggers.escalations` calls people.
ESCALATES: Final = "_escalates"
#: Begins the address of a person, by the name that tasks are assigned to.
PERSON: Final = "@"
_TITLE_CHARACTERS: Final = 120
_GENERATION: Final = "_generation"


@frozen
class Cause:
    """
    Why a trigger fires.

    Attributes:
        name: What no other firing of this trigger has, and every node finds.
        at_ms: When it was to fire.
        about: The Worknode that it is about, if any.
    """

    name: str
    at_ms: int
    about: WorknodeId | None = None


@frozen
class Effect:
    """One Worknode, where it is made, and what makes it."""

    node: WorknodeId
    place: WorknodeId
    writes: tuple[Write, ...]
    program: Program | None = None


def effects(replica: Readable, trigger: Trigger, cause: Cause) -> Iterator[Effect]:
    """
    All that one firing does.

    Raises:
        LocalError: A field of what is to be created does not fit, or names what is not there.
    """
    action = trigger.action
    if isinstance(made := action.get("create"), dict):
        yield _create(replica, trigger, cause, made)
    if isinstance(told := action.get("notify"), dict):
        yield _notify(replica, trigger, cause, told)
    if isinstance(said := action.get("escalate"), dict):
        yield _escalate(replica, trigger, cause, said)
    if trigger.program and trigger.owner == replica.author:
        yield _start(replica, trigger, cause)


def key_of(trigger: Trigger, cause: Cause, what: str) -> bytes:
    """The birth key of what a firing makes: the same on every node."""
    return digest(_KEY, trigger.node + f"{what}\0{cause.name}".encode())


def filled(replica: Readable, text: str, trigger: Trigger, cause: Cause) -> str:
    """A text with `{date}`, `{time}`, `{title}` and `{id}` filled in; other braces stay."""
    at = datetime.fromtimestamp(cause.at_ms / 1_000, zone_of(trigger.zone))
    found = {"date": f"{at:%Y-%m-%d}", "time": f"{at:%H:%M}"}
    if cause.about is not None:
        found |= {"title": title_of(replica, cause.about), "id": short_id(replica, cause.about)}
    for name, value in found.items():
        text = text.replace(f"{{{name}}}", value)
    return text


def _create(replica: Readable, trigger: Trigger, cause: Cause, made: dict[str, Json]) -> Effect:
    door = Door(
        registry=KindRegistry.from_store(replica.store),
        now_ms=cause.at_ms,
        zone=zone_of(trigger.zone),
        find=partial(resolve, replica),
    )
    fields = {
        name: filled(replica, value, trigger, cause) if isinstance(value, str) else value
        for name, value in (made.get("fields") or {}).items()
    }
    composed = create_writes(
        door,
        author=replica.author,
        parent=trigger.place,
        kind=str(made.get("kind") or "task"),
        title=filled(replica, str(made.get("title") or ""), trigger, cause),
        fields=fields,
        key=key_of(trigger, cause, "create"),
    )
    writes = [*composed.writes, *_marks(replica, trigger, cause, composed.node)]
    return Effect(composed.node, trigger.place, _as_old_as(trigger, writes))


def _notify(replica: Readable, trigger: Trigger, cause: Cause, told: dict[str, Json]) -> Effect:
    """A message below the trigger, as `mesh tell` writes one."""
    key = key_of(trigger, cause, "notify")
    message = worknode_id(trigger.node, CLASS_SHARED, key)
    text = filled(replica, str(told.get("text") or trigger.title), trigger, cause)
    writes: list[Write] = [
        Create(trigger.node, "message", shared_key=key),
        SetRegister(message, NS_PLAIN, "title", " ".join(text.split())[:_TITLE_CHARACTERS]),
        SetRegister(message, NS_PLAIN, "body", text),
        SetRegister(message, NS_PLAIN, "sender", f"trigger {trigger.title}"),
        *(AddToSet(message, NS_PLAIN, "recipients", one) for one in _to(replica, told, cause)),
        *_marks(replica, trigger, cause, message),
    ]
    return Effect(message, trigger.node, _as_old_as(trigger, writes))


def _escalate(replica: Readable, trigger: Trigger, cause: Cause, said: dict[str, Json]) -> Effect:
    """An alert, for which people are called one after the other."""
    key = key_of(trigger, cause, "escalate")
    alert = worknode_id(trigger.place, CLASS_SHARED, key)
    text = filled(replica, str(said.get("text") or trigger.title), trigger, cause)
    writes: list[Write] = [
        Create(trigger.place, "alert", shared_key=key),
        SetRegister(alert, NS_PLAIN, "title", " ".join(text.split())[:_TITLE_CHARACTERS]),
        SetRegister(alert, NS_PLAIN, ESCALATES, True),
        *_marks(replica, trigger, cause, alert),
    ]
    return Effect(alert, trigger.place, _as_old_as(trigger, writes))


def _start(replica: Readable, trigger: Trigger, cause: Cause) -> Effect:
    """
    A process of this machine, which its keeper notes in the mesh.

    Only what this very machine has written is started: whoever may add triggers elsewhere shall not
    run programs here.
    """
    name = f"trigger-{id_text(WorknodeId(key_of(trigger, cause, 'program')[:16]))}"
    place = folder_named(replica.store, PROCESSES)
    node = worknode_id(place, CLASS_OWN, own_key(replica.author, session_id(name)))
    words = trigger.program.get("command")
    command = tuple(
        filled(replica, str(word), trigger, cause)
        for word in (words if isinstance(words, list) else ())
    )
    time_s = trigger.program.get("time_s")
    return Effect(node, place, (), Program(name, command, time_s if type(time_s) is int else 0))


def _to(replica: Readable, told: dict[str, Json], cause: Cause) -> list[str]:
    found: list[str] = []
    for one in told.get("to") or ():
        if one != ASSIGNEES:
            found.append(str(one))
        elif cause.about is not None:
            assigned = look(replica, cause.about).members(NS_PLAIN, "assignees", SET)
            found += [PERSON + searchable(one) for one in assigned if isinstance(one, str)]
            # Whoever holds it is concerned, too.
            found.append(id_text(cause.about))
    return list(dict.fromkeys(found))


def _marks(replica: Readable, trigger: Trigger, cause: Cause, node: WorknodeId) -> list[Write]:
    """Who has made it, and what it is about."""
    writes: list[Write] = [SetRegister(node, NS_PLAIN, MADE_BY, node_value(trigger.node))]
    if cause.about is not None:
        generation = generation_of(replica, cause.about) + 1
        writes.append(SetRegister(node, NS_PLAIN, _GENERATION, generation))
        writes.append(AddToSet(node, NS_PLAIN, "related", node_value(cause.about)))
    return writes


def _as_old_as(trigger: Trigger, writes: list[Write]) -> tuple[Write, ...]:
    return tuple(
        evolve(write, at_ms=trigger.since_ms) if isinstance(write, SetRegister) else write
        for write in writes
    )


def is_made_by(replica: Readable, node: WorknodeId, trigger: WorknodeId) -> bool:
    """Whether *trigger* has made *node*: it does not fire because of that."""
    return look(replica, node).register(NS_PLAIN, MADE_BY) == node_value(trigger)


def generation_of(replica: Readable, node: WorknodeId) -> int:
    """How many triggers have fired one because of the other before *node* was there."""
    found = look(replica, node).register(NS_PLAIN, _GENERATION)
    return found if type(found) is int else 0
