"""Operations that set and show the consistency level of fields."""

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
from mesh.features.query.listing import parse_context
from mesh.features.voting.stuck import can_decide
from mesh.features.voting.voters import is_frequent
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.items.compose import field_of
from mesh.worknode.items.schema import Field
from mesh.worknode.items.view import kind_of
from mesh.worknode.lookup.names import ancestors_of, short_id
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.syntax.text import id_text
from mesh.worknode.system.levels import (
    DEFAULT_LEVEL,
    LEVEL_PREFIX,
    Level,
    LevelName,
    level_from,
    levels_at,
    levels_for,
)
from mesh.worknode.system.voters import nearest_voters
lazy from mesh.operations.args import LevelsListArgs, LevelsSetArgs
lazy from mesh.worknode.system.contention import tally_with_siblings

#: Namespaces whose fields voters can decide; anyone who may write can publish a decision.
_DECIDABLE: Final = frozenset({NS_PLAIN, NS_WORK})
#: Field types whose writes can be buffered locally and replicated in a batch.
_BUFFERABLE: Final = frozenset({"register", "counter", "log"})
#: Fields written by commands other than `mesh update`, and the non-task kinds that have them.
_COMMAND_FIELDS: Final = frozenset({"status", "progress", "branch", "not_before"})
_COMMAND_KINDS: Final = frozenset(
    {"agent", "alert", "decision", "issue", "message", "plan", "process", "trigger", "view"}
)
#: Levels that need voters.
VOTED_LEVELS: Final = frozenset({"consensus", "auto"})


class LevelView(TypedDict):
    """
    A field's consistency level, as displayed.

    `under` is the subtree that the setting applies to. If each new value needs a vote, `decided_by`
    names the voters.
    """

    level: LevelName
    under: str
    decided_by: list[str]
    can_decide: bool
    as_named: bool


class FieldLevel(LevelView):
    """A field's name, with its consistency level."""

    field: str


class EffectiveLevel(LevelView):
    """
    A field's configured consistency level, the one used now, and why.

    They differ for the level `auto`, which asks the voters to approve each write only while writes
    often conflict.
    """

    now: LevelName
    why: str


class Levels(TypedDict, total=False):
    """
    The part of `mesh show` output that lists an item's fields with a configured consistency.

    The levels are `local` (replicated after a delay), `eventual` (replicated at once), `consensus`
    (approved by a majority of the voters first) and `auto` (one of the last two).
    """

    levels: dict[str, EffectiveLevel]


async def levels_set(context: Context, args: LevelsSetArgs) -> list[FieldLevel]:
    """Set the consistency level, such as eventual or consensus, of a field within a subtree."""
    replica = context.node.replica
    subtree = context.subtree(args["under"])
    name, field = _parse_field(context, args["field"])
    _check_level_applies(name, field, args["level"])
    groups: tuple[bytes, ...] = ()
    if args["level"] in VOTED_LEVELS:
        _, keys = nearest_voters(replica.store, subtree)
        if not keys:
            raise Precondition(
                "no voters are set for this subtree: this consistency level needs nodes that "
                "approve, by majority, each change to the field",
                hint="add three nodes that are usually online: mesh voters add NODE",
            )
        register = read_fields(replica, subtree).register(NS_CONFIG, LEVEL_PREFIX + name)
        existing = level_from(register, subtree)
        # A value written without the voters remains in effect until their first decision.
        groups = existing.groups if existing is not None and existing.name == args["level"] else ()
        if existing is None or existing.keys != keys or not groups:
            groups = (*groups, Voters(os.urandom(WORKNODE_BYTES), keys).encode())
    value: Value = Level(args["level"], subtree, groups).to_value()
    if args["level"] == DEFAULT_LEVEL and not _is_set_above(replica, subtree, name):
        value = None
    write = SetRegister(subtree, NS_CONFIG, LEVEL_PREFIX + name, value)
    await context.submit([write])
    return await levels_list(context, args)


def _is_set_above(replica: Replica, subtree: WorknodeId, name: str) -> bool:
    """
    Whether a field in *subtree* would inherit a consistency level if its own were removed.

    It can inherit one from an ancestor, or from the same field's setting for all kinds.
    """
    unqualified = name.rpartition(".")[2]
    inherited = [
        dict(levels_at(replica.store, ancestor))
        for ancestor in ancestors_of(replica.store, subtree)
    ]
    return any({name, unqualified} & levels.keys() for levels in inherited) or (
        unqualified != name and unqualified in dict(levels_at(replica.store, subtree))
    )


