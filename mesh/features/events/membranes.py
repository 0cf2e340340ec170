"""
Membranes: filters on the events that leave or enter a subtree.

A subscriber that asks for the outside view receives only the events that each membrane passes,
under the names that it assigns. This reduces noise and is not a security boundary: every member
stores the whole log. Inbound, `mesh emit` about an item in the subtree is refused unless the
membrane accepts that event.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from fnmatch import fnmatchcase
from typing import Final, TypedDict

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, NS_PLAN
from crdt.cells import SET
from crdt.classes import frozen
from mesh.core.errors import NotFound, Precondition, UsageError
from mesh.core.events import Event
from mesh.core.writes import SetRegister
from mesh.features.events.documents import EventView
from mesh.features.query.listing import parse_context
from mesh.operations.args import MembraneRemoveArgs, MembraneSetArgs, MembraneShowArgs
from mesh.operations.context import Context
from mesh.worknode.items.predicate import Predicate
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import kind_of
from mesh.worknode.lookup.names import ancestors_of, short_id, title_of
from mesh.worknode.lookup.reading import Readable, read_fields
from mesh.worknode.syntax.text import Json, from_json, id_text, node_of, to_json
from mesh.worknode.system.folders import EVENTS, is_created_in, scope_of_folder

#: The register that stores a membrane, in the namespace that requires PLAN.
FIELD: Final = "_membrane"
#: Maximum number of rules of each kind per membrane. An estimate.
RULES_MAX: Final = 64
#: The events that leave a swarm that has no membrane of its own.
_SWARM_DEFAULT_EVENTS: Final = ("task.completed", "task.failed", "agent.disconnected")
#: The keys that it removes from their data.
_DROPPED: Final = ("internal_state",)


MembraneRules = TypedDict(
    "MembraneRules",
    {
        "version": int,
        "pass": list[str],
        "where": str | None,
        "rename": dict[str, str],
        "drop": list[str],
        "accept": dict[str, list[str]],
    },
)


class MembraneView(MembraneRules):
    """The rules of a membrane, with the path of the subtree it applies to."""

    of: str


@frozen
class Membrane:
    """
    The rules of one membrane.

    `passes` holds event type patterns. `renames` maps a type to its outside name, and `accepts`
    maps a type to the fields that its data must have.
    """

    place: WorknodeId
    version: int
    passes: tuple[str, ...]
    where: str
    renames: dict[str, str]
    drops: tuple[str, ...]
    accepts: dict[str, tuple[str, ...]]

    def as_json(self) -> MembraneRules:
        """Return the membrane's rules in the JSON form in which they are stored."""
        return {
            "version": self.version,
            "pass": list(self.passes),
            "where": self.where or None,
            "rename": self.renames,
            "drop": list(self.drops),
            "accept": {name: list(fields) for name, fields in self.accepts.items()},
        }


def membrane_at(replica: Readable, subtree: WorknodeId) -> Membrane | None:
    """
    Return the membrane set on the root item of *subtree*, or None.

    A swarm without one gets a default membrane. Malformed rules are ignored.
    """
    match to_json(read_fields(replica, subtree).register(NS_PLAN, FIELD)):
        case {
            "version": int(version),
            "pass": [*passes],
            "rename": dict(renames),
            "drop": [*drops],
            "accept": dict(accepts),
            "where": str() | None as where,
        } if all(isinstance(value, list) for value in accepts.values()):
            fields = {name: tuple(map(str, value)) for name, value in accepts.items()}
            names = {name: str(value) for name, value in renames.items()}
            return Membrane(
                subtree,
                version,
                tuple(map(str, passes)),
                where or "",
                names,
                tuple(map(str, drops)),
                fields,
            )
    if kind_of(replica.store, subtree) == "swarm":
        return Membrane(subtree, 0, _SWARM_DEFAULT_EVENTS, "", {}, _DROPPED, {})
    return None


def _between(
    replica: Readable, worknode_id: WorknodeId, under: WorknodeId | None
) -> Iterator[Membrane]:
    """Yield the membranes on an item and its ancestors below *under*, innermost first."""
    for subtree in (worknode_id, *ancestors_of(replica.store, worknode_id)):
        if subtree in {under, replica.store.root}:
            return
        if (membrane := membrane_at(replica, subtree)) is not None:
            yield membrane


# -- outward --------------------------------------------------------------------------------------


def filter_outbound(
    context: Context, event: Event, view: EventView, under: WorknodeId | None
) -> EventView | None:
    """
    Apply the membranes between an event's item and a subscriber to the subtree *under*.

    Returns the event, possibly renamed or with fields removed, or None if a membrane blocks it.
    """
    replica = context.node.replica
    subject = event.node
    outbound = view.copy()
    if event.type == "node.created" and (emitted := _emitted(replica, event.node)) is not None:
        subject, name, data = emitted
        outbound |= {"type": name, "data": data, "node": id_text(subject)}
        outbound |= {"short": short_id(replica, subject), "title": title_of(replica, subject)}
    for membrane in _between(replica, subject, under):
        if not any(fnmatchcase(outbound["type"], pattern) for pattern in membrane.passes):
            return None
        if membrane.where:
            predicate = Predicate(membrane.where, parse_context(context))
            if not predicate(context.view(subject)):
                return None
        outbound["type"] = membrane.renames.get(outbound["type"], outbound["type"])
        if isinstance(outbound["data"], dict):
            remaining = {
                key: value for key, value in outbound["data"].items() if key not in membrane.drops
            }
            outbound["data"] = remaining
    return outbound


