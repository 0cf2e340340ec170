"""Operations on escalations: set who is notified when work is stuck, and notify them."""

from __future__ import annotations

import os
from typing import TypedDict

from capability.ids import CLASS_OWN, NONCE_BYTES, WorknodeId, own_key, worknode_id
from capability.ops import NS_COMMENT, NS_PLAIN, NS_WORK
from capability.values import TAG_PAIRS
from mesh.core.errors import Precondition, UsageError
from mesh.core.writes import AddToSet, Append, Create, SetRegister, Write
from mesh.features.memory.messages import address_of
from mesh.operations.args import (
    EscalateArgs,
    EscalationEndArgs,
    EscalationSetArgs,
    EscalationShowArgs,
)
from mesh.operations.context import Context
from mesh.triggers.effects import ESCALATES, PERSON
from mesh.triggers.escalations import KIND, PATH, path_of
from mesh.worknode.items.compose import checked_title
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import WorknodeSummary, kind_of
from mesh.worknode.lookup.names import WorknodeRef, reference, short_id, title_of
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.lookup.unfinished import find_below
from mesh.worknode.syntax.text import Json, from_json, node_value, parse_duration


class EscalationStep(TypedDict):
    """One contact to notify when a task needs help, and how long after the previous contact."""

    whom: str
    after_s: int


class OpenEscalation(WorknodeRef):
    """An unresolved request for help with a task, and the recipients notified so far."""

    about: Json
    since: str | None
    called: list[Json]


class Escalations(TypedDict):
    """Who is notified, in order, when a subtree's task needs help; and the unresolved requests."""

    of: WorknodeRef
    said_at: str | None
    path: list[EscalationStep]
    open: list[OpenEscalation]


async def set_(context: Context, args: EscalationSetArgs) -> Escalations:
    """
    Set who is notified, in order, when a subtree's task needs help; the last must be a person.

    A user, an agent or a trigger asks for that help by raising an alert.
    """
    subtree = context.subtree(args["on"])
    if not args["whom"] or not args["whom"][-1].startswith(PERSON):
        raise UsageError(
            "the last contact of an escalation must be a person",
            hint="name one as @NAME, such as @anna",
        )
    every_s = parse_duration(args["every"])
    steps = []
    for number, recipient in enumerate(args["whom"]):
        to, label = await address_of(context, recipient)
        steps.append({"to": to, "called": label, "after_s": every_s if number else 0})
    write = SetRegister(subtree, NS_PLAIN, PATH, from_json(steps))
    await context.submit([write])
    return _view(context, subtree)


async def show(context: Context, args: EscalationShowArgs) -> Escalations:
    return _view(context, context.subtree(args["node"]))


def _view(context: Context, node: WorknodeId) -> Escalations:
    """
    Describe who is notified when a task under an item needs help, and the open requests.

    A request is an alert that a user, an agent or a trigger raised, for example because a deadline
    is near.
    """
    replica = context.node.replica
    owner, steps = path_of(replica, node)
    escalations: list[OpenEscalation] = []
    for alert in find_below(replica.store, node, lambda item: kind_of(replica.store, item) == KIND):
        reader = read_fields(replica, alert)
        if reader.register(NS_PLAIN, ESCALATES) and reader.register(NS_WORK, "status") != "over":
            view = context.view(alert)
            notified = [
                read_fields(replica, message).register(NS_PLAIN, "_called")
                for message in replica.store.siblings(alert)
                if kind_of(replica.store, message) == "message"
            ]
            escalations.append(
                {
                    **reference(replica, alert),
                    "about": (view["fields"].get("related") or [None])[0],
                    "since": view["created"]["at"],
                    "called": notified,
                }
            )
    return {
        "of": reference(replica, node),
        "said_at": None if owner is None else context.view(owner)["path"],
        "path": [{"whom": step.called, "after_s": step.after_s} for step in steps],
        "open": escalations,
    }


async def escalate(context: Context, args: EscalateArgs) -> WorknodeSummary:
    """
    Raise an alert that a task needs help, so that the configured contacts are notified in turn.

    The contacts are set with `mesh escalation set`.
    """
    replica = context.node.replica
    about = resolve(replica, args["node"])
    if not path_of(replica, about)[1]:
        raise Precondition(
            "cannot escalate: no contacts are set to be notified about stuck work",
            hint="set them: mesh escalation set WHOM… @PERSON",
        )
    parent = replica.store.parent(about)
    nonce = os.urandom(NONCE_BYTES)
    if parent is None:
        raise Precondition(
            "the root of the task tree cannot be escalated", hint="name the task that is stuck"
        )
    alert = worknode_id(parent, CLASS_OWN, own_key(replica.author, nonce))
    title = checked_title(args["reason"] or f"Help is needed: {title_of(replica, about)}")
    writes: list[Write] = [
        Create(parent, KIND, nonce=nonce),
        SetRegister(alert, NS_PLAIN, "title", title),
        SetRegister(alert, NS_PLAIN, ESCALATES, True),
        AddToSet(alert, NS_PLAIN, "related", node_value(about)),
    ]
    await context.submit(writes)
    return context.response(alert)


async def end(context: Context, args: EscalationEndArgs) -> WorknodeSummary:
    """Mark an alert, such as a request for help, as resolved, so that no one else is notified."""
    replica = context.node.replica
    alert = resolve(replica, args["alert"])
    if kind_of(replica.store, alert) != KIND:
        raise Precondition(
            f"{short_id(replica, alert)} is not an escalation or other alert",
            hint="list the open escalations: mesh escalation show",
        )
    writes: list[Write] = [SetRegister(alert, NS_WORK, "status", "over")]
    if args["note"]:
        comment = (TAG_PAIRS, ("text", args["note"]))
        writes.append(Append(alert, NS_COMMENT, "comments", comment))
    await context.submit(writes)
    return context.response(alert)
