"""Exclusive tasks: who decides about them, and how a session comes to hold one."""

from __future__ import annotations

import os
from collections.abc import Collection, Sequence
from typing import Final, TypedDict

from attrs import evolve

from capability.ids import WORKNODE_BYTES, NodeKey, WorknodeId
from capability.ops import NS_CONFIG, NS_PLAIN, NS_SELF, NS_WORK
from capability.permit import VOTERS_MAX, Permit, Voters
from capability.values import TAG_LIST, Value
from mesh.core.errors import Conflict, NotFound, Precondition, UsageError
from mesh.core.inputs import Decide
from mesh.core.writes import AddToSet, ClaimTask, Create, SetRegister, Write
from mesh.features.agents.claim_views import Caller
from mesh.features.agents.principals import nodes_of
from mesh.features.memory.index import ENDED_MAX, recollection
from mesh.features.voting.handover import pass_on, publish
from mesh.operations.args import VotersAddArgs, VotersListArgs, VotersRemoveArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.compose import Composed
from mesh.worknode.levels import LevelName, levels_at
from mesh.worknode.names import above, short_id
from mesh.worknode.reading import look
from mesh.worknode.record import CLAIMABLE, PERMITS, VOTERS
from mesh.worknode.resolve import resolve
from mesh.worknode.task_state import LOST
from mesh.worknode.text import id_text
from mesh.worknode.voters import FIELD, named, named_at

#: Where it is left to the mesh, voters decide from so many double starts or changes on, and such a
#: share of the last ones. Guesses: a link that broke once is no reason to wait for others.
TWICE_MIN: Final = 3
TWICE_SHARE: Final = 0.05


class VoterView(TypedDict):
    """One voter, and whether it is reachable or the leader."""

    node_id: str
    name: str
    heard: bool
    leads: bool


class VotersView(TypedDict):
    """The voters of a subtree."""

    under: str
    voters: list[VoterView]
    term: int | None
    can_decide: bool


class StaleLevel(TypedDict):
    """A field that keeps its previous voters until its level is set again."""

    field: str
    level: LevelName


class VotersChange(VotersView):
    """The new voters. `stay` counts the open tasks that could not be handed over to them."""

    stay: int
    fields: list[StaleLevel]


# -- who votes ----------------------------------------------------------------------------------


async def add(context: Context, args: VotersAddArgs) -> VotersChange:
    """Let a member vote, also on open tasks."""
    replica = context.node.replica
    place = resolve(replica, args["under"]) if args["under"] else replica.store.root
    keys = named_at(replica.store, place)
    key = _member(context, args["who"])
    if key not in keys:
        if len(keys) >= VOTERS_MAX:
            raise Precondition(
                f"{VOTERS_MAX} vote already", hint="more would only be slower; remove one first"
            )
        await _set(context, place, sorted((*keys, key)))
    return await _passed_on(context, place)


async def remove(context: Context, args: VotersRemoveArgs) -> VotersChange:
    """Take a member off the voters, also of open tasks."""
    replica = context.node.replica
    place = resolve(replica, args["under"]) if args["under"] else replica.store.root
    keys = named_at(replica.store, place)
    key = _member(context, args["who"], keys)
    if key not in keys:
        raise NotFound(f"{args['who']!r:.80} does not vote there", hint="mesh voters list")
    await _set(context, place, [one for one in keys if one != key])
    return await _passed_on(context, place)


async def _passed_on(context: Context, place: WorknodeId) -> VotersChange:
    """Who votes now, also about the open tasks that others have decided about."""
    stay = await pass_on(context, place)
    store = context.node.replica.store
    keys = named(store, place)[1]
    fields: list[StaleLevel] = [
        {"field": name, "level": level.name}
        for name, level in levels_at(store, place)
        if level.keys and level.keys != keys
    ]
    return {**_voters_view(context, place), "stay": stay, "fields": fields}


async def _set(context: Context, place: WorknodeId, keys: Sequence[NodeKey]) -> None:
    value: Value = (TAG_LIST, *keys) if keys else None
    write = SetRegister(place, NS_CONFIG, FIELD, value)
    await context.submit([write])


def _member(context: Context, words: str, among: Sequence[NodeKey] = ()) -> NodeKey:
    found = {target.node for target in nodes_of(context, words) if target.node is not None}
    # Who has left may still be taken off by his key.
    found |= {key for key in among if key.hex().startswith(words.lower())}
    if not found:
        raise NotFound(f"no member {words!r:.80}", hint="mesh peers")
    if len(found) > 1:
        raise Conflict(f"{words!r:.80} means {len(found)} members", hint="give the id instead")
    return found.pop()


async def voters(context: Context, args: VotersListArgs) -> VotersView:
    """Who votes, who leads, and whether a majority is there."""
    replica = context.node.replica
    place = resolve(replica, args["under"]) if args["under"] else replica.store.root
    return _voters_view(context, place)


def _voters_view(context: Context, place: WorknodeId) -> VotersView:
    place, keys = named(context.node.replica.store, place)
    label, here = context.labels(), context.node.voting(keys)
    linked = _linked(context)
    return {
        "under": id_text(place),
        "voters": [
            {
                "node_id": key.hex(),
                "name": label(key),
                "heard": key in linked,
                "leads": here is not None and here.leader == key,
            }
            for key in keys
        ],
        "term": None if here is None else here.term,
        "can_decide": can_decide(context, keys),
    }