def subject_of(replica: Readable, event: Event) -> WorknodeId:
    """
    Return the id of the item that an event is about.

    For a custom event from `mesh emit`, that is the item it refers to, not the one that stores it.
    """
    emitted = _emitted(replica, event.node) if event.type == "node.created" else None
    return event.node if emitted is None else emitted[0]


def _emitted(replica: Readable, worknode_id: WorknodeId) -> tuple[WorknodeId, str, Json] | None:
    """
    Return the subject item, type and data of a custom event stored by `mesh emit`.

    Returns None if *worknode_id* is not such an event.
    """
    store = replica.store
    if (scope := scope_of_folder(store, store.parent(worknode_id), EVENTS)) is None:
        return None
    reader = read_fields(replica, worknode_id)
    about = filter(None, map(node_of, reader.members(NS_PLAIN, "related", SET)))
    about = filter(lambda item: is_created_in(store, item, scope), about)
    body = reader.register(NS_PLAIN, "body")
    try:
        data = json.loads(body) if isinstance(body, str) else None
    except ValueError, RecursionError:
        data = None
    return next(about, scope), title_of(replica, worknode_id, reader), data


# -- inward ---------------------------------------------------------------------------------------


def check_inbound(context: Context, about: WorknodeId, name: str, data: Json) -> None:
    """
    Refuse a custom event unless the membranes on *about* and its ancestors accept it.

    Raises:
        Precondition: The event type is not accepted, or a required data field is missing.
    """
    replica = context.node.replica
    for membrane in _between(replica, about, None):
        if not membrane.accepts:
            continue
        title = title_of(replica, membrane.place)
        fields = membrane.accepts.get(name)
        if fields is None:
            accepted = ", ".join(sorted(membrane.accepts))
            raise Precondition(
                f"the membrane of {title} does not accept the event {name!r:.60}",
                hint=f"it accepts {accepted}",
            )
        missing = [field for field in fields if not isinstance(data, dict) or field not in data]
        if missing:
            raise Precondition(
                f"the membrane of {title} accepts {name} only with the fields {', '.join(fields)}",
                hint=f"add {', '.join(missing)} to the event's data",
            )


# -- operations -----------------------------------------------------------------------------------


async def set_(context: Context, args: MembraneSetArgs) -> MembraneView:
    """Replace the membrane of a subtree and increment its version."""
    replica = context.node.replica
    subtree = resolve(context.node.replica, args["node"])
    if subtree == replica.store.root:
        raise UsageError(
            "the root cannot have a membrane: no events leave it",
            hint="name an item below the root",
        )
    for name in ("pass", "rename", "drop", "accept"):
        if len(args[name]) > RULES_MAX:
            raise UsageError(
                f"too many --{name} rules: {len(args[name])}", hint=f"use at most {RULES_MAX}"
            )
    if args["where"]:
        Predicate(args["where"], parse_context(context)).check_words()
    existing = membrane_at(replica, subtree)
    accepts = {}
    for text in args["accept"]:
        name, _, fields = text.partition(":")
        accepts[name.strip()] = tuple(fields.replace(",", " ").split())
    membrane = Membrane(
        subtree,
        (existing.version if existing else 0) + 1,
        tuple(args["pass"]) or _SWARM_DEFAULT_EVENTS,
        args["where"] or "",
        {name: str(value) for name, value in args["rename"]},
        tuple(args["drop"]),
        accepts,
    )
    write = SetRegister(subtree, NS_PLAN, FIELD, from_json(membrane.as_json()))
    await context.submit([write])
    return _view(context, membrane)


def _view(context: Context, membrane: Membrane) -> MembraneView:
    return {"of": context.view(membrane.place)["path"], **membrane.as_json()}


async def show(context: Context, args: MembraneShowArgs) -> list[MembraneView]:
    """List the membranes on an item and its ancestors, innermost first."""
    replica = context.node.replica
    worknode_id = resolve(replica, args["node"])
    return [_view(context, membrane) for membrane in _between(replica, worknode_id, None)]


async def remove(context: Context, args: MembraneRemoveArgs) -> MembraneView:
    replica = context.node.replica
    subtree = resolve(replica, args["node"])
    existing = membrane_at(replica, subtree)
    if existing is None or read_fields(replica, subtree).register(NS_PLAN, FIELD) is None:
        raise NotFound(
            "the item has no membrane of its own",
            hint="see which filters apply to it: mesh membrane show ITEM",
        )
    write = SetRegister(subtree, NS_PLAN, FIELD, None)
    await context.submit([write])
    return _view(context, existing)
