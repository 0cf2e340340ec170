"""Operations on triggers: what starts work by itself."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

from capability.ids import NONCE_BYTES
from capability.ops import NS_PLAIN, NS_WORK
from mesh.core.errors import BackPressure, Precondition, UsageError
from mesh.core.writes import SetRegister
from mesh.features.automation.presets import of_template
from mesh.features.memory.messages import address_of
from mesh.features.processes.service import keeper_of
from mesh.features.query.listing import door_of
from mesh.features.tree.handlers import archive
from mesh.operations.context import Context
from mesh.operations.local_time import zone_name
from mesh.triggers.effects import ASSIGNEES, Cause, effects
from mesh.triggers.escalations import path_of
from mesh.triggers.moments import following, zone_of
from mesh.triggers.seen import with_failures
from mesh.triggers.trigger import KIND, Trigger, read_trigger
from mesh.triggers.triggers import TRIGGERS_MAX
from mesh.worknode.compose import create_writes
from mesh.worknode.names import is_archived, short_id
from mesh.worknode.predicate import Predicate
from mesh.worknode.reading import look
from mesh.worknode.resolve import resolve
from mesh.worknode.text import Json, id_text, iso, parse_duration
from mesh.worknode.view import Views, kind_of, walk

#: Coming firings that `trigger test` names, and Worknodes.
SHOWN_MAX: Final = 5
_PERCENT: Final = re.compile(r"\d{1,4}%")
#: What conditions of triggers have beside the fields of a Worknode.
_DERIVED: Final = frozenset({"failures"})


async def add(context: Context, given: dict[str, Any]) -> Any:
    """A new trigger, or those of a template."""
    if given["template"] is None:
        return await _add(context, given)
    return [await _add(context, one) for one in of_template(given)]


async def _add(context: Context, given: dict[str, Any]) -> dict[str, Any]:
    """One, which has been tried with what it would do now."""
    replica = context.node.replica
    if len(_all(context)) >= TRIGGERS_MAX:
        raise BackPressure(f"there are {TRIGGERS_MAX} triggers already", hint="remove some")
    fields = {**_when(context, given), "zone": given["zone"] or zone_name()}
    fields |= {"action": await _action(context, given), "program": _program(context, given)}
    zone_of(fields["zone"])
    parent = resolve(replica, given["under"]) if given["under"] else replica.store.root
    composed = create_writes(
        door_of(context),
        author=replica.author,
        parent=parent,
        kind=KIND,
        title=given["name"] or _name(given),
        fields={name: value for name, value in fields.items() if value not in (None, "")},
        nonce=os.urandom(NONCE_BYTES),
    )
    _try(context, composed.node, parent, fields)
    await context.node.submit(composed.writes, session=given["session"] or "")
    return _shown(context, composed.node)


def _when(context: Context, given: dict[str, Any]) -> dict[str, Json]:
    """What makes it fire, read and checked."""
    kind, text, where = given["type"], given["when"], given["where"]
    if not kind or not text:
        raise UsageError(
            "when is it to fire?",
            hint="mesh trigger add cron '0 9 * * 1-5' --create 'Review the code'",
        )
    found: dict[str, Json] = {"type": kind, "span": None, "condition": where}
    if kind == "cron":
        following(text, given["zone"] or zone_name(), context.node.now().wall_ms)
        found["schedule"] = text
    elif kind == "event":
        found["condition"] = text if where is None else f"({text}) and ({where})"
    elif kind == "deadline" and _PERCENT.fullmatch(text):
        found["schedule"] = text
    else:
        found["span"] = parse_duration(text)
    if given["for"] is not None:
        if kind != "event":
            raise UsageError(f"--for is for events, not for {kind}")
        found["span"] = parse_duration(given["for"])
    if found["condition"]:
        if kind in {"cron", "idle"}:
            raise UsageError(f"a trigger of type {kind} looks at no Worknode", hint="no --where")
        test = Predicate(str(found["condition"]), door_of(context))
        for name in set(test.unknown) - _DERIVED:
            raise UsageError(
                f"no kind has a field {name!r:.60}",
                hint=f"write a condition, such as 'status = failed'; if it is yours: new:{name}",
            )
    return found


async def _action(context: Context, given: dict[str, Any]) -> dict[str, Json]:
    """What it does, as `mesh.triggers.effects` reads it."""
    found: dict[str, Json] = {}
    if given["create"]:
        found["create"] = {"title": given["create"], "fields": dict(given["set"])}
    elif given["set"]:
        raise UsageError("--set is for what is created", hint="--create TITLE")
    if given["notify"]:
        to = [
            one if one == ASSIGNEES else (await address_of(context, one))[0]
            for one in given["notify"]
        ]
        found["notify"] = {"to": to, "text": given["text"] or ""}
    if given["escalate"]:
        found["escalate"] = {"text": given["text"] or ""}
    if not found and not given["spawn"]:
        raise UsageError("what is it to do?", hint="--create TITLE, or --notify WHOM --text TEXT")
    return found


def _program(context: Context, given: dict[str, Any]) -> dict[str, Json] | None:
    """The words of the program that is to be started here."""
    if not given["spawn"]:
        return None
    try:
        words = shlex.split(given["spawn"])
    except ValueError as error:
        raise UsageError(f"{given['spawn']!r:.80} cannot be read: {error}") from None
    if context.is_running:
        keeper_of(context.node).refuse(words[0] if words else "")
    return {"command": words, "time_s": parse_duration(given["time"]) if given["time"] else 0}


def _name(given: dict[str, Any]) -> str:
    if given["create"] or given["text"] or given["spawn"]:
        return str(given["create"] or given["text"] or f"start {given['spawn']}")[:200]
    return f"tell {', '.join(given['notify'])}"[:200] if given["notify"] else "call people"


def _try(context: Context, node: bytes, place: bytes, fields: dict[str, Json]) -> None:
    """Compose what it would make now, so that a mistake is said to whoever makes it."""
    now_ms = context.node.now().wall_ms
    trigger = Trigger(
        node,
        place,
        "",
        str(fields["type"]),
        "",
        "",
        0,
        str(fields["zone"]),
        now_ms,
        fields["action"],
    )
    list(effects(context.node.replica, trigger, Cause("", now_ms)))


def _all(context: Context) -> list[bytes]:
    """The triggers that stand in the tree."""
    store = context.node.replica.store
    return [node for _, node in walk(store, store.root) if kind_of(store, node) == KIND]


async def list_(context: Context, _: dict[str, Any]) -> Any:
    return [_shown(context, node) for node in _all(context)]


def _shown(context: Context, node: bytes) -> dict[str, Any]:
    """A trigger with when it fires next, if that can be told."""
    replica = context.node.replica
    found, trigger = context.view(node), read_trigger(replica, node, is_any=True)
    assert trigger is not None, "it was looked up as one"
    rests = found["status"] == "disabled" or found["archived"]
    coming, problem = None, None
    if trigger.type == "cron" and not rests:
        try:
            coming = following(trigger.schedule, trigger.zone, context.node.now().wall_ms)
        except UsageError as error:
            problem = error.message
    if "escalate" in trigger.action and not path_of(replica, trigger.place)[1]:
        problem = "nobody has said whom to call: mesh escalation set WHOM… @PERSON"
    return {
        **{name: found[name] for name in ("id", "short", "title", "status", "path")},
        "type": trigger.type,
        "when": trigger.schedule or trigger.condition,
        "span_s": trigger.span_s or None,
        "zone": trigger.zone,
        "action": trigger.action,
        "program": trigger.program or None,
        "next": None if coming is None else iso(coming.at_ms),
        "problem": problem,
    }


def _resolve(context: Context, given: dict[str, Any]) -> bytes:
    replica = context.node.replica
    node = resolve(replica, given["node"])
    if kind_of(replica.store, node) != KIND:
        raise Precondition(f"{short_id(replica, node)} is no trigger", hint="mesh trigger list")
    return node


async def test(context: Context, given: dict[str, Any]) -> Any:
    """What it would do, and when or because of what; nothing is done."""
    replica, node = context.node.replica, _resolve(context, given)
    trigger = read_trigger(replica, node, is_any=True)
    assert trigger is not None, "it was looked up as one"
    causes = list(islice(_causes(context, trigger), SHOWN_MAX))
    firings = []
    for cause in causes:
        made = list(effects(replica, trigger, cause))
        titles = [
            write.value
            for effect in made
            for write in effect.writes
            if isinstance(write, SetRegister) and write.name == "title"
        ]
        titles += [shlex.join(effect.program.command) for effect in made if effect.program]
        about = None if cause.about is None else id_text(cause.about)
        firings.append({"at": iso(cause.at_ms), "about": about, "makes": titles})
    return {**_shown(context, node), "firings": firings}


def _causes(context: Context, trigger: Trigger) -> Iterator[Cause]:
    """The next firings of a schedule, or the Worknodes of which the condition is true now."""
    now_ms, replica = context.node.now().wall_ms, context.node.replica
    if trigger.type == "cron":
        at_ms = now_ms
        while (moment := following(trigger.schedule, trigger.zone, at_ms)) is not None:
            at_ms = moment.at_ms
            yield Cause(moment.name, at_ms)
        return
    if trigger.type == "idle":
        yield Cause("", now_ms)
        return
    views = Views(replica)
    keeps = Predicate(trigger.condition, door_of(context)) if trigger.condition else None
    for _, node in walk(replica.store, trigger.place):
        needed = "estimate" if trigger.schedule else "due"
        if trigger.type == "deadline" and look(replica, node).register(NS_PLAIN, needed) is None:
            continue
        if keeps is None or keeps(with_failures(views, node)):
            yield Cause("", now_ms, node)


async def pause(context: Context, given: dict[str, Any]) -> Any:
    return await _set_status(context, given, "disabled")


async def resume(context: Context, given: dict[str, Any]) -> Any:
    """From now on: what it has missed meanwhile is not made up for."""
    return await _set_status(context, given, "enabled")


async def _set_status(context: Context, given: dict[str, Any], status: str) -> Any:
    node = _resolve(context, given)
    if is_archived(context.node.replica.store, node):
        raise Precondition("it was removed", hint="mesh trigger add")
    if context.view(node)["status"] != status:
        write = SetRegister(node, NS_WORK, "status", status)
        await context.node.submit([write], session=given["session"] or "")
    return _shown(context, node)


async def remove(context: Context, given: dict[str, Any]) -> Any:
    """Into the trash, with the messages that it has sent."""
    node = _resolve(context, given)
    await archive(context, {**given, "node": id_text(node)})
    return _shown(context, node)
