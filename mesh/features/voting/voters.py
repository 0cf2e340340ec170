"""Exclusive tasks: managing their voters, creating them, and claiming them by vote."""

from __future__ import annotations

import os
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple, TypedDict

from attrs import evolve

from capability.ids import WORKNODE_BYTES, NodeKey, WorknodeId
from capability.ops import NS_CONFIG, NS_PLAIN, NS_SELF, NS_WORK
from capability.permit import VOTERS_MAX, Permit, Voters
from capability.values import TAG_LIST, Value
from mesh.core.errors import Conflict, NotFound, Precondition, UsageError
from mesh.core.inputs import Decide
from mesh.core.writes import AddToSet, ClaimTask, Create, SetRegister, Write
from mesh.features.agents.authority import require_reader
from mesh.features.agents.claim_views import Caller
from mesh.features.agents.principals import nodes_of
from mesh.features.voting.stuck import StuckTask, abstaining, can_decide, reachable, stuck_tasks
from mesh.features.voting.void_claims import clearing_writes
from mesh.node.trials import is_trial
from mesh.operations.context import Context
from mesh.worknode.items.compose import Composed
from mesh.worknode.lookup.names import short_id
from mesh.worknode.state.record import CLAIMABLE, PERMITS, VOTERS
from mesh.worknode.state.task_state import LOST
from mesh.worknode.swarms.exclusive_setting import ALWAYS, AUTO, exclusive_setting
from mesh.worknode.syntax.text import id_text
from mesh.worknode.system.levels import LevelName, levels_at
from mesh.worknode.system.voters import FIELD, nearest_voters, voters_at
lazy from mesh.features.memory.index import ENDED_MAX, memory_index
lazy from mesh.features.voting.handover import hand_over, publish
lazy from mesh.operations.args import VotersAddArgs, VotersListArgs, VotersRemoveArgs

_RETRIES: Final = "max_retries"
#: In automatic mode, use voters once conflicts reach this count and this share of recent tasks or
#: changes. Estimates: a single dropped link does not justify waiting for a majority.
CONFLICTS_MIN: Final = 3
CONFLICTS_SHARE: Final = 0.05
#: Stuck tasks that `voters list` names; it counts all of them.
STUCK_LISTED_MAX: Final = 100


class VoterView(TypedDict):
    """
    The state of a voter.

    `heard` means that it is reachable, `leads` that it is the Raft leader, and `abstains` that it
    lost its record of past votes and cannot vote.
    """

    node_id: str
    name: str
    heard: bool
    leads: bool
    abstains: bool


class VotersView(TypedDict):
    """
    A subtree's voters.

    `stuck` lists the tasks whose claimant, or a majority of whose voters, is unavailable.
    """

    under: str
    voters: list[VoterView]
    term: int | None
    can_decide: bool
    stuck: list[StuckTask]
    stuck_count: int


class StaleLevel(TypedDict):
    """
    A field whose new values are still approved by a subtree's former voters.

    The current voters take over when `mesh levels set` is repeated for the field.
    """

    field: str
    level: LevelName


class VotersChange(VotersView):
    """
    The result of changing a subtree's voters.

    `stay` counts the open exclusive tasks that the previous voters still decide, and `fields` lists
    the consensus fields that still use them.
    """

    stay: int
    fields: list[StaleLevel]


# -- who votes ----------------------------------------------------------------------------------


async def add(context: Context, args: VotersAddArgs) -> VotersChange:
    """Add voters to a subtree, and hand its open exclusive tasks over where possible."""
    replica = context.node.replica
    subtree = context.subtree(args["under"])
    keys = set(voters_at(replica.store, subtree))
    unable = abstaining(context.node)
    new = {_member(context, reference): reference for reference in (args["who"], *args["others"])}
    for key, reference in new.items():
        require_reader(context, key, subtree, "a voter")
        if key in unable and key not in keys:
            raise Precondition(
                f"the node {reference!r:.80} cannot vote on who may claim a task: it lost its "
                "record of past votes in a restore or repair",
                hint="give it a new key: run `mesh invite` here, then `mesh doctor --repair "
                "--ticket TICKET` on that node",
            )
    if len(wanted := keys | new.keys()) > VOTERS_MAX:
        raise Precondition(
            f"that would make {len(wanted)} nodes that vote on who may claim a task, and the "
            f"limit is {VOTERS_MAX}",
            hint="remove one first: mesh voters remove NODE",
        )
    if wanted != keys:
        await context.submit([voters_write(subtree, wanted)])
    return await _hand_over_and_report(context, subtree)


async def remove(context: Context, args: VotersRemoveArgs) -> VotersChange:
    """Remove voters from a subtree, and hand its open exclusive tasks over where possible."""
    replica = context.node.replica
    subtree = context.subtree(args["under"])
    keys = voters_at(replica.store, subtree)
    removed = {
        _member(context, reference, keys): reference for reference in (args["who"], *args["others"])
    }
    for key, reference in removed.items():
        if key not in keys:
            raise NotFound(
                f"{reference!r:.80} is not a voter of that subtree",
                hint="list them: mesh voters list",
            )
    await context.submit([voters_write(subtree, set(keys) - removed.keys())])
    return await _hand_over_and_report(context, subtree)