def _parse_field(context: Context, text: str) -> tuple[str, Field]:
    """
    Parse a field name, optionally qualified by a kind as in `task.title`.

    Return the normalized name, and the field's definition.
    """
    registry = parse_context(context).registry
    kind, dot, name = text.rpartition(".")
    definition = registry.known(kind) if dot else registry.get("")
    field = field_of(definition, name)
    full_name = f"{definition.name}.{field.name}" if dot else field.name
    if len((LEVEL_PREFIX + full_name).encode()) > NAME_BYTES_MAX:
        raise UsageError(
            f"the field name {full_name!r:.80} is too long",
            hint="use the field name without the kind before the dot",
        )
    return full_name, field


def _check_level_applies(name: str, field: Field, level: str) -> None:
    if level == "local" and field.type not in _BUFFERABLE:
        raise UsageError(
            f"the field {name} cannot have the consistency level `local`, which sends writes to "
            f"peers only after a delay: it is a {field.type}, whose writes always "
            "replicate immediately",
            hint="use the consistency level `eventual` for it",
        )
    if level not in VOTED_LEVELS:
        return
    if field.type != "register" or field.ns not in _DECIDABLE:
        raise UsageError(
            f"changes to the field {name} cannot be decided by vote: nodes can approve, by "
            "majority, only a single value (not a set, counter or log) that needs no special "
            "permission to write",
            hint="choose another field; `mesh kind list` shows their types",
        )
    kind = name.rpartition(".")[0]
    if field.name in _COMMAND_FIELDS and kind in {"", *CLAIMABLE, *_COMMAND_KINDS}:
        raise UsageError(
            f"the field {name} is written by dedicated commands, so its changes cannot be decided "
            "by vote",
            hint="to decide by vote who claims a task, create it with: mesh create --exclusive",
        )


async def levels_list(context: Context, args: LevelsListArgs) -> list[FieldLevel]:
    """List the fields' consistency levels that are set on an item or inherited by it."""
    replica = context.node.replica
    subtree = context.subtree(args["under"])
    configured: dict[str, Level] = {}
    for ancestor in (subtree, *ancestors_of(replica.store, subtree)):
        configured = {**dict(levels_at(replica.store, ancestor)), **configured}
    return [{"field": name, **level_view(context, configured[name])} for name in sorted(configured)]


def effective_level(
    context: Context, worknode_id: WorknodeId, name: str, level: Level
) -> tuple[LevelName, str]:
    """
    Return the consistency level that a write to a field would use now, and the reason.

    The level `auto` resolves to `consensus` if writes often conflict and a majority of the voters
    is reachable. Otherwise it resolves to `eventual`.
    """
    replica = context.node.replica
    if level.name != "auto":
        return level.name, f"set for all items below {short_id(replica, level.place)}"
    tally = tally_with_siblings(replica.store, worknode_id, name)
    why = f"{tally.concurrent} of the last {tally.changes} changes were concurrent with another"
    if not is_frequent(tally.concurrent, tally.changes):
        return "eventual", why
    if not can_decide(context, level.keys):
        return "eventual", f"{why}, but no majority of the voters is reachable"
    return "consensus", why


def level_view(context: Context, level: Level) -> LevelView:
    """Describe a field's consistency level for output, with any nodes that must approve writes."""
    label = context.labels()
    return {
        "level": level.name,
        "under": id_text(level.place),
        "decided_by": [label(key) or key.hex()[:8] for key in level.keys],
        "can_decide": can_decide(context, level.keys),
        # Voters added later do not vote on this field until its level is set again.
        "as_named": not level.keys
        or nearest_voters(context.node.replica.store, level.place)[1] == level.keys,
    }


def levels_of(context: Context, worknode_id: WorknodeId) -> Levels:
    """Describe the consistency levels configured for an item's fields; empty if none are."""
    store = context.node.replica.store
    configured = levels_for(store, worknode_id, kind_of(store, worknode_id))
    levels: dict[str, EffectiveLevel] = {}
    for name, level in sorted(configured.items()):
        now, why = effective_level(context, worknode_id, name, level)
        levels[name] = {**level_view(context, level), "now": now, "why": why}
    return {"levels": levels} if levels else {}
