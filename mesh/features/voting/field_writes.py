"""Writing fields, each at its level: at once, with later ones, or when voters have agreed."""

from __future__ import annotations

from collections.abc import Sequence

import trio

from capability.decision import VALUE_BYTES_MAX, Decision, checked
from capability.ops import NS_PLAIN
from crdt.classes import frozen
from crdt.codec import encode
from mesh.core.errors import Conflict, Precondition, Unavailable, Unknown, UsageError
from mesh.core.inputs import EVENTUAL, LOCAL, DecideValue, Stands
from mesh.core.writes import Append, Increment, SetRegister, Write
from mesh.features.agents.authority import is_restricted_to_fields
from mesh.features.query.listing import door_of
from mesh.features.voting.levels import DECIDED, chosen
from mesh.operations.context import Context
from mesh.worknode.compose import field_of, in_words, refuse_other
from mesh.worknode.contention import counted
from mesh.worknode.levels import Level, LevelName, level_of, published, seen
from mesh.worknode.names import short_id
from mesh.worknode.reading import look
from mesh.worknode.text import Json, to_json
from mesh.worknode.text_versions import VERSION_CELLS, new_version
from mesh.worknode.view import kind_of

#: The conditions of `mesh update --if`: field names and the values that they must have.
Expected = Sequence[tuple[str, Json]]


@frozen
class _Levelled:
    """A write, what was said of its field, and how it is written now."""

    write: Write
    level: Level | None
    now: LevelName

    @classmethod
    def of(cls, context: Context, write: Write) -> _Levelled:
        if not isinstance(write, SetRegister | Increment | Append):
            return cls(write, None, "eventual")
        level = level_of(context.node.replica.store, write.node, write.name)
        if level is None:
            return cls(write, None, "eventual")
        return cls(write, level, chosen(context, write.node, write.name, level)[0])


async def submit(
    context: Context, writes: Sequence[Write], *, expect: Expected = (), local: bool = False
) -> None:
    """
    Make the *writes* of one update.

    With *local*, fields that need no vote are replicated with a later batch.

    Raises:
        Conflict: Somebody else has changed a field about which voters decide; nothing is written.
        Unavailable: No majority of them can be asked.
        Unknown: None has answered, and they may still let it through.
    """
    every = [_Levelled.of(context, write) for write in writes]
    decided = [one for one in every if one.now == "consensus"]
    if expect and len(decided) != 1:
        raise UsageError(
            "--if is for one field about which voters decide", hint="see `mesh levels list`"
        )
    if len(decided) > 1:
        names = ", ".join(one.write.name for one in decided if isinstance(one.write, SetRegister))
        raise UsageError(f"voters decide about {names}", hint="change one of them at a time")
    # Who goes away in the middle shall not keep from others what was decided; it takes a second.
    with trio.CancelScope(shield=bool(decided)):
        await _write(context, expect, every, local=local)


async def _write(
    context: Context, expect: Expected, every: Sequence[_Levelled], *, local: bool
) -> None:
    made: list[Write] = []
    for one in every:
        write, level = one.write, one.level
        if one.now == "consensus" and isinstance(write, SetRegister) and level is not None:
            made += await _decide(context, expect, write, level)
        else:
            made.append(write)
            if level is not None and level.name == "auto" and isinstance(write, SetRegister):
                made.append(counted(context.node.replica.store, write.node, write.name))
    # Beside what is signed or counted there is more than can wait here.
    can_wait = not any(one.level is not None and one.level.name in DECIDED for one in every)
    is_local = can_wait and (local or all(one.now == "local" for one in every))
    # Somebody may have written down what was decided here.
    if made:
        versions = [] if is_local else _text_versions(context, every)
        await context.submit([*made, *versions], level=LOCAL if is_local else EVENTUAL)


def _text_versions(context: Context, every: Sequence[_Levelled]) -> list[Write]:
    """Return the writes that let edits of long texts merge with concurrent ones."""
    versions: list[Write] = []
    for write in (one.write for one in every if one.level is None):
        if isinstance(write, SetRegister) and write.name in VERSION_CELLS and write.ns == NS_PLAIN:
            fields = look(context.node.replica, write.node)
            stored = fields.stored(write.ns, write.name)
            versions.append(new_version(write.node, write.name, write.value, fields.cells, stored))
    # Such a grant would deny the hidden field, and with it the whole update.
    return [] if versions and is_restricted_to_fields(context) else versions


async def _decide(
    context: Context, expect: Expected, write: SetRegister, level: Level
) -> list[Write]:
    """Have the voters let *write* through; what is to be written then."""
    store, is_auto = context.node.replica.store, level.name == "auto"
    try:
        found = await _ask(context, expect, write, level)
    except (Unavailable, Unknown):
        if not is_auto or expect:
            raise
        # Nobody can be asked any more: it falls to the usual level.
        return [write, counted(store, write.node, write.name)]
    store = context.node.replica.store
    stands = published(store, write.node, level, found.decision)
    if is_auto:
        stands.append(counted(store, write.node, write.name, has_met=bool(found.by)))
    decision = Decision.decode(found.decision)
    is_as_wanted = decision.value == write.value and not expect
    if not found.by or is_as_wanted:
        # Also when somebody else wanted the same, or this node itself, and heard no answer then.
        return stands
    if stands:
        await context.submit(stands)
    who = context.labels()(found.by) or found.by.hex()[:8]
    now = in_words(to_json(decision.value))
    short = short_id(context.node.replica, write.node)
    raise Conflict(
        f"{who} was first: {write.name} is {now} now",
        hint=f"look at it, and say again what you want: mesh show {short}",
    )


async def _ask(context: Context, expect: Expected, write: SetRegister, level: Level) -> Stands:
    store, group, value = context.node.replica.store, level.voters, encode(write.value)
    if group is None:
        raise Precondition(f"nobody decides about {write.name}", hint="mesh levels set")
    if len(value) > VALUE_BYTES_MAX:
        raise UsageError(
            f"{write.name}: a value of {len(value)} bytes; voters decide about {VALUE_BYTES_MAX}",
            hint="keep a long text in another field",
        )
    # In one step: what is compared is what was seen at that decision.
    _refuse_other(context, expect, write)
    after = seen(store, write.node, level, write.ns, write.name)
    found = await context.node.request(
        lambda number: DecideValue(
            number, group.keys, group.lot, write.node, write.ns, write.name, after, value
        )
    )
    assert isinstance(found, Stands), "as DecideValue says"
    if checked(level.groups[-1], write.node, found.decision) is None:
        # Any member can send an answer.
        raise Unknown("an answer came that no majority has signed", hint="say it again to be sure")
    return found


def _refuse_other(context: Context, expect: Expected, write: SetRegister) -> None:
    """What `--if` says has to be so."""
    replica, door = context.node.replica, door_of(context)
    stands = to_json(look(replica, write.node).register(write.ns, write.name))
    kind = door.registry.get(kind_of(replica.store, write.node))
    for name, expected in expect:
        if field_of(kind, name).name != write.name:
            raise UsageError(f"--if {name}: it is {write.name} that is changed")
        refuse_other(kind, name, expected, stands, door)
