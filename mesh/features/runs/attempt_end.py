"""
The end of an attempt: its records, its outcome and the job's next claim, in one entry.

These are the ordinary operations, in one write window. So every rule applies, and the next task is
selected after the result has freed its dependants. Exclusive tasks are claimed separately, since
waiting for their voters would delay the response.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final, TypedDict

from capability.permissions import WRITE
from mesh.core.errors import Conflict, MeshError, UsageError
from mesh.core.workers import ClaimState
from mesh.features.agents.attempt_notes import note_writes, notes_of
from mesh.features.agents.authority import permission_filter
from mesh.features.agents.claim_views import Caller
from mesh.features.agents.run_ends import end_writes, recorded_ends
from mesh.features.runs import worker_queue
from mesh.features.runs.claim_status import finished_state
from mesh.features.runs.worker_queue import WorkerClaim
from mesh.features.tasks.outcomes.fencing import FENCED, fence_ends
from mesh.features.tasks.outcomes.reruns import FILE_AWAY, FILE_DEFERRAL_S, rerun_writes
from mesh.operations.args import WorkerFileAwayArgs, WorkerFinishArgs, WorkerNoteArgs
from mesh.operations.arguments import check
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.operations.token_scope import scoped_arguments
from mesh.worknode.items.resolve import resolve, resolve_run
from mesh.worknode.lookup.names import short_id
from mesh.worknode.syntax.text import id_bytes

#: The operations that may end an attempt. After its first write, each does nothing but write to the
#: log, so they can all go into one entry.
_ENDING: Final = frozenset(
    {"usage_record", "change_record", "gate_verdict", "file_upload", "worker_note"}
    | {"executive_verdict", "worker_seen", "done", "fail", "ask", "release", "worker_abandon"}
)


class Finished(TypedDict):
    """
    The response to a worker that ends an attempt.

    Attributes:
        is_performed: False if the claim was no longer held, so that nothing was written.
        state: The state of the attempt's claim after the call.
        next: The job's next claim. If an earlier call made a claim and its response was lost, that
            claim is always returned.
    """

    is_performed: bool
    state: ClaimState
    next: WorkerClaim | None


class Deferral(TypedDict):
    """For how long a run is to defer its task; None if its error counts as a failure."""

    seconds: int | None


async def finish(context: Context, args: WorkerFinishArgs) -> Finished:
    """Perform an attempt's last calls and claim the next task. The first refusal is raised."""
    _require_ending(args["calls"])
    wanted = _claim_arguments(context, args["next"]) if args["next"] else None
    await refresh_backlog(context.node, TimeSlices(context.node))
    task = resolve_run(context.node.replica, args["node"])
    if not FENCED.isdisjoint(dict(args["calls"])):
        await fence_ends(context, [(task, args["attempt"])])
    async with context.node.one_entry():
        is_held = finished_state(context, task, args["attempt"]) is ClaimState.HELD
        if is_held:
            await perform_all(context, args["calls"])
        await context.node.settled()
        state = finished_state(context, task, args["attempt"])
        claim = await worker_queue.held_claim(context, besides=task)
        if claim is None and wanted is not None and is_held and state is not ClaimState.HELD:
            # A failure to claim the next task must not fail this call, whose result stands. The
            # worker's next request for a task will meet the error again.
            with suppress(MeshError):
                claim = await worker_queue.claim_at_once(context, wanted)
                # With peers, `change_begin` goes into a second entry, after they have confirmed the
                # claim. A claim that loses a race must not set the task's target.
                if claim is not None and args["begin"]:
                    await _begin(context, claim, args["begin"])
    return {"is_performed": is_held, "state": state, "next": claim}


async def file_away(context: Context, args: WorkerFileAwayArgs) -> Deferral:
    """Count that the caller's run could not fetch a file, if its task may still wait for it."""
    replica = context.node.replica
    task = resolve_run(replica, args["node"])
    holder = replica.store.task_state(task).holder
    is_held = holder is not None and Caller.of(context).has_made(replica, holder)
    # An exclusive task's run may have had effects, so only its own retries repeat it.
    if holder is None or not is_held or replica.store.worknodes[task].is_exclusive:
        return {"seconds": None}
    # Without WRITE there are no writes, and the task could not be deferred either.
    if not (writes := rerun_writes(context, task, FILE_AWAY, holder.attempt)):
        return {"seconds": None}
    await context.submit(writes)
    return {"seconds": FILE_DEFERRAL_S}


async def note(context: Context, args: WorkerNoteArgs) -> None:
    """Add a text to the work log, or record a run's error. A repetition writes nothing."""
    replica = context.node.replica
    attempt = args["attempt"]
    kind = args["kind"]
    task = resolve(replica, args["node"])
    if (replica.author, attempt) not in replica.store.task_state(task).claims:
        short = short_id(replica, task)
        raise Conflict(
            f"attempt {attempt} at task {short} is not this node's", hint=f"see: mesh show {short}"
        )
    if kind in {"error", "unfit"}:
        writes = end_writes(context, task, kind, attempt, args["text"].strip())
        if writes and (replica.author, attempt) not in recorded_ends(replica, task):
            await context.submit(writes)
        return
    known = {(other.signer, other.attempt, other.kind) for other in notes_of(replica, task)}
    notes = note_writes(task, attempt, kind, args["text"].strip())
    # A validator may lack WRITE, and its findings are stored with its verdict.
    may_write = permission_filter(context, WRITE)(task)
    if notes and may_write and (replica.author, attempt, kind) not in known:
        await context.submit(notes)


async def _begin(context: Context, claim: WorkerClaim, pairs: Sequence[tuple[str, Any]]) -> None:
    task = claim["task"]
    assert task is not None
    if id_bytes(task["id"]) not in context.node.tasks.goals():
        arguments = {**dict(pairs), "node": task["id"], "session": context.session or None}
        claim["start"] = await perform(context, OPERATIONS["change_begin"], arguments)


def _require_ending(calls: Sequence[tuple[str, Any]]) -> None:
    for name, arguments in calls:
        if name not in _ENDING or not isinstance(arguments, dict):
            raise UsageError(
                f"{name!r:.60} cannot be performed in this call, or has no object of arguments",
                hint=f"use one of {', '.join(sorted(_ENDING))}, or call it by itself",
            )


async def perform_all(context: Context, calls: Sequence[tuple[str, Any]]) -> None:
    """Perform *calls* in order, as the caller."""
    for name, arguments in calls:
        await context.node.settled()
        own = {"session": context.session or None, "answer": "short"}
        await perform(context, OPERATIONS[name], {**arguments, **own}, is_unread=True)


def _claim_arguments(context: Context, pairs: Sequence[tuple[str, Any]]) -> Any:
    operation = OPERATIONS["worker_claim"]
    return scoped_arguments(context, operation, check(operation.arguments, dict(pairs)))
