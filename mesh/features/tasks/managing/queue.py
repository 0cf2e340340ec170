"""Queue operations: assigning, handing off and requeueing tasks, and waiting for a status."""

from __future__ import annotations

from contextlib import closing
from typing import Final

import trio

from capability.ids import WorknodeId
from mesh.core.errors import Conflict, Precondition, UsageError
from mesh.features.agents.assignment import name_of
from mesh.features.agents.claim_views import (
    Caller,
    WorkView,
    describe_obstacle,
    work_view,
)
from mesh.features.memory.messages import address_of, send
from mesh.features.tasks.batches import batches
from mesh.features.tasks.batches.mapped_tasks import failed_children, has_progress
from mesh.features.tasks.claiming.claims import release
from mesh.features.tasks.managing.handled_tasks import without_handled
from mesh.features.tasks.steering.step_questions import withdraw_other_lines
from mesh.features.tree.handlers import update_sets
from mesh.operations.args import AssignArgs, HandoffArgs, RedriveArgs, WaitArgs
from mesh.operations.context import Context
from mesh.worknode.declared import revival_writes
from mesh.worknode.fuzzy_match import alternatives, choice_of, searchable
from mesh.worknode.kinds import KindRegistry
from mesh.worknode.names import ancestors_of, short_id
from mesh.worknode.parts import current_part
from mesh.worknode.pruned import require_unpruned
from mesh.worknode.resolve import resolve
from mesh.worknode.stage import Stage
from mesh.worknode.steps import fresh_start_write
from mesh.worknode.task_state import FREE
from mesh.worknode.text import instant_value, parse_duration, to_json
from mesh.worknode.view import WorknodeSummary, kind_of

#: How long a handed-off task is reserved for its recipient.
HANDOFF_TIME: Final = "10m"
_HANDOFF_MS: Final = 600_000
#: The polling interval for changes that raise no event, such as the end of a backoff.
_POLL_S: Final = 2.0
_READY: Final = "ready"
#: Assignees that stand for the caller.
_ME: Final = frozenset({"me", "myself"})
#: Statuses that a task never leaves by itself.
_ENDS: Final = frozenset({"completed", "failed", "cancelled", "expired"})


class WaitResult(WorknodeSummary):
    """The response of `mesh wait`: the item, and whether it reached the awaited status in time."""

    reached: bool


async def assign(context: Context, args: AssignArgs) -> WorknodeSummary:
    task_id = resolve(context.node.replica, args["node"])
    assignee = args["who"]
    if searchable(assignee) in _ME:
        assignee = name_of(context)
    if args["remove"]:
        assignees = context.view(task_id)["fields"].get("assignees") or ()
        matches = [name for name in assignees if searchable(name) == searchable(assignee)]
        if not matches:
            raise Precondition(
                f"the task is not assigned to {assignee!r:.80}",
                hint="`mesh show` lists its assignees",
            )
        await update_sets(context, task_id, remove=tuple(("assignees", name) for name in matches))
    else:
        await update_sets(context, task_id, add=(("assignees", assignee),))
    return context.response(task_id)


async def handoff(context: Context, args: HandoffArgs) -> WorkView:
    """
    Hand a task to another agent: notify it, release the caller's claim, and assign it.

    The message is sent first, so an invalid recipient changes nothing.
    """
    replica = context.node.replica
    task_id = resolve(replica, args["node"])
    holder = replica.store.task_state(task_id).holder
    if holder is not None and not Caller.of(context).has_made(replica, holder):
        raise Conflict(
            f"{short_id(replica, task_id)} is claimed by another agent",
            hint="see who is working on what: mesh agents",
        )
    short = short_id(replica, task_id)
    note = args["note"] or ""
    title = context.view(task_id)["title"]
    text = f"{short} was handed over to you: {title}\nmesh claim {short}\n{note}"
    await send(context, *await address_of(context, args["to"]), text.strip())
    if holder is not None:
        await release(
            context,
            {"node": args["node"], "note": args["note"], "later": HANDOFF_TIME, "force": False},
        )
    else:
        until = to_json(instant_value(context.node.now().wall_ms + _HANDOFF_MS))
        await update_sets(context, task_id, set=(("not_before", until),))
    await update_sets(context, task_id, add=(("assignees", args["to"]),))
    return work_view(context, task_id)


