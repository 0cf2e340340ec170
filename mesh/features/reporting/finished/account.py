"""The account of a period: how its tasks landed, which are flagged, and which were returned."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple, TypedDict

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.features.agents.usage import runs_of
from mesh.features.budgets.budgets import BudgetView, hard_budgets_around
from mesh.features.budgets.charges import TaskCost, costliest
from mesh.features.index.items import State
from mesh.features.index.service import current_index
from mesh.features.index.subtrees import TASKS, Ended, Where, inside, latest_with_displaced
from mesh.features.landing.pull_requests import PullRequestView
from mesh.features.landing.receipts import LandingStatus
from mesh.features.landing.revert_records import original_of
from mesh.features.reporting.finished.outcomes import (
    OVERAGE,
    DeliveryOutcome,
    Flag,
    LandingView,
    changed_part,
)
from mesh.features.reporting.finished.plain_tasks import PlainTasks
from mesh.features.reporting.finished.pruned_work import PrunedWork, pruned_work
from mesh.features.reporting.finished.remarks import Remarks, assumed_in_plans, remarks_on
from mesh.features.tasks.claiming.hard_budgets import with_waits_for_people
from mesh.features.tasks.goals.judgement import Judgement, judgement_of
from mesh.features.tasks.outcomes.returns import returns_of
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, query_slices
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import WorknodeRef, reference
from mesh.worknode.resumption.parts import part_of
from mesh.worknode.state.task_state import CANCELLED, COMPLETED
from mesh.worknode.swarms.batches import batch_of, first_with_displaced
from mesh.worknode.swarms.tenants import TaskRef, task_reference
from mesh.worknode.syntax.text import id_bytes, iso

#: The latest completed tasks that are read, and as many others. Each of these limits applies
#: once to all tasks, and once to those outside batches.
READ_MAX: Final = 1_000
#: The completed tasks whose summaries are read, and those that are listed in any case.
REMARKS_MAX: Final = 200
LISTED_MAX: Final = 20
_NO_OUTCOME: Final = DeliveryOutcome(landing=None, flags=[], pull_request=None, judgement=None)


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
    own = node.tasks.row(root)
    if own is not None and own.is_task:
        is_counted = not own.is_open and since_ms <= own.ended_ms <= until_ms
        (done if is_counted else rest).append((own.ended_ms, root))
    open_goals = list(filter(inside(node.replica.store, root), node.tasks.goals()))
    found = _Findings(context, outcome_of, goals=_goals(node.replica, open_goals))
    for ended_ms, task in done:
        found.add(task, ended_ms)
        await slices.next()
    notable = await _without_plain(PlainTasks.of(node), rest, slices)
    overages = await _overages(context, notable, since_ms, until_ms, slices)
    returned = await _all_returned(context, notable + found.notable, since_ms, until_ms, slices)
    statuses = found.statuses
    is_partial = max(completed.total, delivered.total) > READ_MAX
    has_unread = max(completed.outside_batches, delivered.outside_batches) > READ_MAX
    return {
        "landings": {status: statuses[status] for status in LandingStatus if statuses[status]},
        "flagged": found.flagged + overages,
        "returned": returned,
        "reverted": found.reverted,
        "cancelled_tasks": await _cancelled(context, rest, since_ms, until_ms, slices),
        "goals": found.goals,
        "open_goals": list(_unjudged(context, open_goals)),
        "finished_work": found.work.listed(node.replica),
        "changed_tests": found.changed["tests"],
        "changed_checks": found.changed["check"],
        "costliest": await costliest(node, root, since_ms, until_ms),
        "hard_budgets": with_waits_for_people(context, hard_budgets_around(context, root)),
        "pruned": pruned_work(node, root, since_ms, until_ms),
        "is_partial": is_partial,
        "are_landings_partial": has_unread or (is_partial and found.batches_land),
        "are_remarks_partial": has_unread or found.work.outside_batches > REMARKS_MAX,
    }


async def _without_plain(
    plain_tasks: PlainTasks, tasks: list[tuple[int, WorknodeId]], slices: TimeSlices
) -> list[tuple[int, WorknodeId]]:
    notable = []
    for ended_ms, task in tasks:
        if not plain_tasks.find(task, is_done=False):
            notable.append((ended_ms, task))
        await slices.next()
    return notable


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
        is_in_period = since_ms <= ended_ms <= until_ms
        if not is_in_period or node.tasks.stage(task, node.now().wall_ms) is not Stage.CANCELLED:
            continue
        if not (checked_task(replica.store, task) or part_of(replica.store, task)):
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


class _ReadTask(NamedTuple):
    """A done task whose remarks have been read."""

    task: WorknodeId
    ended_ms: int
    outcome: DeliveryOutcome
    remarks: Remarks
    is_in_batch: bool


@define
class _FinishedWork:
    """Collects `finished_work`, from tasks that are added the latest first."""

    outside_batches: int = 0
    _read: list[_ReadTask] = field(factory=list)

    def add(
        self,
        replica: Replica,
        task: WorknodeId,
        ended_ms: int,
        outcome: DeliveryOutcome,
        *,
        is_in_batch: bool,
    ) -> None:
        self.outside_batches += not is_in_batch
        is_displaced = not is_in_batch and self.outside_batches <= REMARKS_MAX
        if len(self._read) < REMARKS_MAX or is_displaced:
            remarks = remarks_on(replica, task)
            self._read.append(_ReadTask(task, ended_ms, outcome, remarks, is_in_batch))

    def listed(self, replica: Replica) -> list[DoneTask]:
        first = first_with_displaced(self._read, LISTED_MAX, lambda it: it.is_in_batch)
        latest = {it.task for it in first}
        return [
            _done(replica, it)
            for it in self._read
            if it.task in latest or it.remarks["assumed"] or it.remarks["review_notes"]
        ]


@define
class _Findings:
    """Collects what an account tells of its done tasks, which are added the latest first."""

    context: Context
    outcome_of: Callable[[WorknodeId], DeliveryOutcome]
    goals: list[JudgedGoal]
    statuses: Counter[str] = field(factory=Counter)
    changed: Counter[str | None] = field(factory=Counter)
    flagged: list[FlaggedTask] = field(factory=list)
    reverted: list[RevertedTask] = field(factory=list)
    work: _FinishedWork = field(factory=_FinishedWork)
    batches_land: bool = False
    #: The tasks that are not plain, after the times at which they ended.
    notable: list[tuple[int, WorknodeId]] = field(factory=list)

    def add(self, task: WorknodeId, ended_ms: int) -> None:
        replica = self.context.node.replica
        if plain := PlainTasks.of(self.context.node).find(task, is_done=True):
            self.work.add(replica, task, ended_ms, _NO_OUTCOME, is_in_batch=plain.is_in_batch)
            return
        self.notable.append((ended_ms, task))
        self.reverted += _reverted_by(self.context, task)
        is_in_batch = batch_of(replica, task) is not None
        outcome = self.outcome_of(task)
        if (landing := outcome["landing"]) is not None:
            self.statuses[landing["status"]] += 1
            self.changed[changed_part(landing["status"], landing["receipt"])] += 1
            self.batches_land |= is_in_batch
        if outcome["judgement"]:
            self.goals += _goals(replica, [task])
        elif not (checked_task(replica.store, task) or part_of(replica.store, task)):
            self.work.add(replica, task, ended_ms, outcome, is_in_batch=is_in_batch)
        if outcome["flags"]:
            self.flagged.append(_flagged(replica, task, outcome["flags"]))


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


def _done(replica: Replica, read: _ReadTask) -> DoneTask:
    return {
        **task_reference(replica, read.task),
        **read.remarks,
        "at": iso(read.ended_ms),
        "landing": read.outcome["landing"],
        "flags": list(read.outcome["flags"]),
        "pull_request": read.outcome["pull_request"],
        "batch": _batch_key(replica, read.task),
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
