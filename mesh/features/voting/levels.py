"""Levels: how sure a field's value is to be before it stands; saying so, and showing it."""

from __future__ import annotations

import os
from typing import Final, TypedDict

from capability.ids import WORKNODE_BYTES, WorknodeId
from capability.limits import NAME_BYTES_MAX
from capability.ops import NS_CONFIG, NS_PLAIN, NS_WORK
from capability.permit import Voters
from capability.values import Value
from mesh.core.errors import Precondition, UsageError
from mesh.core.writes import SetRegister
from mesh.features.query.listing import door_of
from mesh.features.voting.stuck import can_decide
from mesh.features.voting.voters import is_often
from mesh.operations.args import LevelsListArgs, LevelsSetArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.compose import field_of
from mesh.worknode.contention import tally_beside
from mesh.worknode.levels import (
    LEVEL_PREFIX,
    USUAL,
    Level,
    LevelName,
    level_from,
    levels_at,
    levels_for,
)
from mesh.worknode.names import above, short_id
from mesh.worknode.reading import look
from mesh.worknode.record import CLAIMABLE
from mesh.worknode.resolve import resolve
from mesh.worknode.schema import Field
from mesh.worknode.text import id_text
from mesh.worknode.view import kind_of
from mesh.worknode.voters import named

#: Namespaces of fields about which voters can decide: whoever may write may publish a decision.
_DECIDABLE: Final = frozenset({NS_PLAIN, NS_WORK})
#: Types of fields whose writes can wait here, and spread together.
_WAITING: Final = frozenset({"register", "counter", "log"})
#: Fields that other commands than `mesh update` write, and beside tasks the kinds of which.
_BY_COMMANDS: Final = frozenset({"status", "progress", "branch", "not_before"})
_WITH_COMMANDS: Final = frozenset(
    {"agent", "alert", "decision", "issue", "message", "plan", "process", "trigger", "view"}
)
#: Levels for which voters are named.
DECIDED: Final = frozenset({"consensus", "auto"})


class LevelView(TypedDict):
    """A consistency level, where it was set, and its voters."""

    level: LevelName
    under: str
    decided_by: list[str]
    can_decide: bool
    as_named: bool


class FieldLevel(LevelView):
    """The level that is configured for a field."""

    field: str


class EffectiveLevel(LevelView):
    """A configured level, with the level that a write would use now and the reason."""

    now: LevelName
    why: str


class Levels(TypedDict, total=False):
    """The key that `mesh show` adds if any field has a configured level."""

    levels: dict[str, EffectiveLevel]


async def levels_set(context: Context, args: LevelsSetArgs) -> list[FieldLevel]:
    """Say how sure a field's value is to be, for what stands at or below a place."""
    replica = context.node.replica
    place = resolve(replica, args["under"]) if args["under"] else replica.store.root
    name, field = _named_field(context, args["field"])
    _refuse_unfit(name, field, args["level"])
    groups: tuple[bytes, ...] = ()
    if args["level"] in DECIDED:
        _, keys = named(replica.store, place)
        if not keys:
            raise Precondition(
                "nobody is named who could decide about it",
                hint="name three nodes that mostly run: mesh voters add NODE",
            )
        register = look(replica, place).register(NS_CONFIG, LEVEL_PREFIX + name)
        known = level_from(register, place)
        # What was written in between without them stands until their first decision.
        groups = known.groups if known is not None and known.name == args["level"] else ()
        if known is None or known.keys != keys or not groups:
            groups = (*groups, Voters(os.urandom(WORKNODE_BYTES), keys).encode())
    value: Value = Level(args["level"], place, groups).to_value()
    if args["level"] == USUAL and not _is_said_above(replica, place, name):
        value = None
    write = SetRegister(place, NS_CONFIG, LEVEL_PREFIX + name, value)
    await context.submit([write])
    return await levels_list(context, args)


def _is_said_above(replica: Replica, place: WorknodeId, name: str) -> bool:
    """Whether something else would hold there if nothing were said."""
    wider = name.rpartition(".")[2]
    said = [dict(levels_at(replica.store, at)) for at in above(replica.store, place)]
    return any({name, wider} & one.keys() for one in said) or (
        wider != name and wider in dict(levels_at(replica.store, place))
    )


def _named_field(context: Context, text: str) -> tuple[str, Field]:
    """`KIND.FIELD`, or `FIELD` for all kinds, as the register is called, and what that field is."""
    registry = door_of(context).registry
    kind, dot, name = text.rpartition(".")
    known = registry.known(kind) if dot else registry.get("")
    field = field_of(known, name)
    called = f"{known.name}.{field.name}" if dot else field.name
    if len((LEVEL_PREFIX + called).encode()) > NAME_BYTES_MAX:
        raise UsageError(f"{called!r:.80} is too long a name", hint="give the field alone")
    return called, field


def _refuse_unfit(name: str, field: Field, level: str) -> None:
    if level == "local" and field.type not in _WAITING:
        raise UsageError(f"{name} is a {field.type}: its writes spread at once", hint="eventual")
    if level not in DECIDED:
        return
    if field.type != "register" or field.ns not in _DECIDABLE:
        raise UsageError(
            f"{name} is no field for voters: it does not hold one value that all may write",
            hint="see `mesh kind list`",
        )
    kind = name.rpartition(".")[0]
    if field.name in _BY_COMMANDS and kind in {"", *CLAIMABLE, *_WITH_COMMANDS}:
        raise UsageError(
            f"{name} is written by commands of its own, and they ask nobody",
            hint="who holds a task can be decided by voters: mesh create --exclusive",
        )


async def levels_list(context: Context, args: LevelsListArgs) -> list[FieldLevel]:
    """What was said for a place, there or above it."""
    replica = context.node.replica
    place = resolve(replica, args["under"]) if args["under"] else replica.store.root
    found: dict[str, Level] = {}
    for at in (place, *above(replica.store, place)):
        found = {**dict(levels_at(replica.store, at)), **found}
    return [{"field": name, **shown(context, found[name])} for name in sorted(found)]


def chosen(
    context: Context, worknode_id: WorknodeId, name: str, level: Level
) -> tuple[LevelName, str]:
    """How a field is written now, and why."""
    replica = context.node.replica
    if level.name != "auto":
        return level.name, f"as all below {short_id(replica, level.place)}"
    tally = tally_beside(replica.store, worknode_id, name)
    why = f"{tally.met} of the last {tally.changes} changes met another one"
    if not is_often(tally.met, tally.changes):
        return "eventual", why
    if not can_decide(context, level.keys):
        return "eventual", f"{why}, but no majority of the voters is here"
    return "consensus", why


def shown(context: Context, level: Level) -> LevelView:
    """A level as people and programs see it."""
    label = context.labels()
    return {
        "level": level.name,
        "under": id_text(level.place),
        "decided_by": [label(key) or key.hex()[:8] for key in level.keys],
        "can_decide": can_decide(context, level.keys),
        # Who was named since does not vote on it until it is said anew.
        "as_named": not level.keys
        or named(context.node.replica.store, level.place)[1] == level.keys,
    }


def levels_of(context: Context, worknode_id: WorknodeId) -> Levels:
    """`levels` of a Worknode's fields, by name; nothing where all are written as usual."""
    store = context.node.replica.store
    found = levels_for(store, worknode_id, kind_of(store, worknode_id))
    levels: dict[str, EffectiveLevel] = {}
    for name, level in sorted(found.items()):
        now, why = chosen(context, worknode_id, name, level)
        levels[name] = {**shown(context, level), "now": now, "why": why}
    return {"levels": levels} if levels else {}
