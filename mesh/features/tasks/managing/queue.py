"""Queue operations: assigning, handing off and requeueing tasks, and waiting for a status."""

from __future__ import annotations

from contextlib import closing
from typing import Final

import trio

from capability.ids import WorknodeId
from mesh.core.errors import Conflict, Precondition, UsageError
from mesh.core.progress import report_progress
from mesh.features.agents.assignment import name_of
from mesh.features.agents.claim_views import (
    Caller,
    WorkView,
    describe_obstacle,
    work_view,
)
from mesh.features.agents.worker_versions import last_run_filter
from mesh.features.index.items import State
from mesh.features.index.service import current_index
from mesh.features.index.subtrees import Where, scan
from mesh.features.memory.messages import address_of, send
from mesh.features.query.listing import each_view
from mesh.features.query.subtree_tasks import open_tasks_within
from mesh.features.tasks.batches import batches
from mesh.features.tasks.batches.child_links import warn_of_calls
from mesh.features.tasks.batches.mapped_tasks import failed_children
from mesh.features.tasks.claiming.claims import release
from mesh.features.tasks.managing import shortcuts
from mesh.features.tasks.managing.handled_tasks import without_handled
from mesh.features.tasks.managing.requeueing import has_expired, requeue
from mesh.features.tasks.managing.rewinding import rewind
from mesh.features.tasks.steering.step_questions import withdraw_other_lines
from mesh.features.tree.handlers import update_sets
from mesh.operations.args import AssignArgs, HandoffArgs, RedriveArgs, WaitArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import query_slices, refresh_backlog
from mesh.worknode.items.kinds import KindRegistry
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import Views, WorknodeSummary, kind_of
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import short_id
from mesh.worknode.resumption.parts import current_part, part_of
from mesh.worknode.resumption.pruned import require_unpruned
from mesh.worknode.resumption.steps import fresh_start_write
from mesh.worknode.state.task_state import CANCELLED
from mesh.worknode.syntax.fuzzy_match import alternatives, choice_of, searchable
from mesh.worknode.syntax.text import instant_value, parse_duration, to_json

#: How long a handed-off task is reserved for its recipient.
HANDOFF_TIME: Final = "10m"
_HANDOFF_MS: Final = 600_000
#: The polling interval for changes that raise no event, such as the end of a backoff.
_POLL_S: Final = 2.0
_READY: Final = "ready"
#: The tasks that a redrive requeues in one entry. Other calls wait for that, about 20 ms.
_REQUEUED_AT_ONCE: Final = 16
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
    """Requeue the failed or expired tasks at and below an item, or with `resume` the cancelled."""
    _check_redrive_options(args)
    root = context.subtree(args["node"])
    is_chosen = last_run_filter(context, version=args["worker_version"], error=args["error"])
    batch = None if args["batch"] is None else await batches.find(context, root, args["batch"])
    tasks = await _ended_tasks(context, root, batch, args)
    if is_chosen is not None and not (tasks := list(filter(is_chosen, tasks))):
        context.warn("no task matches --worker-version and --error; see: mesh list --stage failed")
    if not args["fresh"] and args["from_step"] is None:
        unhandled = without_handled(context, tasks, root)
        tasks = [task_id for task_id in tasks if task_id in unhandled]
    if args["fresh"]:
        await warn_of_calls(context, tasks)
    if args["resume"] or args["from_step"] is not None:
        tasks = await rewind(context, tasks, args["from_step"])
    elif tasks == [root] and context.view(root)["status"] == CANCELLED:
        # A task that runs again after a cancellation starts afresh, unless its steps are copied.
        await shortcuts.reopen(context, root, None)
    else:
        tasks = await _requeue_all(context, tasks, is_fresh=args["fresh"])
    make = Views.brief if context.is_short else Views.view
    return [view async for _, view in each_view(context, ((0, it) for it in tasks), make=make)]


