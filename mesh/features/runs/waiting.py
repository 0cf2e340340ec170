"""
The node's side of `task.sleep` and `task.receive`.

`mesh.worknode.resumption.suspension` has the rules.
"""

from __future__ import annotations

from typing import TypedDict

from capability.ids import WorknodeId
from crdt.hlc import milliseconds
from mesh.core.errors import Conflict
from mesh.core.workers import ClaimState
from mesh.core.writes import ReleaseTask, Write
from mesh.features.agents.claim_views import writer_for
from mesh.features.agents.run_ends import end_writes
from mesh.features.policy.runners import is_runner
from mesh.features.runs.messages import lock_of, mailboxes_of
from mesh.features.tasks.outcomes.claim_outcomes import claim_state
from mesh.features.tasks.outcomes.renewal import has_recovered
from mesh.features.tasks.steering.step_questions import confirmation_steps
from mesh.operations.args import StepsLookArgs, StepsSuspendArgs
from mesh.operations.context import Context
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lookup.names import short_id
from mesh.worknode.resumption.mailbox import MailboxMessage
from mesh.worknode.resumption.part_mailboxes import position_at
from mesh.worknode.resumption.steps import Fork, Line, continued_line
from mesh.worknode.resumption.suspension import (
    ENDLESS_MS,
    Suspension,
    clearing_writes,
    deferral_ms,
    suspension_of,
    suspension_writes,
)


class MessageView(TypedDict):
    """A message with its value as JSON, the time at which it was sent, and its sender's trace."""

    id: str
    text: str
    at_ms: int
    traceparent: str


class Look(TypedDict):
    """The node's time, and the oldest message that the caller has not taken."""

    now_ms: int
    message: MessageView | None


class Suspended(TypedDict):
    """Whether the caller's run is over. If it is not, one of its waits can end now."""

    is_suspended: bool


async def look(context: Context, args: StepsLookArgs) -> Look:
    replica = context.node.replica
    task = resolve(replica, args["node"])
    now_ms = context.node.now().wall_ms
    message = _next_message(context, task, args) if args["receiving"] else None
    if message is None:
        return {"now_ms": now_ms, "message": None}
    view = MessageView(
        id=message.id,
        text=message.text,
        at_ms=milliseconds(message.hlc),
        traceparent=message.traceparent,
    )
    return {"now_ms": now_ms, "message": view}


def _next_message(
    context: Context, task: WorknodeId, args: StepsLookArgs | StepsSuspendArgs
) -> MailboxMessage | None:
    taken = set(args["taken"].split())
    position = position_at(context.node.replica, task, args["start"])
    messages = mailboxes_of(context, task).after(position)
    return next((it for it in messages.values() if it.id not in taken), None)


async def suspend(context: Context, args: StepsSuspendArgs) -> Suspended:
    """Suspend the caller's task. A run may repeat this request to include further waits."""
    task = resolve(context.node.replica, args["node"])
    # Several waits of one run arrive together, and only the first may release the claim.
    async with lock_of(context, task):
        return await _suspend(context, task, args)


async def _suspend(context: Context, task: WorknodeId, args: StepsSuspendArgs) -> Suspended:
    node = context.node
    await node.settled()
    replica = node.replica
    claim = claim_state(context, task, args["attempt"])
    if claim.is_lost:
        raise Conflict(
            f"your claim on task {short_id(replica, task)} has ended", hint="stop working on it"
        )
    until_ms = ENDLESS_MS if args["until_ms"] is None else min(args["until_ms"], ENDLESS_MS)
    has_message = args["receiving"] and _next_message(context, task, args) is not None
    is_due = has_message or until_ms <= node.now().wall_ms
    if is_due and claim is ClaimState.HELD and not args["even_if_due"]:
        return {"is_suspended": False}
    writes: list[Write] = []
    renews = False
    is_latest = replica.store.task_state(task).highest_attempt == args["attempt"]
    if is_latest and claim in {ClaimState.HELD, ClaimState.RELEASED}:
        # If another line has overtaken the caller's, record no suspension. The next run continues
        # that line, and finds out what it waits for.
        line = continued_line(replica, task, confirmation_steps(replica, task))
        must_wait = not is_due and _is_callers(line, args)
        may_renew = args["renew_retries"] and must_wait and claim is ClaimState.HELD
        # The same write would undo a cancellation, so a runner may not make it.
        renews = may_renew and has_recovered(replica, task, line) and not is_runner(context)
        wanted = Suspension(until_ms, args["receiving"]) if must_wait else None
        writes += _writes_for(context, task, wanted, renews=renews)
    if claim is ClaimState.HELD:
        awaited = "a message" if args["receiving"] else "a time"
        writes += [
            ReleaseTask(task),
            *end_writes(context, task, "waiting", args["attempt"], awaited),
        ]
    if renews:
        writes += writer_for(context, task).renewed()
    if writes:
        await context.submit(writes)
    return {"is_suspended": True}


def _is_callers(line: Line, args: StepsSuspendArgs) -> bool:
    return line.era == args["era"] and line.end == Fork(args["last_run"] or "", args["last_steps"])


def _writes_for(
    context: Context, task: WorknodeId, wanted: Suspension | None, *, renews: bool
) -> list[Write]:
    store = context.node.replica.store
    record = store.worknodes[task]
    state = store.task_state(task)
    if wanted is None:
        return clearing_writes(task, record)
    # After a person's deferral, the handler runs and waits again.
    is_deferred = deferral_ms(record) > context.node.now().wall_ms
    if is_deferred or suspension_of(record, state) == wanted:
        return []
    return suspension_writes(task, record, state, wanted, renews=renews)
