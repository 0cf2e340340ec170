"""Claim outcomes: the state of a worker's claim, and ending a claim whose result is unknown."""

from __future__ import annotations

from contextlib import suppress

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, OP_RELEASE, OP_RESULT
from capability.permissions import WRITE
from crdt.cells import SET
from crdt.hlc import milliseconds
from mesh.core.errors import Conflict, Denied
from mesh.core.workers import UNCONFIRMED_END, UNKNOWN_OUTCOME, ClaimState
from mesh.core.writes import FinishTask, ReleaseTask, Write
from mesh.features.agents.authority import permission_filter
from mesh.features.agents.claim_views import Caller, WorkView, current_delivery, work_view
from mesh.features.agents.usage import report_write, reports_of
from mesh.features.splits.majority import standing_for
from mesh.features.tasks.outcomes.reruns import INTERRUPTED, rerun_writes
from mesh.node.node import Node
from mesh.node.sleeps import Sleeps
from mesh.operations.args import WorkerAbandonArgs
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from mesh.replica.replica import Replica
from mesh.worknode.decisions import stops
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lifecycle.delivery import DELIVERED_ATTEMPTS
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import is_archived, short_id
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.resumption.parts import restarted_era
from mesh.worknode.state import task_state
from mesh.worknode.state.task_state import Step
from mesh.worknode.syntax.text import id_text


def claim_state(context: Context, task: WorknodeId, attempt: int) -> ClaimState:
    """Return whether the caller's claim on a task for *attempt* is active, or how it ended."""
    replica = context.node.replica
    caller = Caller.of(context)
    state = replica.store.task_state(task)
    claim = state.claims.get((caller.author, attempt))
    if claim is None or claim.session != caller.session:
        return ClaimState.WITHDRAWN
    if any(
        result.attempt == attempt and replica.author_of(result.at) == caller.author
        for result in filter(None, (state.result, *state.alternates))
    ):
        return ClaimState.COMPLETED
    stage = context.node.tasks.stage(task, context.node.now().wall_ms)
    if restarted_era(replica.store, task) is not None:
        return _superseded(context.node, task)
    is_withdrawn = is_archived(replica.store, task) or stage is Stage.CANCELLED
    if is_withdrawn or state.status in task_state.ENDED - {"completed"}:
        return ClaimState.WITHDRAWN
    found = ClaimState.HELD if claim is state.holder else _ended_state(context, task, claim)
    is_running = found in {ClaimState.HELD, ClaimState.RELEASED}
    return ClaimState.WITHDRAWN if is_running and is_called_off(context.node, task) else found


def is_called_off(node: Node, task: WorknodeId) -> bool:
    """Whether a run is to stop, since a goal or swarm is cancelled. Exclusive tasks finish."""
    store = node.replica.store
    if not node.tasks.barrier(task, stops.RUN, *stops.CALLING_OFF):
        return False
    return not store.worknodes[task].is_exclusive and not current_delivery(node.replica, task)


def _ended_state(context: Context, task: WorknodeId, claim: Step) -> ClaimState:
    replica = context.node.replica
    caller = Caller.of(context)
    state = replica.store.task_state(task)
    own_steps = [
        step
        for step in replica.store.worknodes[task].steps
        if step.hlc >= claim.hlc and caller.has_made(replica, step)
    ]
    # The reaper ends an overdue attempt under the session of its holder. So only a release or
    # result from before the deadline is taken to be the holder's own.
    limit_ms = deadline_ms(context.node, task, claim)
    before_deadline = {
        step.code for step in own_steps if limit_ms is None or milliseconds(step.hlc) < limit_ms
    }
    delivered = read_fields(replica, task).members(NS_PLAIN, DELIVERED_ATTEMPTS, SET)
    match state.outcomes[claim.at]:
        case task_state.RELEASED if history_of(replica.store, task).is_met_in(claim):
            return ClaimState.COMPLETED
        case task_state.RELEASED if claim.attempt in delivered:
            return ClaimState.DELIVERED
        case task_state.RELEASED if _was_taken_away(context, task, claim):
            return ClaimState.WITHDRAWN
        case task_state.RELEASED if _was_fenced(context.node, task, claim):
            return ClaimState.WITHDRAWN
        case task_state.RELEASED if OP_RELEASE in before_deadline:
            return ClaimState.BLOCKED if state.status == "blocked" else ClaimState.RELEASED
        case task_state.FAILED if OP_RESULT in before_deadline:
            return ClaimState.FAILED
        case task_state.LOST | task_state.TAKEN_OVER | task_state.COMPLETED:
            # The result of a run from before a reopening would not answer it.
            is_current = state.follows_reopening(claim)
            return _superseded(context.node, task) if is_current else ClaimState.WITHDRAWN
        case _:
            return ClaimState.WITHDRAWN