async def _hand_over_and_report(context: Context, subtree: WorknodeId) -> VotersChange:
    """
    Hand a subtree's open exclusive tasks over to its new voters, and report the outcome.

    The report includes the tasks and fields that the previous voters still decide.
    """
    remaining = await hand_over(context, subtree)
    store = context.node.replica.store
    keys = nearest_voters(store, subtree)[1]
    fields: list[StaleLevel] = [
        {"field": name, "level": level.name}
        for name, level in levels_at(store, subtree)
        if level.keys and level.keys != keys
    ]
    return {**await _voters_view(context, subtree), "stay": remaining, "fields": fields}


def voters_write(subtree: WorknodeId, keys: Collection[NodeKey]) -> Write:
    """Return the write that sets a subtree's voters."""
    value: Value = (TAG_LIST, *sorted(keys)) if keys else None
    return SetRegister(subtree, NS_CONFIG, FIELD, value)


def _member(context: Context, reference: str, among: Sequence[NodeKey] = ()) -> NodeKey:
    keys = {target.node for target in nodes_of(context, reference) if target.node is not None}
    if not keys and reference:
        # A node that has left the mesh can still be removed by its key. A name such as `b` comes
        # first, although it may begin another voter's key.
        keys = {key for key in among if key.hex().startswith(reference.lower())}
    if not keys:
        raise NotFound(
            f"no member of this mesh is named {reference!r:.80}",
            hint="list the members: mesh peers",
        )
    if len(keys) > 1:
        raise Conflict(
            f"the node name {reference!r:.80} is ambiguous: it matches {len(keys)} members",
            hint="use the id instead",
        )
    return keys.pop()


async def voters(context: Context, args: VotersListArgs) -> VotersView:
    """List a subtree's voters, whether a majority is available, and the stuck tasks."""
    subtree = context.subtree(args["under"])
    return await _voters_view(context, subtree)


async def _voters_view(context: Context, subtree: WorknodeId) -> VotersView:
    node = context.node
    stuck = await stuck_tasks(context, subtree)
    owner, keys = nearest_voters(node.replica.store, subtree)
    label = context.labels()
    group = node.voting(keys)
    present = reachable(node)
    unable = abstaining(node)
    return {
        "under": id_text(owner),
        "voters": [
            {
                "node_id": key.hex(),
                "name": label(key),
                "heard": key in present,
                "leads": group is not None and group.raft.leader == key and key in present,
                "abstains": key in unable,
            }
            for key in keys
        ],
        "term": None if group is None else group.raft.term,
        "can_decide": can_decide(context, keys),
        "stuck": stuck[:STUCK_LISTED_MAX],
        "stuck_count": len(stuck),
    }


# -- exclusive tasks ----------------------------------------------------------------------------


class Exclusivity(NamedTuple):
    """
    Why a task is exclusive.

    Attributes:
        is_automatic: It only saves duplicate work. Nobody has said that a second run does harm.
    """

    reason: str
    is_automatic: bool = False


async def why_exclusive(
    context: Context, parent: WorknodeId, *, kind: str, has_key: bool, is_requested: bool
) -> Exclusivity | None:
    """
    Return why a new task should be exclusive, or None if it should not.

    The user may request it, or an ancestor's setting may. No setting covers a task with a key, for
    the reason that `keyed_tasks` gives.
    """
    if is_requested:
        return Exclusivity("requested at creation")
    if kind not in CLAIMABLE or has_key:
        return None
    replica = context.node.replica
    choice, owner = exclusive_setting(replica, parent)
    if choice == ALWAYS:
        return Exclusivity(f"set for all tasks below {short_id(replica, owner)}")
    reason = await _auto_reason(context, parent) if choice == AUTO else None
    return None if reason is None else Exclusivity(reason, is_automatic=True)


async def _auto_reason(context: Context, parent: WorknodeId) -> str | None:
    """
    Decide from recent conflicts whether a new task should be exclusive.

    Return the reason if agents often started the same task twice and a majority of the voters is
    reachable; otherwise None.
    """
    replica = context.node.replica
    last = (await memory_index(context.node)).ended(ENDED_MAX)
    states = [replica.store.task_state(task) for task in last]
    conflicts = sum(bool(state.alternates) or LOST in state.outcomes.values() for state in states)
    if not should_use_voters(
        context, nearest_voters(replica.store, parent)[1], conflicts, len(last)
    ):
        return None
    return f"{conflicts} of the last {len(last)} tasks were started twice"


