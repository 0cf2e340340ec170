"""
Which breakdown runs, if machines that were apart have each planned a round of a goal.

The choice follows from the subtasks' claims, so a node may revise its choice when more claims
arrive. The node then reopens the subtasks that were cancelled for the earlier choice.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator

from capability.ids import TRASH, WorknodeId
from mesh.core.writes import Move, Write
from mesh.features.agents.claim_views import writer_for
from mesh.operations.context import Context
from mesh.worknode.decisions import stops
from mesh.worknode.lifecycle.endings import is_ended
from mesh.worknode.lifecycle.facts import Dropped, PlanApproved, Planned, Undone
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lifecycle.goals import is_goal, subtasks_in
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.state.store import Store
from mesh.worknode.state.task_state import CANCELLED, COMPLETED


def _started_hlc(store: Store, task: WorknodeId) -> float:
    state = store.task_state(task)
    never = 0 if state.status == COMPLETED else math.inf
    return min((claim.hlc for claim in state.claims.values()), default=never)


def running_plans(store: Store, goal: WorknodeId) -> list[PlanApproved]:
    """
    Return the breakdown that runs in each round of a goal.

    Among rivals, a breakdown whose subtasks have all started is preferred, and then the breakdown
    that started first.
    """

    def rank(plan: PlanApproved) -> tuple[bool, float]:
        starts = [_started_hlc(store, task) for task in plan.subtasks]
        return math.inf in starts, min(starts, default=math.inf)

    rounds = history_of(store, goal).plans
    return [min(rivals, key=rank) if rivals[1:] else rivals[0] for rivals in rounds]


def built_twice(store: Store, goal: WorknodeId) -> dict[WorknodeId, int]:
    """
    Return the completed subtasks of rival breakdowns, each with the HLC of its completion.

    A round is included only if at least two of its breakdowns have completed work.
    """
    record = store.worknodes.get(goal)
    if record is None or not is_goal(record):
        return {}
    found: dict[WorknodeId, int] = {}
    for rivals in history_of(store, goal).plans:
        # Two people may have approved the same breakdown.
        breakdowns = sorted({plan.subtasks for plan in rivals})
        if len(breakdowns) < 2:
            continue
        built = [work for subtasks in breakdowns if (work := _work_of(store, subtasks))]
        if len(built) > 1:
            for work in built:
                found |= work
    return found


def _work_of(store: Store, subtasks: Iterable[WorknodeId]) -> dict[WorknodeId, int]:
    work = {}
    for task in subtasks:
        history = history_of(store, task)
        has_changed_nothing = bool(history.landing) and not history.landing.get("merged")
        if history.completion and not has_changed_nothing:
            work[task] = history.completion.hlc
    return work


def stray_writes(context: Context, goal: WorknodeId) -> Iterator[Write]:
    """
    Yield the writes that cancel the unstarted subtasks of the breakdowns that do not run.

    A subtask that was cancelled in this way is reopened if its breakdown now runs.
    """
    store = context.node.replica.store
    history = history_of(store, goal)
    done = history.completion
    proposal = history.current
    if history.is_partial or history.cancellation:
        return
    approved = [plan for rivals in history.plans for plan in rivals]
    plans = list(filter(done.saw, approved)) if done else approved
    running = {task for plan in running_plans(store, goal) for task in plan.subtasks}
    wanted = running.intersection(task for plan in plans for task in plan.subtasks)
    wanted.update(subtasks_in(proposal.document) if proposal and not done else ())
    listed = {task for plan in approved for task in plan.subtasks}
    for task in store.siblings(goal):
        if (row := context.node.tasks.row(task)) is None or not row.is_task:
            continue
        if (task in wanted and row.status != CANCELLED) or (task not in wanted and not row.is_open):
            continue
        writer = writer_for(context, task)
        own = writer.history
        if task in wanted:
            if isinstance(own.cancellation, Dropped) and own.cancellation.is_stray:
                yield from writer.undropped()
            continue
        is_unapprovable = (done or proposal is None) and stops.Proposed() in row.stops
        # A node records `Dropped` when it cancels a subtask, and `Undone` when it reverses that.
        # This subtask is open, so a `Dropped` without an `Undone` means that a person has reopened
        # it. Do not cancel it again.
        is_reopened = any(not is_ended(drop, own.of(Undone)) for drop in own.of(Dropped))
        is_untouched = not own.state.claims and not is_reopened
        if (task in listed or is_unapprovable) and is_untouched:
            yield from writer.dropped(is_stray=True)


def rescue_writes(store: Store, task: WorknodeId) -> list[Write]:
    """Return the move that unarchives a completed subtask, if a rejection has archived it."""
    goal = lineage(store, task)[1]
    moved_hlc = max((move.key[0] for move in store.worknodes[task].moves.values()), default=0)
    decisions = history_of(store, goal).of(Planned) if store.parent(task) == TRASH else ()
    return [Move(task, goal)] if any(fact.hlc == moved_hlc for fact in decisions) else []
