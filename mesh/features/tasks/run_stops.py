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
from mesh.features.tasks.ready import offers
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
class _Job:
    task_filter: TaskFilter
    #: Since when another task has been waiting for this job, in monotonic ms.
    wanted_ms: int | None = None


@define
class Jobs:
    """What each of this node's jobs last asked for, by session, the least recent first."""

    by_session: dict[str, _Job] = field(factory=dict)

    def note(self, session: str, task_filter: TaskFilter) -> None:
        self.by_session.pop(session, None)
        self.by_session[session] = _Job(task_filter)
        if len(self.by_session) > _JOBS_MAX:
            del self.by_session[next(iter(self.by_session))]


def stop_reason(context: Context, task: WorknodeId) -> str | None:
    """Return why the caller's run of *task* must stop now. Exclusive tasks finish."""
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
        return "it has used a whole limit by itself"
    if _is_unmetered(context, task):
        return "its agent has reported no usage for an hour"
    if is_costly(node, task) and _is_in_the_way(context):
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


def _is_in_the_way(context: Context) -> bool:
    """Whether a task that is not costly has been waiting, and the caller's job would take it."""
    node, job = context.node, context.services.get(Jobs).by_session.get(context.session)
    if job is None:
        return False
    accept, records, now_ms = (
        job.task_filter.accept,
        node.replica.store.worknodes,
        node.now().mono_ms,
    )

    def is_rival(task: WorknodeId) -> bool:
        # The claim of an exclusive task may fail each time, for lack of a quorum.
        return (accept is None or accept(task)) and not (
            records[task].is_exclusive or is_costly(node, task)
        )

    try:
        rival = next(offers(context, evolve(job.task_filter, accept=is_rival)).local_tasks(), None)
    except MeshError:  # The path of the job's subtree has changed.
        return False
    job.wanted_ms = None if rival is None else job.wanted_ms or now_ms
    return job.wanted_ms is not None and now_ms >= job.wanted_ms + MAKE_WAY_MS