def _check_redrive_options(args: RedriveArgs) -> None:
    if args["fresh"] + args["resume"] + (args["from_step"] is not None) > 1:
        raise UsageError("--fresh, --from and --resume exclude each other", hint="pass one of them")
    names_tasks = bool(args["node"]) or args["batch"] is not None
    if args["fresh"] and not (names_tasks or args["worker_version"] or args["error"]):
        raise UsageError(
            "--fresh would repeat the stored steps of every failed task of the mesh",
            hint="name a task, an item above the tasks, or --batch KEY; / means every task",
        )
    if args["resume"] and not names_tasks:
        raise UsageError(
            "--resume would continue every cancelled task of the mesh",
            hint="name a task, an item above the tasks, or --batch KEY",
        )


async def _ended_tasks(
    context: Context, root: WorknodeId, batch: batches.Contents | None, args: RedriveArgs
) -> list[WorknodeId]:
    """Return the tasks that a redrive is about. Raises Precondition if *root* is another task."""
    stage = context.node.tasks.stage(root, context.node.now().wall_ms)
    short = short_id(context.node.replica, root)
    is_one_task = stage is not None and batch is None
    if is_one_task and args["resume"]:
        if stage is not Stage.CANCELLED:
            raise Precondition(
                f"{short} is not cancelled, so it cannot be resumed",
                hint=f"to continue a failed task with its steps: mesh redrive {short}",
            )
        return [root]
    if is_one_task and args["from_step"] is not None:
        if stage not in {Stage.FAILED, Stage.DONE, Stage.CANCELLED}:
            raise Precondition(
                f"{short} has not ended, so its steps cannot run again",
                hint=f"cancel it first: mesh cancel {short}",
            )
        return [root]
    if is_one_task and args["fresh"] and context.view(root)["status"] == CANCELLED:
        return [root]
    if args["resume"]:
        return await _cancelled_tasks(context, root, batch)
    failed = await _failed_tasks(context, root, batch)
    if not failed and stage is not None:
        raise Precondition(
            f"{short} has neither failed nor expired, so it cannot be requeued",
            hint="see why tasks are not ready: mesh ready --explain",
        )
    return failed


async def _failed_tasks(
    context: Context, root: WorknodeId, batch: batches.Contents | None
) -> list[WorknodeId]:
    store = context.node.replica.store
    backlog = context.node.tasks
    failed = []
    slices = query_slices(context.node)
    await refresh_backlog(context.node, slices)
    open_tasks = open_tasks_within(backlog, root)
    for task_id in open_tasks if batch is None else sorted({*batch.unfinished()} & {*open_tasks}):
        current = backlog.row(current_part(store, task_id)) or backlog.row(task_id)
        assert current is not None, "it is open"
        if current.status in {"failed", "expired"} or has_expired(context, task_id):
            failed.append(task_id)
    return failed


async def _cancelled_tasks(
    context: Context, root: WorknodeId, batch: batches.Contents | None
) -> list[WorknodeId]:
    if batch is not None:
        return [task for task, stage in await batch.stages(context) if stage is Stage.CANCELLED]
    found: list[WorknodeId] = []
    index = await current_index(context.node)
    await scan(index, root, "id", Where(f"state = {State.CANCELLED}"), found.append)
    store = context.node.replica.store
    # Parts and the checks of gates are cancelled by the mesh, and follow their tasks.
    return [task for task in found if not (part_of(store, task) or checked_task(store, task))]


async def _requeue_all(
    context: Context, tasks: list[WorknodeId], *, is_fresh: bool
) -> list[WorknodeId]:
    """Return the requeued tasks, which include the failed children of their maps."""
    requeued = list(tasks)
    slices = query_slices(context.node)
    for task_id in tasks:
        part = current_part(context.node.replica.store, task_id)
        if is_fresh:
            await context.submit([fresh_start_write(part)])
            await withdraw_other_lines(context, part)
        elif children := without_handled(context, failed_children(context, part)):
            # Requeue failed children before their task, which would otherwise fail on them again.
            requeued[:0] = sorted(children - set(requeued), reverse=True)
        await slices.next()
    for first in range(0, len(requeued), _REQUEUED_AT_ONCE):
        chunk = requeued[first : first + _REQUEUED_AT_ONCE]
        async with context.node.one_entry():
            for task_id in chunk:
                await requeue(context, task_id, is_afresh=is_fresh)
        report_progress(f"requeued {first + len(chunk):,} of {len(requeued):,} tasks")
    return requeued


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
        obstacle = backlog.waits.obstacle(worknode_id, now_ms)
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