def can_decide(context: Context, keys: Collection[NodeKey]) -> bool:
    """Whether a majority of these voters can be asked now."""
    return 2 * len(_linked(context).intersection(keys)) > len(keys)


def _linked(context: Context) -> set[NodeKey]:
    """Who can be asked now, this node among them; in a large mesh a link is opened for it."""
    peers = context.node.known_peers()
    return {
        context.node.node_key,
        *(one.node for one in peers if one.state in {"connected", "spare"}),
    }


# -- exclusive tasks ----------------------------------------------------------------------------


async def why_exclusive(
    context: Context, parent: WorknodeId, *, kind: str, has_key: bool, is_requested: bool
) -> str | None:
    """Why voters are to decide about a task that is being created; None if they are not."""
    if is_requested:
        return "as asked"
    if kind not in CLAIMABLE or has_key:
        return None
    replica = context.node.replica
    for place in (parent, *above(replica.store, parent)):
        choice = look(replica, place).register(NS_PLAIN, "exclusive")
        if choice == "always":
            return f"as all tasks below {short_id(replica, place)}"
        if choice == "auto":
            return await _why_now(context, parent)
        if choice == "never":
            return None
    return None


async def _why_now(context: Context, parent: WorknodeId) -> str | None:
    """Whether agents often begin the same task, and a majority could keep them from it."""
    replica = context.node.replica
    last = (await recollection(context.node)).ended(ENDED_MAX)
    courses = [replica.store.course(task) for task in last]
    twice = sum(bool(one.alternates) or LOST in one.fates.values() for one in courses)
    if not pays(context, named(replica.store, parent)[1], twice, len(last)):
        return None
    return f"{twice} of the last {len(last)} tasks were begun twice"


def pays(context: Context, keys: Collection[NodeKey], twice: int, of: int) -> bool:
    """
    Whether it is time to ask voters, where that is left to the mesh.

    People or agents got in each other's way often, *twice* in *of* times, and a majority is there.
    """
    return is_often(twice, of) and can_decide(context, keys)


def is_often(twice: int, of: int) -> bool:
    """Whether that is more than a link that broke once."""
    return twice >= max(TWICE_MIN, TWICE_SHARE * of)


def exclusive(
    replica: Replica, composed: Composed, parent: WorknodeId, why: str, *, has_key: bool
) -> list[Write]:
    """The writes of a create, of a task about whose holder the voters named above it decide."""
    if has_key:
        # Else anybody could have created it, and named other voters.
        raise UsageError("an exclusive task has no --key", hint="leave out one of the two")
    create, *fields = composed.writes
    assert isinstance(create, Create), "it comes first"
    if create.kind not in CLAIMABLE:
        raise UsageError(f"nobody claims a {create.kind}", hint="only tasks are exclusive")
    _, keys = named(replica.store, parent)
    if not keys:
        raise Precondition(
            "nobody is named who could decide about it",
            hint="name three nodes that mostly run: mesh voters add NODE",
        )
    group = Voters(os.urandom(WORKNODE_BYTES), keys)
    said = SetRegister(composed.node, NS_SELF, VOTERS[1], group.encode())
    reason = SetRegister(composed.node, NS_SELF, "exclusive", why)
    return [evolve(create, is_exclusive=True), *fields, said, reason]


def deciders(context: Context, task_id: WorknodeId) -> list[str] | None:
    """The voters of an exclusive task; of another None, since its agents decide by themselves."""
    record = context.node.replica.store.worknodes.get(task_id)
    if record is None or not record.is_exclusive:
        return None
    label = context.labels()
    return [label(key) or key.hex()[:8] for key in record.seats[-1].keys]


async def claim_writes(context: Context, claim: ClaimTask) -> list[Write]:
    """
    What claims the task, with the permit of its voters if it is exclusive.

    Raises:
        Conflict: Somebody else holds it.
        Unavailable: No majority could be reached; the task is not claimed.
    """
    replica = context.node.replica
    record = replica.store.worknodes.get(claim.node)
    if record is None or not record.is_exclusive:
        return [claim]
    caller, course = Caller.of(context), replica.store.course(claim.node)
    if course.holder is not None and caller.has_made(replica, course.holder):
        return [claim]
    holder = course.holder
    is_alone = holder is None or replica.author_of(holder.at) != caller.author
    # Another session may have its permit, and not have claimed yet.
    is_alone = is_alone and context.node.tasks.taking.count(claim.node) <= 1
    seat = record.seats[-1]
    if not seat.keys:
        raise Precondition(
            f"nobody can decide about {short_id(replica, claim.node)}: it names no voters",
            hint="create it anew",
        )
    found = await context.node.request(
        lambda number: Decide(number, seat.keys, seat.lot, claim.node, caller.session, is_alone)
    )
    assert isinstance(found, bytes), "a permit"
    if await publish(context, claim.node, found):
        # Others decide about it by now, which this node had not heard.
        return await claim_writes(context, claim)
    over = None if holder is None else holder.at
    return [
        AddToSet(claim.node, NS_WORK, PERMITS[1], found),
        # Silence shows nothing: whoever holds it may still be at it.
        ClaimTask(claim.node, 0, over=over, attempt=seat.base + Permit.decode(found).index),
    ]
