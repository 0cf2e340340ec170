"""What `mesh work` is told about a claim, while the task's command runs and after it exits."""

from __future__ import annotations

import math
from typing import Final, NotRequired, TypedDict

import trio

from capability.ids import WorknodeId
from mesh.core.workers import ClaimState
from mesh.features.agents.claim_views import Caller
from mesh.features.runs.run_stops import stop_reason
from mesh.features.runs.running_tasks import RunningTasks
from mesh.features.tasks.claiming.hard_budgets import is_costly
from mesh.features.tasks.outcomes.claim_outcomes import claim_state
from mesh.features.tasks.outcomes.early_result import has_result
from mesh.features.tasks.steering.instructions import corrections_of
from mesh.operations.args import WorkerStatusArgs, WorkerWatchArgs
from mesh.operations.context import Context
from mesh.worknode.items.resolve import resolve_run

#: A run that has used much of a hard budget (`is_costly`) must make way for other tasks. Changes to
#: those tasks do not wake the run's watch, so the watch polls this often.
_COSTLY_S: Final = 1.0


class WorkerStatus(TypedDict):
    """The response that tells a worker whether its claim on a task is active, or how it ended."""

    state: ClaimState
    #: Present if the command has run `mesh done`, which awaits the worker's commit.
    has_result: NotRequired[bool]
    #: The keys of the task's messages that were sent with `--now`, if it has any.
    urgent: NotRequired[list[str]]
    #: Why the run must stop, although its claim is held.
    stop: NotRequired[str]


def _has_claimed(context: Context, task: WorknodeId) -> bool:
    replica = context.node.replica
    return Caller.of(context).last_claim(replica, replica.store.task_state(task)) is not None


def finished_state(context: Context, task: WorknodeId, attempt: int) -> ClaimState:
    """Note that the caller's command for *task* has exited, and return the state of its claim."""
    if _has_claimed(context, task):
        context.services.get(RunningTasks).finish((task, attempt))
    state = claim_state(context, task, attempt)
    # A running command may still unblock its task, so a claim counts as blocked only after the
    # command has exited.
    is_blocked = context.node.replica.store.task_state(task).status == "blocked"
    return ClaimState.BLOCKED if state is ClaimState.HELD and is_blocked else state


async def status(context: Context, args: WorkerStatusArgs) -> WorkerStatus:
    task = resolve_run(context.node.replica, args["node"])
    if args["finished"]:
        state = finished_state(context, task, args["attempt"])
    else:
        state = claim_state(context, task, args["attempt"])
        if _has_claimed(context, task):
            context.services.get(RunningTasks).note(context, (task, args["attempt"]))
    found = _status(context, task, state)
    if state is ClaimState.HELD and not args["finished"] and (why := stop_reason(context, task)):
        found["stop"] = why
    return {**found, "has_result": True} if has_result(context, task) else found


def _status(context: Context, task: WorknodeId, state: ClaimState) -> WorkerStatus:
    urgent = [one.key for one in corrections_of(context.node.replica, task) if one.is_now]
    return {"state": state, "urgent": urgent} if urgent else {"state": state}


async def watch(context: Context, args: WorkerWatchArgs) -> WorkerStatus:
    """Emit the state of the caller's claim, and then each change, until its command has exited."""
    node = context.node
    task = resolve_run(context.node.replica, args["node"])
    state = claim_state(context, task, args["attempt"])
    if not (context.has_listener and context.is_running and _has_claimed(context, task)):
        return {"state": state}
    running = context.services.get(RunningTasks)
    run = (task, args["attempt"])
    told = None
    running.note(context, run)
    with running.watching(context, [run]) as changes, trio.move_on_after(args["seconds"]):
        await node.settled()
        while running.has(run):
            state = claim_state(context, *run)
            found = _status(context, task, state)
            if state is ClaimState.HELD and (why := stop_reason(context, task)):
                found["stop"] = why
            if found != told:
                told = found
                await context.emit(found)
            pause_s = _COSTLY_S if is_costly(node, task) else math.inf
            await changes.wait(trio.current_time() + pause_s)
    return {"state": state}
