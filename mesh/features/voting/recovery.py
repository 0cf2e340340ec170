"""
Recovery of an exclusive task whose claimant or voters are permanently gone.

If the voters still have a majority, releasing the absent holder's claim is enough. Otherwise no
valid permit for the task can be signed again, so it is cancelled and replaced by a successor with
other voters. Both give up the guarantee that the task runs once, and therefore need ADMIN.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Final, Literal, TypedDict

from capability.ids import NONCE_BYTES, NodeKey, WorknodeId
from capability.ops import NS_CONFIG, NS_PLAIN, NS_PLAN
from crdt.cells import REGISTER, SET
from mesh.core.errors import Conflict, Precondition
from mesh.core.writes import AddToSet, ClaimTask, Move, ReleaseTask, SetRegister, Write
from mesh.features.agents.claim_views import writer_for
from mesh.features.query.listing import parse_context
from mesh.features.voting.handover import hand_over
from mesh.features.voting.stuck import able_to_vote, has_majority, holder_of, reachable
from mesh.features.voting.voters import (
    Exclusivity,
    claim_writes,
    exclusive_task_writes,
    voters_write,
)
from mesh.operations.args import VotersRecoverArgs
from mesh.operations.context import Context
from mesh.worknode.decisions import stops
from mesh.worknode.items.compose import create_writes
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import HIDDEN, kind_of
from mesh.worknode.lifecycle.delivery import DELIVERED, LAND
from mesh.worknode.lookup.names import WorknodeRef, reference, short_id, title_of
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.syntax.text import instant_value, node_value
from mesh.worknode.system.voters import nearest_voters

#: When the task was last recovered. It is in the namespace that requires ADMIN, so one batch both
#: checks the permission and leaves a record for the audit.
_RECOVERED: Final = "_recovered"
#: Fields that describe the original task's own attempts or origin.
_NOT_INHERITED: Final = frozenset({"title", DELIVERED, "close_reason", "closed_at", "source_id"})
#: Hidden fields are records of past attempts, except for these settings.
_HIDDEN_SETTINGS: Final = frozenset({LAND, "_repository"})
_WARNING: Final = "the task may run twice: an absent node may have started or finished it"


class Recovery(TypedDict):
    """
    The result of unblocking an exclusive task that waited for lost nodes.

    Either its claim was released, or it was cancelled and replaced by a copy (`successor`).
    `removed_voters` names the unavailable voters that were dropped.
    """

    task: WorknodeRef
    action: Literal["released", "replaced"]
    successor: WorknodeRef | None
    removed_voters: list[str]
    warning: str


async def recover(context: Context, args: VotersRecoverArgs) -> Recovery:
    """
    Unblock an exclusive task that waits for permanently lost nodes.

    Its claim does not expire, and a new one needs a majority of its voters. If only the claimant is
    gone, the claim is released. Otherwise the task is replaced by a copy whose claims the available
    nodes approve. The task may then run twice.
    """
    node = context.node
    await node.settled()
    task = resolve(node.replica, args["node"])
    keys = _voters_of(context, task)
    result: Recovery = {
        "task": reference(node.replica, task),
        "action": "released",
        "successor": None,
        "removed_voters": [],
        "warning": _WARNING,
    }
    audit_write = SetRegister(task, NS_CONFIG, _RECOVERED, instant_value(node.now().wall_ms))
    if has_majority(keys, able_to_vote(node)):
        if node.replica.store.task_state(task).holder is not None:
            await context.submit([audit_write, ReleaseTask(task, by_right=True)])
            return result
        if holder_of(node, task) is None:
            await _reject_if_claimable(context, task)
    successor, removed = await _replace(context, task, audit_write)
    label = context.labels()
    result["action"], result["successor"] = "replaced", reference(node.replica, successor)
    result["removed_voters"] = [label(key) or key.hex()[:8] for key in removed]
    return result


def _voters_of(context: Context, task: WorknodeId) -> tuple[NodeKey, ...]:
    """
    Return the voters of a task that is to be unblocked.

    Raise `Precondition` if this node is stopped, or if lost nodes cannot be what blocks the task:
    it is not exclusive, it has ended, or its claimant is reachable.
    """
    node = context.node
    replica = context.node.replica
    record = replica.store.worknodes.get(task)
    short = short_id(replica, task)
    if not context.is_running:
        raise Precondition(
            "the node is not running, so it cannot determine which other nodes are unreachable",
            hint="start it: mesh up",
        )
    if record is None or not record.is_exclusive:
        raise Precondition(
            f"{short} is not an exclusive task, so lost nodes cannot block it and it needs no "
            "recovery",
            hint=f"to release its claim: mesh release --force {short}",
        )
    if (task_state := replica.store.task_state(task)).is_ended:
        raise Precondition(
            f"task {short} is already {task_state.status}, so it needs no recovery",
            hint=f"check its current state: mesh show {short}",
        )
    if (holder := holder_of(node, task)) in reachable(node):
        assert holder is not None, "None is not a node"
        raise Precondition(
            f"task {short} needs no recovery: it is claimed by {context.labels()(holder)}, which "
            "is reachable",
            hint=f"to release the claim anyway: mesh release --force {short}",
        )
    return record.seats[-1].keys


async def _reject_if_claimable(context: Context, task: WorknodeId) -> None:
    """
    Raise `Precondition` if a task can be claimed normally, and so need not be unblocked.

    It tests this by claiming and releasing the task. If the nodes that must approve its claims
    refuse, they have already approved one that never reached the replicated log, so nobody else can
    claim the task.
    """
    node = context.node
    try:
        writes = await claim_writes(context, ClaimTask(task, 0))
    except Conflict:
        return
    # Voters consider a permit returned only when the log shows its claim and the release.
    await node.submit(writes, session=context.session)
    await node.submit([ReleaseTask(task)], session=context.session)
    short = short_id(node.replica, task)
    raise Precondition(
        f"{short} is not stuck: no agent has claimed it, and a majority of the nodes that must "
        "approve a claim on it is reachable",
        hint=f"claim it as usual: mesh claim {short}",
    )


async def _replace(
    context: Context, task: WorknodeId, audit_write: Write
) -> tuple[WorknodeId, list[NodeKey]]:
    """
    Cancel a task that nobody can claim any more, and create a copy that can be claimed.

    If no majority of the subtree's voters is available, the unavailable ones are dropped. Return
    the copy's id and the dropped nodes.
    """
    node = context.node
    replica = context.node.replica
    store = replica.store
    parent = store.parent(task) or store.root
    subtree, keys = nearest_voters(store, parent)
    able = able_to_vote(node)
    remaining = keys
    writes = [audit_write]
    if not has_majority(keys, able):
        remaining = tuple(key for key in keys if key in able) or tuple(able & {node.node_key})
        if not remaining:
            raise Precondition(
                "cannot replace the unclaimable task with a copy: the copy needs voters, but none "
                "is available and this node cannot be one",
                hint="make a running node a voter: mesh voters add NODE",
            )
        writes.append(voters_write(subtree, remaining))
    composed = create_writes(
        parse_context(context),
        author=replica.author,
        parent=parent,
        kind=kind_of(store, task),
        title=title_of(replica, task),
        nonce=os.urandom(NONCE_BYTES),
    )
    successor = composed.node
    why = Exclusivity(f"successor of {short_id(replica, task)}")
    writes += exclusive_task_writes(composed, remaining, why, has_key=False)
    writes += _copy_fields(context, task, successor)
    writes += stops.copy_pauses(writer_for(context, successor), task)
    writes += _transfer_links(context, task, successor)
    writes += [
        AddToSet(successor, NS_PLAIN, "discovered_from", node_value(task)),
        AddToSet(task, NS_PLAIN, "related", node_value(successor)),
        *writer_for(context, task).cancelled("replaced by a successor after a recovery"),
    ]
    await context.submit(writes)
    if remaining != keys:
        await hand_over(context, subtree)
    return successor, [key for key in keys if key not in remaining]


def _copy_fields(context: Context, task: WorknodeId, successor: WorknodeId) -> Iterator[Write]:
    """Copy a task's fields and gates to the new task that replaces it."""
    fields = read_fields(context.node.replica, task)
    for ns, name, cell_type in fields.cell_keys():
        is_setting = name in _HIDDEN_SETTINGS or not name.startswith(HIDDEN)
        if ns != NS_PLAN and (ns != NS_PLAIN or not is_setting or name in _NOT_INHERITED):
            continue
        if cell_type == REGISTER:
            yield SetRegister(successor, ns, name, fields.register(ns, name))
        elif cell_type == SET:
            yield from (
                AddToSet(successor, ns, name, member) for member in fields.members(ns, name, SET)
            )


def _transfer_links(context: Context, task: WorknodeId, successor: WorknodeId) -> Iterator[Write]:
    """
    Move a task's subtasks, and its plan, to its replacement.

    The original is being cancelled because lost nodes keep anyone from claiming it. Tasks that
    depend on it are made to depend on the replacement too.
    """
    replica = context.node.replica
    backlog = context.node.tasks
    for child in replica.store.siblings(task):
        if kind_of(replica.store, child) in CLAIMABLE | {"plan"}:
            yield Move(child, successor)
    for dependant in backlog.links.needed_by(task):
        row = backlog.row(dependant)
        if row is None:
            continue
        if task in row.needs:
            yield AddToSet(dependant, NS_PLAIN, "depends_on", node_value(successor))
        if task in row.waived:
            yield AddToSet(dependant, NS_PLAIN, "waived", node_value(successor))
