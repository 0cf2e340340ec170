"""Operations on escalations: whom to call when work is stuck, and calling them."""

from __future__ import annotations

import os
from typing import Any

from capability.ids import CLASS_OWN, NONCE_BYTES, own_key, worknode_id
from capability.ops import NS_COMMENT, NS_PLAIN, NS_WORK
from capability.values import TAG_PAIRS
from mesh.core.errors import Precondition, UsageError
from mesh.core.writes import AddToSet, Append, Create, SetRegister, Write
from mesh.features.memory.messages import address_of
from mesh.operations.context import Context
from mesh.triggers.effects import ESCALATES, PERSON
from mesh.triggers.escalations import KIND, PATH, path_of
from mesh.worknode.compose import checked_title
from mesh.worknode.names import short_id, title_of
from mesh.worknode.reading import look
from mesh.worknode.resolve import resolve
from mesh.worknode.text import from_json, node_value, parse_duration
from mesh.worknode.view import kind_of, walk


async def set_(context: Context, given: dict[str, Any]) -> Any:
    """The path for a place and all below it; it ends with a person."""
    replica = context.node.replica
    place = resolve(replica, given["on"]) if given["on"] else replica.store.root
    if not given["whom"] or not given["whom"][-1].startswith(PERSON):
        raise UsageError(
            "the last to be called must be a person", hint="name one as @NAME, such as @anna"
        )
    every_s, stations = parse_duration(given["every"]), []
    for number, whom in enumerate(given["whom"]):
        to, called = await address_of(context, whom)
        stations.append({"to": to, "called": called, "after_s": every_s if number else 0})
    write = SetRegister(place, NS_PLAIN, PATH, from_json(stations))
    await context.node.submit([write], session=given["session"] or "")
    return _shown(context, place)


async def show(context: Context, given: dict[str, Any]) -> Any:
    replica = context.node.replica
    return _shown(context, resolve(replica, given["node"]) if given["node"] else replica.store.root)


def _shown(context: Context, node: bytes) -> dict[str, Any]:
    """Whom to call for *node*, and what people are called for below it now."""
    replica = context.node.replica
    place, stations = path_of(replica, node)
    found = []
    for _, alert in walk(replica.store, node):
        if kind_of(replica.store, alert) != KIND:
            continue
        sight = look(replica, alert)
        if sight.register(NS_PLAIN, ESCALATES) and sight.register(NS_WORK, "status") != "over":
            shown = context.view(alert)
            called = [
                look(replica, message).register(NS_PLAIN, "_called")
                for message in replica.store.siblings(alert)
                if kind_of(replica.store, message) == "message"
            ]
            found.append(
                {
                    **{name: shown[name] for name in ("id", "short", "title")},
                    "about": (shown["fields"].get("related") or [None])[0],
                    "since": shown["created"]["at"],
                    "called": called,
                }
            )
    return {
        "of": {name: context.view(node)[name] for name in ("id", "short", "title")},
        "said_at": None if place is None else context.view(place)["path"],
        "path": [{"whom": one.called, "after_s": one.after_s} for one in stations],
        "open": found,
    }


async def escalate(context: Context, given: dict[str, Any]) -> Any:
    """Call people for a task, beginning with the first of its path."""
    replica = context.node.replica
    about = resolve(replica, given["node"])
    if not path_of(replica, about)[1]:
        raise Precondition("nobody has said whom to call", hint="mesh escalation set WHOM… @PERSON")
    parent, nonce = replica.store.parent(about), os.urandom(NONCE_BYTES)
    if parent is None:
        raise Precondition("people are called for something below the root", hint="name a task")
    alert = worknode_id(parent, CLASS_OWN, own_key(replica.author, nonce))
    title = checked_title(given["reason"] or f"Help is needed: {title_of(replica, about)}")
    writes: list[Write] = [
        Create(parent, KIND, nonce=nonce),
        SetRegister(alert, NS_PLAIN, "title", title),
        SetRegister(alert, NS_PLAIN, ESCALATES, True),
        AddToSet(alert, NS_PLAIN, "related", node_value(about)),
    ]
    await context.node.submit(writes, session=given["session"] or "")
    return context.view(alert)


async def end(context: Context, given: dict[str, Any]) -> Any:
    """Somebody has seen to it: nobody else is called. Any other alert is over, too."""
    replica = context.node.replica
    alert = resolve(replica, given["alert"])
    if kind_of(replica.store, alert) != KIND:
        raise Precondition(
            f"{short_id(replica, alert)} is no escalation", hint="mesh escalation show"
        )
    writes: list[Write] = [SetRegister(alert, NS_WORK, "status", "over")]
    if given["note"]:
        said = (TAG_PAIRS, ("text", given["note"]))
        writes.append(Append(alert, NS_COMMENT, "comments", said))
    await context.node.submit(writes, session=given["session"] or "")
    return context.view(alert)
