"""The account of a period: how its tasks landed, which are flagged, and which were returned."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Final, TypedDict

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.features.agents.usage import runs_of
from mesh.features.index.items import State
from mesh.features.index.service import current_index
from mesh.features.index.subtrees import TASKS, Ended, Where, inside, latest_with_displaced
from mesh.features.landing.pull_requests import PullRequestView
from mesh.features.landing.receipts import LandingStatus
from mesh.features.landing.revert_records import original_of
from mesh.features.policy.budgets import BudgetView, hard_budgets_around
from mesh.features.policy.charges import TaskCost, costliest
from mesh.features.reporting.outcomes import (
    OVERAGE,
    DeliveryOutcome,
    Flag,
    LandingView,
    changed_part,
)
from mesh.features.reporting.pruned_work import PrunedWork, pruned_work
from mesh.features.reporting.remarks import Remarks, assumed_in_plans, remarks_on
from mesh.features.tasks.claiming.hard_budgets import with_waits_for_people
from mesh.features.tasks.goals.judgement import Judgement, judgement_of
from mesh.features.tasks.outcomes.returns import returns_of
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, query_slices
from mesh.replica.replica import Replica
from mesh.worknode.batches import batch_of, first_with_displaced
from mesh.worknode.gates import checked_task
from mesh.worknode.names import WorknodeRef, reference
from mesh.worknode.parts import part_of
from mesh.worknode.stage import Stage
from mesh.worknode.task_state import CANCELLED, COMPLETED
from mesh.worknode.tenants import TaskRef, task_reference
from mesh.worknode.text import id_bytes, iso

#: The latest completed tasks that are read, and as many others. Each of these limits applies
#: once to all tasks, and once to those outside batches.
READ_MAX: Final = 1_000
#: The completed tasks whose summaries are read, and those that are listed in any case.
REMARKS_MAX: Final = 200
LISTED_MAX: Final = 20


class FlaggedTask(TaskRef):
    """A completed task with something unusual about it."""

    flags: list[Flag]
    #: The key of its batch.
    batch: str | None


class ReturnedTask(WorknodeRef):
    """A task that landers sent back: how often for each cause, and the latest reason."""

    stage: Stage | None
    returns: dict[str, int]
    reason: str


class RevertedTask(WorknodeRef):
    """A task whose landing was taken back by the task `revert`."""

    stage: Stage | None
    revert: WorknodeRef
    reason: str


class CancelledTask(TaskRef):
    """A task that was cancelled in the period, and still is."""

    at: str
    #: The key of its batch.
    batch: str | None


class JudgedGoal(WorknodeRef):
    """A goal that was completed, or that is open and was found not to be met."""

    judgement: Judgement
    assumed: list[str]


class DoneTask(TaskRef, Remarks):
    """A completed task that is neither a goal nor a check."""

    at: str
    landing: LandingView | None
    flags: list[Flag]
    pull_request: PullRequestView | None
    #: The key of its batch.
    batch: str | None


class OpenGoal(WorknodeRef):
    """A goal without a verdict, and how many of its `subtasks` are `done`."""

    subtasks: int
    done: int
    assumed: list[str]


class Account(TypedDict):
    """
    What became of the deliveries of a period.

    `landings` counts the completed tasks by `LandingStatus`. If `is_partial`, there were too many
    tasks, and only the latest are covered. Of the checked ones, `changed_checks` fail the old
    check, and `changed_tests` only the old tests. `finished_work` has the latest tasks, and earlier
    ones with assumptions or notes. Each list also has the tasks that batches would displace.
    """

    landings: dict[str, int]
    flagged: list[FlaggedTask]
    returned: list[ReturnedTask]
    reverted: list[RevertedTask]
    cancelled_tasks: list[CancelledTask]
    goals: list[JudgedGoal]
    open_goals: list[OpenGoal]
    finished_work: list[DoneTask]
    changed_tests: int
    changed_checks: int
    is_partial: bool
    #: Whether tasks that were not read may have landed or be flagged. A batch that lands nothing
    #: sets only `is_partial`.
    are_landings_partial: bool
    #: Whether there are tasks outside batches whose assumptions and notes were not read.
    are_remarks_partial: bool
    costliest: list[TaskCost]
    #: As they stand now, whatever the period.
    hard_budgets: list[BudgetView]
    #: What all the other figures lack.
    pruned: PrunedWork | None


async def account(
    context: Context,
    root: WorknodeId,
    since_ms: int,
    until_ms: int,
    outcome_of: Callable[[WorknodeId], DeliveryOutcome],
) -> Account:
    """*outcome_of* may remember its results, since the caller lists many of the same tasks."""
    node = context.node
    slices = query_slices(context.node)
    completed, delivered = await _ended(context, root, since_ms, until_ms)
    done = completed.latest + completed.displaced
    rest = delivered.latest + delivered.displaced
    statuses = Counter[str]()
    flagged = list[FlaggedTask]()
    own = node.tasks.row(root)
    if own is not None and own.is_task:
        is_counted = not own.is_open and since_ms <= own.ended_ms <= until_ms
        (done if is_counted else rest).append((own.ended_ms, root))
    open_goals = list(filter(inside(node.replica.store, root), node.tasks.goals()))
    goals = _goals(node.replica, open_goals)
    reverted = list[RevertedTask]()
    work = _FinishedWork()
    changed = Counter[str | None]()
    batches_land = False
    for ended_ms, task in done:
        reverted += _reverted_by(context, task)
        outcome = outcome_of(task)
        if outcome["landing"] is not None:
            statuses[outcome["landing"]["status"]] += 1
            changed[changed_part(outcome["landing"]["status"], outcome["landing"]["receipt"])] += 1
            batches_land |= batch_of(node.replica, task) is not None
        if outcome["judgement"]:
            goals += _goals(node.replica, [task])
        elif not (checked_task(node.replica.store, task) or part_of(node.replica.store, task)):
            work.add(node.replica, task, ended_ms, outcome)
        if outcome["flags"]:
            flagged.append(_flagged(node.replica, task, outcome["flags"]))
        await slices.next()
    flagged += await _overages(context, rest, since_ms, until_ms, slices)
    returned = await _all_returned(context, rest + done, since_ms, until_ms, slices)
    is_partial = max(completed.total, delivered.total) > READ_MAX
    has_unread = max(completed.outside_batches, delivered.outside_batches) > READ_MAX
    return {
        "landings": {status: statuses[status] for status in LandingStatus if statuses[status]},
        "flagged": flagged,
        "returned": returned,
        "reverted": reverted,
        "cancelled_tasks": await _cancelled(context, rest, since_ms, until_ms, slices),
        "goals": goals,
        "open_goals": list(_unjudged(context, open_goals)),
        "finished_work": work.listed(),
        "changed_tests": changed["tests"],
        "changed_checks": changed["check"],
        "costliest": await costliest(node, root, since_ms, until_ms),
        "hard_budgets": with_waits_for_people(context, hard_budgets_around(context, root)),
        "pruned": pruned_work(node, root, since_ms, until_ms),
        "is_partial": is_partial,
        "are_landings_partial": has_unread or (is_partial and batches_land),
        "are_remarks_partial": has_unread or work.outside_batches > REMARKS_MAX,
    }


async def _overages(
    context: Context,
    tasks: list[tuple[int, WorknodeId]],
    since_ms: int,
    until_ms: int,
    slices: TimeSlices,
) -> list[FlaggedTask]:
    flagged = []
    for _, task in tasks:
        if _has_overage(context.node.replica, task, since_ms, until_ms):
            flagged.append(_flagged(context.node.replica, task, [OVERAGE]))
        await slices.next()
    return flagged


async def _cancelled(
    context: Context,
    tasks: list[tuple[int, WorknodeId]],
    since_ms: int,
    until_ms: int,
    slices: TimeSlices,
) -> list[CancelledTask]:
    node = context.node
    cancelled = list[CancelledTask]()
    for ended_ms, task in tasks:
        await slices.next()
        replica = node.replica
        if checked_task(replica.store, task) or part_of(replica.store, task):
            continue
        stage = node.tasks.stage(task, node.now().wall_ms)
        if stage is Stage.CANCELLED and since_ms <= ended_ms <= until_ms:
            batch = _batch_key(replica, task)
            cancelled.append({**task_reference(replica, task), "at": iso(ended_ms), "batch": batch})
    return cancelled


async def _all_returned(
    context: Context,
    tasks: list[tuple[int, WorknodeId]],
    since_ms: int,
    until_ms: int,
    slices: TimeSlices,
) -> list[ReturnedTask]:
    returned = list[ReturnedTask]()
    for _, task in tasks:
        returned += _returned(context, task, since_ms, until_ms)
        await slices.next()
    return returned


def _has_overage(replica: Replica, task: WorknodeId, since_ms: int, until_ms: int) -> bool:
    runs = runs_of(replica, task)
    return any(run.reported.is_overage and since_ms <= run.at_ms <= until_ms for run in runs)


async def _ended(
    context: Context, root: WorknodeId, since_ms: int, until_ms: int
) -> tuple[Ended, Ended]:
    """Return the tasks that were completed in the period, and the others that were delivered."""
    index = await current_index(context.node)
    is_done = Where(f"state = {State.DONE} AND ended_ms BETWEEN ? AND ?", (since_ms, until_ms))
    # `ended_ms` is when the status was last set, which delivering does too.
    was_delivered = Where(f"state != {State.DONE} AND ended_ms > 0") | Where(
        "ended_ms > ?", (until_ms,)
    )
    return (
        await latest_with_displaced(index, root, is_done, READ_MAX),
        await latest_with_displaced(index, root, TASKS & was_delivered, READ_MAX),
    )


@define
class _FinishedWork:
    """Collects `finished_work`, from tasks that are added the latest first."""

    outside_batches: int = 0
    _read: list[DoneTask] = field(factory=list)

    def add(
        self, replica: Replica, task: WorknodeId, ended_ms: int, outcome: DeliveryOutcome
    ) -> None:
        is_outside = batch_of(replica, task) is None
        self.outside_batches += is_outside
        if len(self._read) < REMARKS_MAX or (is_outside and self.outside_batches <= REMARKS_MAX):
            self._read.append(_done(replica, task, ended_ms, outcome))

    def listed(self) -> list[DoneTask]:
        latest = first_with_displaced(self._read, LISTED_MAX, lambda it: it["batch"] is not None)
        ids = {task["id"] for task in latest}
        return [it for it in self._read if it["id"] in ids or it["assumed"] or it["review_notes"]]


def _returned(
    context: Context, task: WorknodeId, since_ms: int, until_ms: int
) -> Iterator[ReturnedTask]:
    node = context.node
    returns = [
        r for r in returns_of(node.replica, task) if iso(since_ms) <= r["at"] <= iso(until_ms)
    ]
    if returns:
        yield {
            **reference(node.replica, task),
            "stage": node.tasks.stage(task, node.now().wall_ms),
            "returns": dict(Counter(one["cause"] for one in returns)),
            "reason": returns[-1]["reason"].removeprefix("Not landed: ").partition("\n")[0],
        }


def _done(replica: Replica, task: WorknodeId, ended_ms: int, outcome: DeliveryOutcome) -> DoneTask:
    return {
        **task_reference(replica, task),
        **remarks_on(replica, task),
        "at": iso(ended_ms),
        "landing": outcome["landing"],
        "flags": outcome["flags"],
        "pull_request": outcome["pull_request"],
        "batch": _batch_key(replica, task),
    }


def _flagged(replica: Replica, task: WorknodeId, flags: list[Flag]) -> FlaggedTask:
    return {**task_reference(replica, task), "flags": flags, "batch": _batch_key(replica, task)}


def _batch_key(replica: Replica, task: WorknodeId) -> str | None:
    return batch.key if (batch := batch_of(replica, task)) else None


def _unjudged(context: Context, goals: Iterable[WorknodeId]) -> Iterator[OpenGoal]:
    replica = context.node.replica
    backlog = context.node.tasks
    for goal in goals:
        if judgement_of(replica, goal) is None:
            rows = filter(None, map(backlog.row, replica.store.siblings(goal)))
            statuses = [row.status for row in rows if row.is_task and row.status != CANCELLED]
            yield {
                **reference(replica, goal),
                "subtasks": len(statuses),
                "done": statuses.count(COMPLETED),
                "assumed": assumed_in_plans(replica, goal),
            }


def _reverted_by(context: Context, revert: WorknodeId) -> list[RevertedTask]:
    node = context.node
    original = original_of(context.node.replica, revert)
    task = id_bytes(original["task"]) if original else None
    if not original or not task or not node.replica.store.exists(task) or not context.can_see(task):
        return []
    named = reference(node.replica, task)
    stage = node.tasks.stage(task, node.now().wall_ms)
    by = reference(node.replica, revert)
    return [{**named, "stage": stage, "revert": by, "reason": original["reason"]}]


def _goals(replica: Replica, tasks: Iterable[WorknodeId]) -> list[JudgedGoal]:
    found = ((task, judgement_of(replica, task)) for task in tasks)
    return [
        {**reference(replica, task), "judgement": one, "assumed": assumed_in_plans(replica, task)}
        for task, one in found
        if one
    ]
