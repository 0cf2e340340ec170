"""Listing and counting the tasks that can be started, and explaining why the others cannot."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import partial
from itertools import islice
from typing import Final, TypedDict

import trio
from attrs import evolve

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from capability.permissions import APPROVE
from mesh.engine.claimants import Claimants
from mesh.features.agents.authority import has_anywhere
from mesh.features.agents.claim_views import (
    Caller,
    ClaimView,
    claim_view,
    describe_obstacle,
    is_lease_expired,
)
from mesh.features.files.reach import file_obstacle
from mesh.features.query.listing import each_view, short_line
from mesh.features.splits.when_apart import absences, apart_obstacle
from mesh.features.tasks.claiming import hiccups
from mesh.features.tasks.claiming.eligibility import (
    ALL_TASKS,
    REPOSITORY,
    Eligibility,
    TaskFilter,
    over_budget,
)
from mesh.features.tasks.claiming.once_waits import once_obstacle
from mesh.features.tasks.claiming.parked_claims import parked_obstacle
from mesh.features.tasks.claiming.rates import ReachedRates
from mesh.features.tasks.claiming.referrals import referral_obstacle
from mesh.features.tasks.claiming.tenant_rests import waits_for_tenant_budget
from mesh.features.tasks.goals.breakdown import is_settling
from mesh.node.first_sync import missing_entries, why_claims_wait
from mesh.operations.args import BacklogArgs
from mesh.operations.context import Context
from mesh.swarm.offers import Offers
from mesh.worknode.items.view import Views, WorknodeSummary
from mesh.worknode.lifecycle.obstacles import Column, column_of
from mesh.worknode.lookup.names import ancestors_of, path_of, short_id, title_of
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.syntax.text import id_text

_CHECKPOINT_VIEWS: Final = 50


class ExplainedTask(WorknodeSummary):
    """An open task, with the reason if it is not ready."""

    claim: ClaimView | None
    ready: bool
    why: str | None
    reason: str | None
    waits_for: list[str]


class BacklogCounts(TypedDict):
    """The numbers of unfinished tasks that are ready, claimed, deferred, waiting or stuck."""

    ready: int
    claimed: int
    later: int
    waiting: int
    stuck: int


def offers(context: Context, task_filter: TaskFilter) -> Offers:
    """Return an `Offers` object, which lists and picks the tasks the caller can claim now."""
    node = context.node
    eligibility = Eligibility(context, task_filter)
    wanted = eligibility.accepts, node.distances(), task_filter.only_swarm or eligibility.under
    shares = partial(node.services.get(Claimants).shares, node.replica, node.beats, node.now())
    return Offers(
        node.beats,
        node.tasks,
        node.now(),
        *wanted,
        eligibility.shortcuts(),
        shares,
    )


def offered(context: Context, task_filter: TaskFilter = ALL_TASKS) -> Iterator[WorknodeId]:
    """Yield the tasks that the caller may take, the most urgent first."""
    return offers(context, task_filter).everywhere()


async def list_ready(
    context: Context, task_filter: TaskFilter, limit: int
) -> list[WorknodeSummary]:
    """Return the JSON documents of up to *limit* tasks that the caller can claim now."""
    tasks = [(0, task_id) for task_id in islice(offered(context, task_filter), limit)]
    if not tasks:
        _warn_if_held_back(context, task_filter)
    build_view = short_line if context.is_short else Views.view
    return [view async for _, view in each_view(context, tasks, make=build_view)]


def _warn_if_held_back(context: Context, task_filter: TaskFilter) -> None:
    """
    Warn if a clock, a budget, or an absent member or file holds back the next ready task.

    Reports count such a task as ready, so an empty list needs an explanation.
    """
    node = context.node
    eligibility = Eligibility(context, task_filter)
    ready = node.tasks.search.ready(node.now().wall_ms, under=eligibility.under)
    task = next(filter(eligibility.selects, ready), None)
    if task is None:
        return
    obstacle = (
        parked_obstacle(context, task) or over_budget(context, task) or file_obstacle(context, task)
    )
    if obstacle is None and (reserved := absences(node).reserved(node.tasks, task)):
        obstacle = apart_obstacle(context, reserved)
    if obstacle is not None:
        context.warn(f"the next task {describe_obstacle(node.replica, obstacle)}")


async def explain(context: Context, task_filter: TaskFilter, limit: int) -> list[ExplainedTask]:
    """List the tasks that the caller can claim, then the other open ones and what blocks each."""
    backlog = context.node.tasks
    eligibility = Eligibility(context, task_filter)
    warn_of_outsiders(context, eligibility.under)
    free = list(offered(context, task_filter))
    rest = sorted(
        filter(eligibility.selects, set(backlog.open()).difference(free)), key=backlog.order.urgency
    )
    explained: list[ExplainedTask] = []
    for task_id in [*free, *rest][:limit]:
        obstacle = None if len(explained) < len(free) else eligibility.obstacle(task_id)
        is_ready = obstacle is None
        hiccup = hiccups.awaited_hiccup(context.node) if is_ready else None
        if hiccup is not None and hiccups.waits(context.node, hiccup, task_id):
            # A command may still claim it.
            obstacle = hiccups.WAITS
        explained.append(
            {
                **context.response(task_id),
                "claim": claim_view(context, task_id, Caller.of(context)),
                "ready": is_ready,
                "why": None
                if obstacle is None
                else describe_obstacle(context.node.replica, obstacle),
                "reason": None if obstacle is None else obstacle.reason.name.lower(),
                "waits_for": [] if obstacle is None else [id_text(other) for other in obstacle.on],
            }
        )
        if len(explained) % _CHECKPOINT_VIEWS == 0:
            await trio.lowlevel.checkpoint()
            await context.node.settled()
            eligibility = Eligibility(context, task_filter)
    return explained


async def backlog_counts(context: Context, args: BacklogArgs) -> BacklogCounts:
    """Count the unfinished tasks that match the caller's filter, by state such as ready."""
    task_filter = evolve(TaskFilter.of(args), is_taker=False)
    warn_if_unable_to_validate(context, task_filter)
    counts = count(context, task_filter)
    if missing_entries(context.node) or context.node.prunings.holds_claims():
        # More tasks may become available. Workers exit when nothing is ready, claimed or deferred,
        # so report at least one deferred task.
        counts["later"] = max(counts["later"], 1)
        context.warn(why_claims_wait(context.node))
    return counts


