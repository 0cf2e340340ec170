"""
Why a run must stop although its claim holds: the brake, or a hard budget.

The worker saves the work before it releases the claim, so the next run starts from all of it.
"""

from __future__ import annotations

from typing import Final

from attrs import evolve

from capability.ids import WorknodeId
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.core.errors import MeshError
from mesh.features.policy.running_totals import RunningTotals
from mesh.features.tasks.eligibility import TaskFilter
from mesh.features.tasks.hard_budgets import hard_spending, is_costly, is_free, whole_limits
from mesh.features.tasks.precedence import work_ahead
from mesh.features.tasks.ready import offers
from mesh.operations import provisional
from mesh.operations.context import Context
from mesh.worknode import stops
from mesh.worknode.names import short_id

#: Idle jobs get this long to take a task, before a costly run makes way for it.
MAKE_WAY_MS: Final = 3_000
#: A coding agent that reports no usage for this long goes on in a new run, which a limit on runs
#: then counts. A guess.
UNMETERED_MS_MAX: Final = 3_600_000
_JOBS_MAX: Final = 4_096


@define
class Jobs:
    """What each of this node's jobs last asked for, by session, the least recent first."""

    by_session: dict[str, TaskFilter] = field(factory=dict)
    #: Since when other work has had precedence, by task and attempt, in monotonic ms.
    wanted_ms: dict[tuple[WorknodeId, int], int] = field(factory=dict)

    def note(self, session: str, task_filter: TaskFilter) -> None:
        self.by_session.pop(session, None)
        self.by_session[session] = task_filter
        if len(self.by_session) > _JOBS_MAX:
            del self.by_session[next(iter(self.by_session))]


def stop_reason(context: Context, task: WorknodeId) -> str | None:
    """Return why the caller's run of *task* must stop now. Exclusive tasks finish."""
    # A worker that waited for exact spending could not learn of the brake meanwhile.
    with provisional.readings():
        return _stop_reason(context, task)


def _stop_reason(context: Context, task: WorknodeId) -> str | None:
    node = context.node
    if node.replica.store.worknodes[task].is_exclusive:
        return None
    if node.tasks.barrier(task, stops.RUN, stops.Braked):
        return "a person has paused it"
    if not (budgets := hard_spending(node, task)) or is_free(context, task):
        return None
    for spending in budgets:
        name = f"the budget of {short_id(node.replica, spending.subtree)}"
        if spending.is_cut_off:
            return f"this machine is cut off, and has no share of {name}"
        if spending.taken(counts_runs=False) >= 1:
            return (
                f"this machine's share of {name} is used up"
                if spending.shares
                else f"{name} is used up"
            )
    if whole_limits(node, task):
        return "it has used all that one task may"
    if _is_unmetered(context, task):
        return "its agent has reported no usage for an hour"
    if is_costly(node, task) and _is_in_the_way(context, task):
        return "it has used a quarter of the budget, so other tasks go first"
    return None


def _is_unmetered(context: Context, task: WorknodeId) -> bool:
    node, totals = context.node, context.services.get(RunningTotals)
    claim = node.replica.store.task_state(task).holder
    reading = totals.readings.get((task, claim.attempt)) if claim else None
    if claim is None or reading is None or reading.usage.tokens:
        return False
    reported_ms = totals.logged(node, task, node.node_key, claim.attempt).at_ms
    return node.now().wall_ms > max(reported_ms, milliseconds(claim.hlc)) + UNMETERED_MS_MAX


def _is_in_the_way(context: Context, task: WorknodeId) -> bool:
    """Whether cheaper work has been under way for a moment, or waiting for the caller's job."""
    jobs = context.services.get(Jobs)
    claim = task, context.node.replica.store.task_state(task).highest_attempt
    rival, now_ms = work_ahead(context.node, task), context.node.now().mono_ms
    if rival is None and context.session in jobs.by_session:
        rival = _ready_rival(context, jobs.by_session[context.session])
    if rival is None:
        jobs.wanted_ms.pop(claim, None)
        return False
    if len(jobs.wanted_ms) > _JOBS_MAX:
        del jobs.wanted_ms[next(iter(jobs.wanted_ms))]
    return now_ms >= jobs.wanted_ms.setdefault(claim, now_ms) + MAKE_WAY_MS


def _ready_rival(context: Context, task_filter: TaskFilter) -> WorknodeId | None:
    node, accept, records = context.node, task_filter.accept, context.node.replica.store.worknodes

    def is_rival(task: WorknodeId) -> bool:
        # The claim of an exclusive task may fail each time, for lack of a quorum.
        return (accept is None or accept(task)) and not (
            records[task].is_exclusive or is_costly(node, task)
        )

    try:
        return next(offers(context, evolve(task_filter, accept=is_rival)).local_tasks(), None)
    except MeshError:  # The path of the job's subtree has changed.
        return None
