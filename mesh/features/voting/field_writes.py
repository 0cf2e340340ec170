"""Field writes by consistency level: immediate, buffered, or after a majority of voters agrees."""

from __future__ import annotations

from collections.abc import Sequence

import trio

from capability.decision import VALUE_BYTES_MAX, Decision, verify_decision
from capability.ids import NodeKey
from capability.ops import NS_PLAIN
from crdt.classes import frozen
from crdt.codec import encode
from mesh.core.errors import Conflict, Precondition, Unavailable, Unknown, UsageError
from mesh.core.inputs import EVENTUAL, LOCAL, DecideValue, Stands
from mesh.core.writes import Append, Increment, SetRegister, Write
from mesh.engine.hello import is_member
from mesh.features.agents.authority import is_restricted_to_fields
from mesh.features.query.listing import parse_context
from mesh.features.voting.levels import VOTED_LEVELS, effective_level
from mesh.operations.context import Context
from mesh.replica.rights import may_read
from mesh.worknode.items.compose import check_expected, field_of, format_value
from mesh.worknode.items.view import kind_of
from mesh.worknode.lookup.names import short_id
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.syntax.text import Json, to_json
from mesh.worknode.syntax.text_versions import VERSION_CELLS, new_version
from mesh.worknode.system.contention import tally_write
from mesh.worknode.system.levels import Level, LevelName, latest_index, level_of, publish_writes

#: The conditions of `mesh update --if`: field names and the values that they must have.
Expected = Sequence[tuple[str, Json]]


@frozen
class _LevelledWrite:
    """A write, with the consistency level configured for its field and the one it will use now."""

    write: Write
    level: Level | None
    effective: LevelName

    @classmethod
    def of(cls, context: Context, write: Write) -> _LevelledWrite:
        if not isinstance(write, SetRegister | Increment | Append):
            return cls(write, None, "eventual")
        level = level_of(context.node.replica.store, write.node, write.name)
        if level is None:
            return cls(write, None, "eventual")
        return cls(write, level, effective_level(context, write.node, write.name, level)[0])


async def submit(
    context: Context, writes: Sequence[Write], *, expect: Expected = (), local: bool = False
) -> None:
    """
    Apply the writes of one update, each at the consistency level configured for its field.

    A field at the `consensus` level is written only after a majority of its voters approves the new
    value; *expect* lists values that it must currently have. With *local*, writes that need no
    approval are buffered on this node and replicated later.

    Raises:
        Conflict: A field that needs a vote was changed concurrently; nothing is written.
        Unavailable: No majority of the voters is reachable.
        Unknown: The voters did not respond in time, and may still accept the write.
    """
    levelled = [_LevelledWrite.of(context, write) for write in writes]
    decided = [item for item in levelled if item.effective == "consensus"]
    if expect and len(decided) != 1:
        raise UsageError(
            "--if needs an update of exactly one field with the consistency level `consensus` "
            "(decided by majority vote)",
            hint="`mesh levels list` shows the fields that have a consistency level set",
        )
    if len(decided) > 1:
        names = ", ".join(
            item.write.name for item in decided if isinstance(item.write, SetRegister)
        )
        raise UsageError(
            f"the fields {names} cannot be changed together: each needs a separate vote",
            hint="change one field at a time",
        )
    # A caller that disconnects must not keep a decision from being published; this is brief.
    with trio.CancelScope(shield=bool(decided)):
        await _write(context, expect, levelled, local=local)


async def _write(
    context: Context, expect: Expected, levelled: Sequence[_LevelledWrite], *, local: bool
) -> None:
    batch: list[Write] = []
    for item in levelled:
        write = item.write
        level = item.level
        if item.effective == "consensus" and isinstance(write, SetRegister) and level is not None:
            batch += await _decide(context, expect, write, level)
        else:
            batch.append(write)
            if level is not None and level.name == "auto" and isinstance(write, SetRegister):
                batch.append(tally_write(context.node.replica.store, write.node, write.name))
    # A signed decision or a contention count comes with writes that cannot be buffered.
    can_buffer = not any(
        item.level is not None and item.level.name in VOTED_LEVELS for item in levelled
    )
    is_local = can_buffer and (local or all(item.effective == "local" for item in levelled))
    # Another node may already have recorded this decision.
    if batch:
        versions = [] if is_local else _text_versions(context, levelled)
        await context.submit([*batch, *versions], level=LOCAL if is_local else EVENTUAL)


