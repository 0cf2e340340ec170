"""The node's side of `task.restart`. `mesh.worknode.resumption.parts` has the rules."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Final, cast

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from capability.permissions import CREATE
from mesh.core.errors import Conflict, Denied, Precondition
from mesh.core.json_values import checked_input
from mesh.core.workers import ClaimState
from mesh.core.writes import AddToSet, FinishTask, ReleaseTask, Write
from mesh.features.agents.authority import permission_filter
from mesh.features.agents.claim_views import WorkView
from mesh.features.agents.run_ends import end_writes
from mesh.features.runs.messages import lock_of, mailboxes_of
from mesh.features.tasks.claiming.hard_budgets import carrying_write
from mesh.features.tasks.outcomes.claim_outcomes import claim_state
from mesh.features.tasks.outcomes.fencing import fence_ends
from mesh.operations.args import StepsRestartArgs
from mesh.operations.context import Context
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lookup.names import short_id
from mesh.worknode.resumption.part_mailboxes import position_at, position_write
from mesh.worknode.resumption.parts import Part, creation_writes, place_of
from mesh.worknode.resumption.pruned import was_created
from mesh.worknode.syntax.text import node_value

#: The open subtasks of a part that the next part waits for. They must fit in the restart's entry.
AWAITED_MAX: Final = 500
#: The keys of a view that describe a task, and not its run.
_OF_ADDRESS: Final = ("kind", "title", "parent", "path", "priority", "fields", "created")


async def restart(context: Context, args: StepsRestartArgs) -> None:
    """End the caller's part and create the next one, in one entry. Repeating this is safe."""
    task = resolve(context.node.replica, args["node"])
    text = checked_input(args["input"])
    async with lock_of(context, task):
        await context.node.settled()
        _require_restartable(context, task)
        await fence_ends(context, [(task, args["attempt"])])
        claim = claim_state(context, task, args["attempt"])
        if claim.is_lost:
            short = short_id(context.node.replica, task)
            raise Conflict(f"your claim on task {short} has ended", hint="stop working on it")
        if claim is ClaimState.HELD:
            await context.submit(_restart_writes(context, task, text, args))


def _require_restartable(context: Context, task: WorknodeId) -> None:
    replica = context.node.replica
    short = short_id(replica, task)
    record = replica.store.worknodes.get(task)
    if record is not None and record.is_exclusive:
        raise Precondition(
            f"task {short} is exclusive, so it cannot restart",
            hint="let its handler create a new task that goes on, and return",
        )
    if not permission_filter(context, CREATE)(task):
        raise Denied(
            f"you may not restart task {short}, since its next part is a new subtask",
            hint="ask an administrator of the mesh for the permission CREATE there",
        )


def _restart_writes(
    context: Context, task: WorknodeId, text: str, args: StepsRestartArgs
) -> list[Write]:
    replica = context.node.replica
    place = place_of(replica.store, task)
    successor = place.shifted(1)
    writes: list[Write] = []
    if not was_created(replica.store, successor.id):
        mailboxes = mailboxes_of(context, task)
        position = position_at(replica, task, args["start"])
        start_name = os.urandom(6).hex()
        details = args["input_details"] or ""
        writes = [
            *creation_writes(replica.store, successor, start_name, text, details),
            position_write(
                successor.id, start_name, mailboxes.advanced(position, args["taken"].split())
            ),
            carrying_write(context.node, task, successor.id),
            *_awaiting_writes(context, place),
        ]
    end = FinishTask(task, ok=True) if place.number else ReleaseTask(task)
    return [*writes, end, *end_writes(context, task, "restarted", args["attempt"])]


def _awaiting_writes(context: Context, place: Part) -> Iterator[Write]:
    """Let the next part wait for the open subtasks of this one, as its next run would have."""
    backlog = context.node.tasks
    awaited = backlog.links.prerequisites(place.id) if place.number else []
    subtasks = [it for it in awaited if backlog.links.parent(it) == place.id]
    if len(subtasks) > AWAITED_MAX:
        raise Precondition(
            f"the task has {len(subtasks):,} open subtasks, and can restart with at most "
            f"{AWAITED_MAX:,}",
            hint="create them under task.address",
        )
    for subtask in subtasks:
        yield AddToSet(place.shifted(1).id, NS_PLAIN, "depends_on", node_value(subtask))


def as_handler_sees_it(context: Context, view: WorkView) -> WorkView:
    """Return a claimed task's view; a part's with the title, place and fields of its address."""
    if "part_of" not in view:
        return view
    address = dict(context.view(resolve(context.node.replica, view["part_of"]["address"])))
    return cast("WorkView", {**view, **{key: address[key] for key in _OF_ADDRESS if key in view}})