def should_use_voters(
    context: Context, keys: Collection[NodeKey], conflicts: int, total: int
) -> bool:
    """
    Whether, in `auto` mode, a new task should be exclusive.

    It should if many (*conflicts*) of the *total* recent tasks were started twice, and a majority
    of the voters *keys* is reachable.
    """
    return is_frequent(conflicts, total) and can_decide(context, keys)


def is_frequent(conflicts: int, total: int) -> bool:
    """
    Whether nodes collide often enough that a majority should approve each claim or write.

    *conflicts* is how many of the *total* recent tasks were started twice, or writes were
    concurrent. The threshold is higher than what a single dropped connection would cause.
    """
    return conflicts >= max(CONFLICTS_MIN, CONFLICTS_SHARE * total)


def exclusive_task_writes(
    composed: Composed, keys: tuple[NodeKey, ...], why: Exclusivity, *, has_key: bool
) -> list[Write]:
    """
    Adapt the writes that create a task to make it exclusive, with the voters *keys*.

    A run that fails may have had its effect, so the task gets no retries unless it names some.
    """
    if has_key:
        # With a key, any member could have created the same task with other voters.
        raise UsageError(
            "an exclusive task cannot have a deduplication --key: another node could create the "
            "same task with that key and let a second agent claim it",
            hint="omit --key or --exclusive",
        )
    create, *fields = composed.writes
    assert isinstance(create, Create), "it comes first"
    if create.kind not in CLAIMABLE:
        raise UsageError(
            f"a {create.kind} cannot be claimed, so it cannot be exclusive",
            hint="omit --exclusive, or create a task",
        )
    if not keys:
        raise Precondition(
            "no voters are set for this subtree: an exclusive task needs them",
            hint="add three nodes that are usually online: mesh voters add NODE",
        )
    group = Voters(os.urandom(WORKNODE_BYTES), keys)
    voters_record = SetRegister(composed.node, NS_SELF, VOTERS[1], group.encode())
    reason = SetRegister(composed.node, NS_SELF, "exclusive", why.reason)
    names_retries = any(isinstance(it, SetRegister) and it.name == _RETRIES for it in fields)
    if not (names_retries or why.is_automatic):
        fields.append(SetRegister(composed.node, NS_PLAIN, _RETRIES, 0))
    return [evolve(create, is_exclusive=True), *fields, voters_record, reason]


def voter_names(context: Context, task_id: WorknodeId) -> list[str] | None:
    """Return the names of a task's voters; None if it is not exclusive."""
    record = context.node.replica.store.worknodes.get(task_id)
    if record is None or not record.is_exclusive:
        return None
    label = context.labels()
    return [label(key) or key.hex()[:8] for key in record.seats[-1].keys]


async def claim_writes(context: Context, claim: ClaimTask) -> list[Write]:
    """
    Return the writes that claim a task, first obtaining a permit if it is exclusive.

    The voters approve one claimant at a time, and the writes include the permit.

    Raises:
        Conflict: Another agent has claimed the task.
        Unavailable: No majority of the voters is reachable; the task is not claimed.
    """
    replica = context.node.replica
    record = replica.store.worknodes.get(claim.node)
    if record is None or not record.is_exclusive:
        return [claim]
    caller = Caller.of(context)
    task_state = replica.store.task_state(claim.node)
    if task_state.holder is not None and caller.has_made(replica, task_state.holder):
        return [claim]
    holder = task_state.holder
    held = None if holder is None else (replica.author_of(holder.at), holder.attempt)
    is_only_claimant = held is None or held[0] != caller.author
    # Another session may have received a permit and not yet written its claim.
    is_only_claimant = is_only_claimant and context.node.tasks.claiming.count(claim.node) <= 1
    seat = record.seats[-1]
    if not seat.keys:
        raise Precondition(
            f"{short_id(replica, claim.node)} cannot be claimed: it is exclusive and lists no "
            "voters, who must approve each claim or change to that list",
            hint="replace it with a copy that can be claimed: mesh voters recover "
            f"{short_id(replica, claim.node)}",
        )
    if is_trial():
        # Storing the permit needs a permission of its own.
        return [AddToSet(claim.node, NS_WORK, PERMITS[1], b""), claim]
    certificate = await context.node.request(
        lambda number: Decide(
            number, seat.keys, seat.lot, claim.node, caller.session, is_only_claimant
        )
    )
    assert isinstance(certificate, bytes), "a permit"
    if await publish(context, claim.node, certificate):
        # The task was handed over to other voters, and this node has only just learned it.
        return await claim_writes(context, claim)
    # A pruning may have changed the claim's dot meanwhile.
    claims = context.node.replica.store.task_state(claim.node).claims
    over = claims[held].at if held is not None and held in claims else None
    return [
        *clearing_writes(context, claim.node),
        AddToSet(claim.node, NS_WORK, PERMITS[1], certificate),
        # An unresponsive holder may still be working, so the lease never expires.
        ClaimTask(claim.node, 0, over=over, attempt=seat.base + Permit.decode(certificate).index),
    ]