def _text_versions(context: Context, levelled: Sequence[_LevelledWrite]) -> list[Write]:
    """
    Return extra writes that record which version of a long text field each edit was based on.

    They allow concurrent edits of that text to be merged.
    """
    versions: list[Write] = []
    for write in (item.write for item in levelled if item.level is None):
        if isinstance(write, SetRegister) and write.name in VERSION_CELLS and write.ns == NS_PLAIN:
            fields = read_fields(context.node.replica, write.node)
            stored = fields.stored(write.ns, write.name)
            versions.append(new_version(write.node, write.name, write.value, fields.cells, stored))
    # Such a grant would deny the hidden field, and with it the whole update.
    return [] if versions and is_restricted_to_fields(context) else versions


async def _decide(
    context: Context, expect: Expected, write: SetRegister, level: Level
) -> list[Write]:
    """
    Ask the voters to approve a field's new value; return the writes that record it.

    Raise `Conflict` if another node's different value won. If the field's consistency level is
    `auto`, fall back to an ordinary write if no majority responds, unless *expect* has conditions.
    """
    is_auto = level.name == "auto"
    try:
        outcome = await _request_decision(context, expect, write, level)
    except Unavailable, Unknown:
        if not is_auto or expect:
            raise
        # No voter can be asked any more, so fall back to the default level.
        return [write, tally_write(context.node.replica.store, write.node, write.name)]
    store = context.node.replica.store
    records = publish_writes(store, write.node, level, outcome.decision)
    if is_auto:
        records.append(tally_write(store, write.node, write.name, is_contended=bool(outcome.by)))
    decision = Decision.decode(outcome.decision)
    has_same_value = decision.value == write.value and not expect
    if not outcome.by or has_same_value:
        # This includes the same value from another member, or from our own unanswered request.
        return records
    if records:
        await context.submit(records)
    winner = context.labels()(outcome.by) or outcome.by.hex()[:8]
    current = format_value(to_json(decision.value))
    short = short_id(context.node.replica, write.node)
    raise Conflict(
        f"the update was rejected because {winner} changed the field first: {write.name} is now "
        f"{current}",
        hint=f"check the current value, then retry: mesh show {short}",
    )


async def _request_decision(
    context: Context, expect: Expected, write: SetRegister, level: Level
) -> Stands:
    store = context.node.replica.store
    group = level.voters
    value = encode(write.value)
    if group is None:
        raise Precondition(
            f"each change to the field {write.name} needs a vote, but it has no voters",
            hint="add some with `mesh voters add NODE`, then repeat `mesh levels set`",
        )
    if len(value) > VALUE_BYTES_MAX:
        raise UsageError(
            f"the value of {write.name} has {len(value)} bytes, and the limit is "
            f"{VALUE_BYTES_MAX} for a field whose changes the voters must approve",
            hint="keep a long text in another field",
        )
    _require_readers(context, group.keys, write)
    # Do not yield here: the condition must be checked against the state of that decision.
    _check_conditions(context, expect, write)
    after = latest_index(store, write.node, level, write.ns, write.name)
    outcome = await context.node.request(
        lambda number: DecideValue(
            number, group.keys, group.lot, write.node, write.ns, write.name, after, value
        )
    )
    assert isinstance(outcome, Stands), "as DecideValue says"
    if verify_decision(level.groups[-1], write.node, outcome.decision) is None:
        # Any member can send a response, so trust only one that a majority has signed.
        raise Unknown(
            "the update may not have happened: a majority of the voters must approve each change "
            "to this field, and the response lacks their signatures",
            hint="repeat the update",
        )
    return outcome


def _require_readers(context: Context, voters: Sequence[NodeKey], write: SetRegister) -> None:
    """Every voter gets the value, also one that has lost the subtree and is still a member."""
    replica = context.node.replica
    now = context.node.now()
    for voter in voters:
        if is_member(replica, voter, now) and not may_read(replica, voter, write.node, now.wall_ms):
            name = context.labels()(voter) or voter.hex()[:8]
            raise Precondition(
                f"the voter {name} would get the value of {write.name}, but may not read the item",
                hint=f"remove it with `mesh voters remove {name}`, and repeat `mesh levels set`",
            )


def _check_conditions(context: Context, expect: Expected, write: SetRegister) -> None:
    """Raise an error unless each `--if` condition names the written field and its value now."""
    replica = context.node.replica
    parsing = parse_context(context)
    current = to_json(read_fields(replica, write.node).register(write.ns, write.name))
    kind = parsing.registry.get(kind_of(replica.store, write.node))
    for name, expected in expect:
        if field_of(kind, name).name != write.name:
            raise UsageError(
                f"--if names {name}, but the update changes {write.name}; use the same field"
            )
        check_expected(kind, name, expected, current, parsing)