def warn_if_unable_to_validate(context: Context, task_filter: TaskFilter) -> None:
    """Tell a validator why it will get no task. It may still be waiting for its grant."""
    if task_filter.checks and not has_anywhere(context, APPROVE):
        context.warn(
            "checking the work of others needs the permission APPROVE; ask an administrator for "
            "it: mesh grant NODE --role validation"
        )


def count(context: Context, task_filter: TaskFilter | None = None) -> BacklogCounts:
    """
    Count the unfinished tasks by state: ready, claimed, later (deferred), waiting or stuck.

    With a filter, a ready task that this caller may not claim is counted as `waiting`. One that
    waits only for a rate, a parked entry, or an absent member or file is counted as `later`. One
    whose tenant has used up its budget is `waiting` for every caller, since that is no backlog.
    """
    return counts_of(columns(context, task_filter))


def counts_of(by_task: Mapping[WorknodeId, Column]) -> BacklogCounts:
    counts = BacklogCounts(ready=0, claimed=0, later=0, waiting=0, stuck=0)
    for column in by_task.values():
        counts[column] += 1
    return counts


def columns(context: Context, task_filter: TaskFilter | None = None) -> dict[WorknodeId, Column]:
    """Return the state in which `count` counts each unfinished task."""
    backlog = context.node.tasks
    now_ms = context.node.now().wall_ms
    eligibility = Eligibility(context, evolve(task_filter or ALL_TASKS, includes_later=True))
    rates = ReachedRates(context)
    away = absences(context.node)
    free = set(backlog.search.ready(now_ms))
    is_at_budget = waits_for_tenant_budget(context.node)
    by_task: dict[WorknodeId, Column] = {}
    for task_id in filter(eligibility.selects, backlog.open()):
        row = backlog.row(task_id)
        if row is not None and row.restarted_era is not None and row.parked is None:
            # Skip an address, since its current part is counted instead.
            continue
        is_held = row is not None and row.holder is not None
        column: Column
        if task_id in free and is_settling(context, task_id):
            column = "claimed"
        elif task_id in free or (is_held and is_lease_expired(context, task_id)):
            if not is_at_budget(task_id) and (task_filter is None or eligibility.accepts(task_id)):
                is_later = (
                    rates.obstacle(task_id)
                    or parked_obstacle(context, task_id)
                    or once_obstacle(context, task_id)
                    or away.reserved(backlog, task_id)
                    or file_obstacle(context, task_id)
                    or (backlog.store.scopes.restricted and referral_obstacle(context, task_id))
                )
                column = "later" if is_later else "ready"
            else:
                column = "waiting"
        elif is_held:
            column = "claimed"
        elif (obstacle := backlog.waits.obstacle(task_id, now_ms)) or task_id in backlog.promised:
            column = column_of(obstacle)
        else:
            # Claims that are being written have taken the last slots of its swarm.
            column = "waiting"
        by_task[task_id] = column
    return by_task


# -- tasks outside a project ----------------------------------------------------------------------
# Naming the tasks that a linked clone's workers leave alone, since they belong to no project.

_NAMED_MAX: Final = 5
#: The most urgent open tasks outside the project that are looked at. A guess.
_LOOKED_AT_MAX: Final = 2_000


def warn_of_outsiders(context: Context, project: WorknodeId | None) -> None:
    """If *project* is linked, name the open tasks outside it that no other repository has."""
    replica = context.node.replica
    backlog = context.node.tasks

    def link(item: WorknodeId) -> object:
        return read_fields(replica, item).register(NS_PLAIN, REPOSITORY)

    def is_ours(task: WorknodeId) -> bool:
        lineage = (task, *ancestors_of(replica.store, task))
        return context.can_see(task) and next(filter(None, map(link, lineage)), own) == own

    if project is None or not (own := link(project)):
        return
    outside = (t for t in backlog.open() if project not in (t, *ancestors_of(replica.store, t)))
    tasks = list(filter(is_ours, sorted(outside, key=backlog.order.urgency)[:_LOOKED_AT_MAX]))
    if not tasks:
        return
    names = [f"{short_id(replica, t)} {title_of(replica, t)[:50]!r}" for t in tasks[:_NAMED_MAX]]
    more = f" and {len(tasks) - _NAMED_MAX} more" if tasks[_NAMED_MAX:] else ""
    context.warn(
        f"outside the project {path_of(replica, project)}, and so not offered here: "
        f"{', '.join(names)}{more}; to move one: "
        f"mesh move TASK --under {short_id(replica, project)}"
    )
