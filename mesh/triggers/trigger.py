"""A trigger as its Worknode says it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from capability.ids import CLASS_OWN, NodeKey, WorknodeId
from capability.ops import NS_PLAIN, NS_SELF, NS_WORK
from crdt.classes import field, frozen
from crdt.hlc import milliseconds
from mesh.worknode.names import is_archived
from mesh.worknode.reading import Readable, look
from mesh.worknode.text import Json, to_json

KIND: Final = "trigger"
#: Which program it starts on the machine that has made it. Only that machine can write it.
PROGRAM: Final = "program"
#: What makes one fire: the time of day, a condition that comes true, a date that comes near, work
#: that stands still.
TYPES: Final = ("cron", "event", "deadline", "idle")
#: A change of any of these is a new beginning: what came before it does not count.
_FIELDS: Final = ("type", "schedule", "condition", "zone", "span", "action")


@frozen
class Trigger:
    """
    One that is enabled.

    Attributes:
        node: Its Worknode.
        place: Where it was made: what it looks at stands below, and what it creates stands there.
        schedule: Of type cron, when.
        condition: Of the Worknodes that it looks at; empty: any.
        span_s: How long a condition must have held, how long before a date, how long nothing was
            done.
        since_ms: What was before this does not count.
        action: What to do, as `mesh.triggers.effects` reads it.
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
    #: The node that has made it, if nobody else can have, and what that has said of programs.
    owner: NodeKey | None = None
    program: Mapping[str, Json] = field(factory=dict)


def read_trigger(replica: Readable, node: WorknodeId, *, is_any: bool = False) -> Trigger | None:
    """
    The trigger that *node* is; None if it is none, or rests. *is_any*: also one that rests.

    What people and programs have written is taken as it comes.
    """
    store = replica.store
    creation, birth = store.creation(node), store.births.get(node)
    if creation is None or birth is None or creation[1].kind != KIND:
        return None
    sight = look(replica, node)
    if not is_any and (sight.register(NS_WORK, "status") == "disabled" or is_archived(store, node)):
        return None
    text = {name: sight.register(NS_PLAIN, name) for name in ("title", *_FIELDS)}
    said = {name: value if isinstance(value, str) else "" for name, value in text.items()}
    action, span = to_json(text["action"]), text["span"]
    program = to_json(sight.register(NS_SELF, PROGRAM))
    stamps = [sight.stamp(NS_PLAIN, name) for name in _FIELDS]
    since = max(creation[1].hlc, sight.stamp(NS_WORK, "status"), *stamps)
    return Trigger(
        node=node,
        place=birth.parent,
        title=said["title"],
        type=said["type"],
        schedule=said["schedule"],
        condition=said["condition"],
        span_s=span if type(span) is int else 0,
        zone=said["zone"] or "UTC",
        since_ms=milliseconds(since),
        action=action if isinstance(action, dict) else {},
        owner=NodeKey(birth.key[:32]) if birth.key_class == CLASS_OWN else None,
        program=program if isinstance(program, dict) else {},
    )