def _superseded(node: Node, task: WorknodeId) -> ClaimState:
    """Replay lets the earliest result win, so below a majority such a run must not deliver."""
    return ClaimState.WITHDRAWN if standing_for(node, task) else ClaimState.SUPERSEDED


def _was_fenced(node: Node, task: WorknodeId, claim: Step) -> bool:
    """Whether `fence_ends` has released this node's *claim*."""
    if standing_for(node, task) is None:
        return False
    report = reports_of(node.replica, task).get((node.node_key, claim.attempt))
    return report is not None and report.stopped == UNCONFIRMED_END


def _was_taken_away(context: Context, task: WorknodeId, claim: Step) -> bool:
    """
    Whether another caller was the first to release the claim.

    The holder's node repeats such a release under the holder's session, so a release of that
    session need not be the holder's own act.
    """
    replica = context.node.replica
    steps = replica.store.worknodes[task].steps
    releases = (step for step in steps if step.code == OP_RELEASE and claim.at in step.cites)
    first = min(releases, key=lambda step: step.hlc, default=None)
    return first is not None and not Caller.of(context).has_made(replica, first)


def max_duration_s(replica: Replica, task: WorknodeId) -> int | None:
    duration_s = read_fields(replica, task).register(NS_PLAIN, "max_duration")
    return duration_s if type(duration_s) is int else None


def deadline_ms(node: Node, task: WorknodeId, claim: Step) -> int | None:
    """
    Return the wall time at which a claim of this node exceeds `max_duration`; None if unset.

    The time for which the machine has slept since the claim is added to the deadline.
    """
    duration_s = max_duration_s(node.replica, task)
    if duration_s is None:
        return None
    claimed_ms = milliseconds(claim.hlc)
    slept_ms = node.services.get(Sleeps).slept_since_ms(claimed_ms, node.now())
    return claimed_ms + slept_ms + 1_000 * duration_s


def release_count(replica: Replica, task: WorknodeId) -> int:
    """Count a task's claims that were released since a user last set its status directly."""
    state = replica.store.task_state(task)
    steps = replica.store.worknodes[task].steps
    since = max((step.hlc for step in steps if task_state.is_status_change(step)), default=0)
    stopped = {run for run, usage in reports_of(replica, task).items() if usage.stopped}
    return sum(
        claim.hlc > since and state.outcomes[claim.at] == task_state.RELEASED
        for run, claim in state.claims.items()
        if run not in stopped
    )


async def abandon(context: Context, args: WorkerAbandonArgs) -> WorkView:
    replica = context.node.replica
    task = resolve(replica, args["node"])
    holder = replica.store.task_state(task).holder
    if holder is None or not Caller.of(context).has_made(replica, holder):
        raise Conflict(
            f"you have not claimed task {short_id(replica, task)}",
            hint="see who is working on what: mesh agents",
        )
    if args["stopped"]:
        note = {"stopped": args["stopped"]}
        as_validator = not permission_filter(context, WRITE)(task)
        # Writing the note needs more than CLAIM. A member that may only claim must still be able to
        # release the task, so it goes without the note.
        with suppress(Denied):
            await context.submit(
                [report_write(task, holder.attempt, note, as_validator=as_validator)]
            )
        await end_unfinished(context, task)
    elif (rerun := rerun_writes(context, task, INTERRUPTED, holder.attempt)) is not None:
        await end_unfinished(context, task, *rerun)
    else:
        failure = "its worker was stopped again and again while running this task"
        await end_unfinished(context, task, failure=failure)
    return work_view(context, task)


async def end_unfinished(
    context: Context, task: WorknodeId, *more: Write, failure: str | None = None
) -> None:
    """
    End the caller's claim on a task whose run was interrupted, so its outcome is unknown.

    An exclusive task waits for a person to decide. Any other task is released with *more*, or
    recorded as a failed attempt if a *failure* reason is given.
    """
    replica = context.node.replica
    # A claim on a delivery is a review or a landing. It has not run the task.
    is_run = current_delivery(replica, task) is None
    if is_run and replica.store.worknodes[task].is_exclusive:
        question = {"node": id_text(task), "text": UNKNOWN_OUTCOME, "session": context.session}
        await perform(context, OPERATIONS["ask"], question)
    elif is_run and failure is not None:
        write = FinishTask(task, ok=False, account=failure)
        await context.submit([write])
    else:
        await context.node.submit([ReleaseTask(task), *more], session=context.session)
