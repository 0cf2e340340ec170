"""A swarm as a service: its workers, the age of its queue, its errors and its run times."""

from __future__ import annotations

import math
from collections.abc import Iterator
from itertools import filterfalse
from typing import Final, TypedDict

from capability.ids import WorknodeId
from crdt.hlc import milliseconds
from mesh.features.agents.attempts import error_of
from mesh.features.agents.run_ends import recorded_ends
from mesh.features.agents.usage import runs_of
from mesh.features.index.items import State
from mesh.features.index.service import Index, current_index
from mesh.features.index.subtrees import NOT_INTERNAL, Where, inside, latest_ended
from mesh.features.query.reports import parse_period_start
from mesh.features.reporting.problems.unserved_swarms import UnservedSwarm, unserved_swarms
from mesh.features.reporting.progress.failure_groups import FailureGroups, Failures
from mesh.features.reporting.progress.overdue_runs import OverdueRun, overdue_runs
from mesh.features.reporting.progress.ready_times import ready_since_ms
from mesh.features.reporting.waiting.survey import sample
from mesh.features.reporting.waiting.waits import Waits
from mesh.features.runs.worker_list import WorkerView, all_workers
from mesh.features.tasks.claiming.tenant_rests import waits_for_tenant_budget
from mesh.operations.args import SwarmSummaryArgs
from mesh.operations.context import Context
from mesh.operations.local_time import LocalZone
from mesh.operations.timeslice import query_slices, refresh_backlog
from mesh.replica.replica import Replica
from mesh.worknode.syntax.text import iso

#: The latest done tasks that are read, and as many open ones that have run.
READ_MAX: Final = 1_000


class RunTimes(TypedDict):
    """How long the last runs of `count` done tasks took, in seconds."""

    count: int
    median_s: float
    p95_s: float
    longest_s: float


class SwarmSummary(TypedDict):
    """
    The figures of a swarm's page.

    Attributes:
        ready_since: Since when the task that has waited longest is ready.
        errors: How many runs have ended with an error, whether or not that used an attempt.
        is_partial: Whether the errors and run times are those of only the latest tasks.
    """

    workers: list[WorkerView]
    ready: int
    ready_since: str | None
    unserved: list[UnservedSwarm]
    overdue: list[OverdueRun]
    errors: int
    failures: list[Failures]
    run_times: RunTimes | None
    is_partial: bool


async def swarm_summary(context: Context, args: SwarmSummaryArgs) -> SwarmSummary:
    node = context.node
    root = context.subtree(args["under"])
    index = await current_index(node)
    slices = query_slices(node)
    await refresh_backlog(node, slices)
    now_ms = node.now().wall_ms
    since_ms = parse_period_start(args["since"], now_ms, LocalZone())
    done = Where(f"state = {State.DONE} AND ended_ms >= ?", (since_ms,)) & NOT_INTERNAL
    done_count, latest = await latest_ended(index, root, done, READ_MAX)
    times_ms, rerun = _last_runs(index, [task for _, task in latest])
    free = list(node.tasks.search.ready(now_ms, under=root))
    ready = list(filterfalse(waits_for_tenant_budget(node), free))
    ready_ms = now_ms
    for task in ready:
        ready_ms = min(ready_ms, ready_since_ms(node, task, now_ms))
        await slices.next()
    begun = []
    for task in list(filter(inside(node.replica.store, root), node.tasks.open())):
        if node.replica.store.task_state(task).claims:
            begun.append(task)
        await slices.next()
    groups = FailureGroups(node.replica)
    errors = 0
    for task in [*begun[-READ_MAX:], *rerun]:
        for error in _errors(node.replica, task, since_ms):
            errors += 1
            groups.add(task, error)
        await slices.next()
    return {
        "ready": len(ready),
        "ready_since": iso(ready_ms) if ready else None,
        "unserved": await unserved_swarms(context, Waits(context), *sample(node.tasks, ready)),
        "overdue": await overdue_runs(context, root),
        "workers": all_workers(context, root),
        "errors": errors,
        "failures": groups.largest(),
        "run_times": _run_times(times_ms),
        "is_partial": max(done_count, len(begun)) > READ_MAX,
    }


def _last_runs(index: Index, tasks: list[WorknodeId]) -> tuple[list[int], list[WorknodeId]]:
    """Return how long the last run of each task took, and the tasks that have had other runs."""
    times_ms = []
    rerun = []
    for task in tasks:
        runs = index.runs(task)
        times_ms += [run.used.duration_ms for run in runs[-1:]]
        rerun += [task] if len(runs) > 1 else []
    return times_ms, rerun


def _errors(replica: Replica, task: WorknodeId, since_ms: int) -> Iterator[str]:
    ends = recorded_ends(replica, task)
    for run in runs_of(replica, task):
        is_recent = run.end is not None and milliseconds(run.end.hlc) >= since_ms
        if is_recent and (error := error_of(replica, task, run, ends)) is not None:
            yield error


def _run_times(times_ms: list[int]) -> RunTimes | None:
    if not times_ms:
        return None
    ordered = sorted(times_ms)

    def percentile_s(share: float) -> float:
        return ordered[math.ceil(share * len(ordered)) - 1] / 1_000

    return {
        "count": len(ordered),
        "median_s": percentile_s(0.5),
        "p95_s": percentile_s(0.95),
        "longest_s": percentile_s(1),
    }