async def redrive(context: Context, args: RedriveArgs) -> list[WorknodeSummary]:
    """Requeue the failed or expired tasks at and below an item."""
    replica = context.node.replica
    backlog = context.node.tasks
    root = context.subtree(args["node"])
    batch = None if args["batch"] is None else await batches.find(context, root, args["batch"])
    now_ms = context.node.now().wall_ms
    requeued = []
    open_tasks = backlog.open(with_parts=False)
    for task_id in open_tasks if batch is None else sorted({*batch.unfinished()} & {*open_tasks}):
        row = backlog.row(task_id)
        assert row is not None, "it is open"
        current = backlog.row(current_part(replica.store, task_id)) or row
        # A lifetime bounds the wait for a claim, and not that for a review or an answer.
        awaits_claim = current.holder is None and current.status in FREE
        has_expired = awaits_claim and backlog.has_expired(task_id, now_ms)
        is_below = task_id == root or root in ancestors_of(replica.store, task_id)
        if is_below and (has_expired or current.status in {"failed", "expired"}):
            requeued.append((task_id, has_expired, row.since_ms))
    if not requeued and (row := backlog.row(root)) and row.is_task:
        raise Precondition(
            f"{short_id(replica, root)} has neither failed nor expired, so it cannot be requeued",
            hint="see why tasks are not ready: mesh ready --explain",
        )
    if not args["fresh"]:
        kept = without_handled(context, [task_id for task_id, *_ in requeued], root)
        requeued = [entry for entry in requeued if entry[0] in kept]
    if args["fresh"] and not args["node"] and batch is None:
        _warn_of_lost_steps(context, [task_id for task_id, *_ in requeued])
    for task_id, *_ in list(requeued):
        part = current_part(replica.store, task_id)
        if args["fresh"]:
            await context.submit([fresh_start_write(part)])
            await withdraw_other_lines(context, part)
        # Requeue failed children before their task, which would otherwise fail on them again.
        children = () if args["fresh"] else without_handled(context, failed_children(context, part))
        for child in sorted(set(children) - {it for it, *_ in requeued}) if children else ():
            row = context.node.tasks.row(child)
            has_expired = context.node.tasks.has_expired(child, now_ms)
            requeued.insert(0, (child, has_expired, row.since_ms if row else now_ms))
    for task_id, has_expired, since_ms in requeued:
        await _requeue(context, task_id, since_ms if has_expired else None, is_afresh=args["fresh"])
    return [context.response(task_id) for task_id, *_ in requeued]


async def _requeue(
    context: Context, task: WorknodeId, expired_since_ms: int | None, *, is_afresh: bool
) -> None:
    """*expired_since_ms* is the creation of a task that has expired."""
    node = context.node
    fields = [("status", "pending")]
    if expired_since_ms is not None:
        # A lifetime counts from the task's creation, so under the swarm's default an expired task
        # would expire again at once. Give the task its own lifetime: its age plus the default.
        lifetime_s = node.tasks.default_lifetime_s(task)
        age_s = (node.now().wall_ms - expired_since_ms) // 1_000 + 1
        fields.append(("expires_after", "" if lifetime_s is None else f"{age_s + lifetime_s}s"))
    async with node.one_entry():
        if revival := revival_writes(node.replica.store, task, is_afresh=is_afresh):
            await context.submit(revival)
        await update_sets(context, task, set=tuple(fields))


def _warn_of_lost_steps(context: Context, tasks: list[WorknodeId]) -> None:
    if count := sum(has_progress(context.node.replica.store, task) for task in tasks):
        context.warn(
            f"no item or batch was named, so every failed task of the mesh starts afresh; tasks "
            f"that lose their stored steps, and repeat them: {count:,}"
        )


async def wait(context: Context, args: WaitArgs) -> WaitResult:
    """Wait until an item has the requested status, or until the timeout."""
    worknode_id = resolve(context.node.replica, args["node"])
    require_unpruned(context.node.replica.store, worknode_id)
    wanted = _parse_status(context, worknode_id, args["for"])
    reached = _has_reached(context, worknode_id, wanted)
    if not reached and not context.is_running:
        raise Precondition(
            "the node is not running, so the status cannot change", hint="start it: mesh up"
        )
    seconds = args["seconds"] or (parse_duration(args["timeout"]) if args["timeout"] else 0)
    with trio.move_on_after(seconds), closing(context.node.subscribe(None)) as events:
        while not reached:
            with trio.move_on_after(_POLL_S):
                await anext(events)
            await context.node.settled()
            require_unpruned(context.node.replica.store, worknode_id)
            reached = _has_reached(context, worknode_id, wanted)
    return {**context.response(worknode_id), "reached": reached}


def _parse_status(context: Context, worknode_id: WorknodeId, word: str) -> str:
    store = context.node.replica.store
    statuses = KindRegistry.from_store(store).statuses(kind_of(store, worknode_id))
    status = choice_of(word, statuses) if statuses else word
    if status is None:
        raise UsageError(f"{word!r:.60} is not a known status", hint=alternatives(word, statuses))
    return status


def _has_reached(context: Context, worknode_id: WorknodeId, wanted: str) -> bool:
    """
    Return whether an item has the status *wanted*; `ready` means that it can be started.

    Raises Precondition if the item has ended with another status, and so will not reach it.
    """
    replica = context.node.replica
    backlog = context.node.tasks
    status = context.view(worknode_id)["status"]
    now_ms = context.node.now().wall_ms
    if backlog.stage(worknode_id, now_ms) is Stage.REVIEW and status == "completed":
        return False
    if status == wanted:
        return True
    if wanted == _READY:
        obstacle = backlog.obstacle(worknode_id, now_ms)
        if obstacle is None:
            return True
        if status not in _ENDS:
            return False
        status = describe_obstacle(replica, obstacle).removeprefix("is ")
    if status in _ENDS:
        raise Precondition(
            f"{short_id(replica, worknode_id)} has ended with the status {status}, so it will "
            "not reach the awaited status",
            hint="`mesh show` has the details",
        )
    return False
