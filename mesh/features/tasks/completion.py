"""Task completion: delivering a result or reporting a failure."""

from __future__ import annotations

from typing import TypedDict

from capability.ids import WorknodeId
from mesh.core.errors import Conflict
from mesh.core.writes import FinishTask, Write
from mesh.features.agents.claim_views import (
    Caller,
    WorkView,
    work_view,
)
from mesh.features.memory.handlers import RememberedView, known_fixes
from mesh.features.policy.gates import deliver
from mesh.features.policy.plans import refuse_committed
from mesh.features.tasks.claims import (
    ClaimOptions,
    claim_best,
    prepare_claim,
    refuse_lost,
    submit_as_agent,
    submit_claim,
)
from mesh.features.tasks.ready import TaskFilter
from mesh.features.tasks.results import account_of
from mesh.operations.args import (
    DoneArgs,
    FailArgs,
)
from mesh.operations.context import Context
from mesh.worknode.names import short_id
from mesh.worknode.resolve import resolve


class GateCheckRef(TypedDict):
    """The task through which validators check a delivered result."""

    id: str
    short: str
    title: str


class _FollowUp(TypedDict, total=False):
    checked_by: GateCheckRef
    next: WorkView | None


class DoneResult(WorkView, _FollowUp):
    """A delivered task, with `checked_by` if it has gates and `next` if one was requested."""


class FailResult(WorkView):
    """A failed task, with the recorded fixes for similar errors."""

    known: list[RememberedView]


async def done(context: Context, args: DoneArgs) -> DoneResult:
    """Deliver the caller's work; a free task is claimed and finished in one."""
    task_id = resolve(context.node.replica, args["node"])
    await refuse_committed(context, task_id, args["folder"])
    claim = (
        None if _may_deliver(context, task_id) else prepare_claim(context, task_id, args["offline"])
    )
    account = await account_of(context, task_id, args["result"])
    check = await deliver(context, task_id, account, args["folder"])
    finish = FinishTask(task_id, ok=True, account=account)
    if check is None and claim is None:
        await submit_as_agent(context, task_id, [finish])
    elif check is None and claim is not None:
        # Last: what voters let somebody have, and he does not claim, nobody else gets.
        await submit_claim(context, claim, finish)
    task = work_view(context, task_id)
    follow_up: _FollowUp = {}
    if check is not None:
        view = context.view(check)
        follow_up["checked_by"] = {"id": view["id"], "short": view["short"], "title": view["title"]}
    if args["claim_next"]:
        task_filter = TaskFilter(under=args["under"], skills=args["skills"])
        options = ClaimOptions(offline=args["offline"])
        follow_up["next"] = await claim_best(context, task_filter, options)
    return {**task, **follow_up}


def _may_deliver(context: Context, task_id: WorknodeId) -> bool:
    """Whether the caller has a claim on the task, even a lost one, with no result yet."""
    replica = context.node.replica
    course, caller = replica.store.course(task_id), Caller.of(context)
    own = caller.last_claim(replica, course)
    results = [result for result in (course.result, *course.alternates) if result is not None]
    return own is not None and not any(
        result.attempt == own.attempt and caller.author == replica.author_of(result.at)
        for result in results
    )


async def fail(context: Context, args: FailArgs) -> FailResult:
    """Say that the work cannot be done this way; it is offered again after a while."""
    replica = context.node.replica
    task_id = resolve(replica, args["node"])
    refuse_lost(context, task_id)
    if Caller.of(context).last_claim(replica, replica.store.course(task_id)) is None:
        short = short_id(replica, task_id)
        raise Conflict(f"you do not hold {short}", hint=f"mesh claim {short}, then mesh fail")
    writes: list[Write] = [FinishTask(task_id, ok=False, account=args["reason"])]
    await submit_as_agent(context, task_id, writes)
    known = await known_fixes(context, args["reason"]) if args["reason"] else []
    return {**work_view(context, task_id), "known": known}
