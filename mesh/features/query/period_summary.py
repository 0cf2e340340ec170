"""What happened in a period: outcomes, usage by worker and by machine, and time series."""

from __future__ import annotations

from collections import defaultdict
from heapq import nlargest
from itertools import accumulate
from typing import Final, TypedDict

from capability.ids import NodeKey, WorknodeId
from capability.ops import OP_RESULT
from crdt.classes import frozen
from crdt.hlc import milliseconds
from mesh.core import sessions
from mesh.features.agents.registry import agent_of, session_name
from mesh.features.agents.usage import MICROS_PER_USD, Run, Usage, runs_of, total_usage
from mesh.features.query.listing import WorknodeRef, reference
from mesh.features.query.reports import begin_of
from mesh.features.query.subtree_tasks import subtree_root, tasks_under
from mesh.operations.args import PeriodSummaryArgs
from mesh.operations.context import Context
from mesh.operations.local_time import LocalZone
from mesh.operations.timeslice import TimeSlices
from mesh.worknode.stage import END_STAGES, Stage
from mesh.worknode.task import Row
from mesh.worknode.task_state import is_ok
from mesh.worknode.text import iso

#: Tasks that are listed for each outcome; all are counted.
LISTED_MAX: Final = 20
#: A time in milliseconds, and the task to which something happened then.
_Event = tuple[int, WorknodeId]


class TaskEvent(WorknodeRef):
    """A task, and when it had the outcome."""

    at: str


class Outcome(TypedDict):
    """The number of tasks with one outcome, and the latest of them."""

    count: int
    tasks: list[TaskEvent]


class Totals(TypedDict):
    """The attempts on one machine: of one program there, or of all if `worker` is None."""

    worker: str | None
    machine: str
    done: int
    failed: int
    usage: Usage


class Series(TypedDict):
    """
    One value for each interval of `step_s` seconds, starting at `since`.

    `failures` counts failed and rejected attempts. `open` is the number of unfinished tasks at the
    end of the interval; a reopened task counts as if it had never been finished.
    """

    step_s: float
    done: list[int]
    failures: list[int]
    open: list[int]
    cost_usd: list[float]


class PeriodSummary(TypedDict):
    """The result of `period_summary`."""

    since: str
    until: str
    done: Outcome
    failed: Outcome
    duplicated: Outcome
    usage: Usage
    workers: list[Totals]
    machines: list[Totals]
    series: Series


@frozen
class _Period:
    since_ms: int
    until_ms: int
    steps: int

    @property
    def length_ms(self) -> int:
        return max(1, self.until_ms - self.since_ms)

    def sums(self, amounts: list[tuple[int, int]]) -> list[int]:
        """Add up (time, amount) by interval. Times outside the period count for the nearest."""
        sums = [0] * self.steps
        for at_ms, amount in amounts:
            step = (at_ms - self.since_ms) * self.steps // self.length_ms
            sums[min(max(step, 0), self.steps - 1)] += amount
        return sums


async def period_summary(context: Context, args: PeriodSummaryArgs) -> PeriodSummary:
    """Cost: O(tasks); only those that were open during the period are read."""
    root, now_ms = subtree_root(context, args["under"]), context.node.now().wall_ms
    period = _Period(begin_of(args["since"] or "1d", now_ms, LocalZone()), now_ms, args["steps"])
    ended: defaultdict[Stage, list[_Event]] = defaultdict(list)
    duplicated: list[_Event] = []
    changes: list[tuple[int, int]] = []
    runs: list[Run] = []
    turns = TimeSlices(context.node)
    for task, row in (await tasks_under(context, root)).items():
        stage = _end_stage(row)
        if stage is not None and row.ended_ms < period.since_ms:
            continue
        changes.append((row.since_ms, 1))
        if stage is not None:
            ended[stage].append((row.ended_ms, task))
            changes.append((row.ended_ms, -1))
        recent = [r for r in runs_of(context.node.replica, task) if _last_ms(r) >= period.since_ms]
        if recent and row.is_duplicated:
            duplicated.append((_last_ms(recent[-1]), task))
        runs += recent
        await turns.next()
    await context.node.settled()
    costs = period.sums([(run.at_ms, run.reported.cost_micros or 0) for run in runs])
    workers, machines = _totals(context, runs)
    return {
        "since": iso(period.since_ms),
        "until": iso(now_ms),
        "done": _outcome(context, ended[Stage.DONE]),
        "failed": _outcome(context, ended[Stage.FAILED]),
        "duplicated": _outcome(context, duplicated),
        "usage": total_usage(runs),
        "workers": workers,
        "machines": machines,
        "series": {
            "step_s": period.length_ms / period.steps / 1_000,
            "done": period.sums([(at_ms, 1) for at_ms, _ in ended[Stage.DONE]]),
            "failures": period.sums([(_last_ms(run), 1) for run in runs if _has_failed(run)]),
            "open": list(accumulate(period.sums(changes))),
            "cost_usd": [micros / MICROS_PER_USD for micros in costs],
        },
    }


def _end_stage(row: Row) -> Stage | None:
    return None if row.parked else END_STAGES.get(row.status)


def _last_ms(run: Run) -> int:
    last = run.result or run.end
    return run.at_ms if last is None else max(run.at_ms, milliseconds(last.hlc))


def _has_failed(run: Run) -> bool:
    last = run.result or run.end
    return last is not None and last.code == OP_RESULT and not is_ok(last)


def _outcome(context: Context, events: list[_Event]) -> Outcome:
    tasks: list[TaskEvent] = [
        {**reference(context.node.replica, task), "at": iso(at_ms)}
        for at_ms, task in nlargest(LISTED_MAX, events)
    ]
    return {"count": len(events), "tasks": tasks}


def _totals(context: Context, runs: list[Run]) -> tuple[list[Totals], list[Totals]]:
    """Group runs by program and by machine. A restarted worker stays in its group."""
    replica, label = context.node.replica, context.labels()
    programs: dict[tuple[NodeKey, bytes], str] = {}
    groups: defaultdict[tuple[NodeKey, str | None], list[Run]] = defaultdict(list)
    for run in runs:
        author, session = key = replica.author_of(run.claim.at), run.claim.session
        if key not in programs:
            programs[key] = _program(session_name(replica, agent_of(replica, author, session)))
        groups[author, run.reported.agent or programs[key]].append(run)
        groups[author, None].append(run)
    totals: list[Totals] = [
        {
            "worker": worker,
            "machine": label(author) or author.hex()[:8],
            "done": sum(run.result is not None and is_ok(run.result) for run in group),
            "failed": sum(map(_has_failed, group)),
            "usage": total_usage(group),
        }
        for (author, worker), group in sorted(groups.items(), key=lambda item: -len(item[1]))
    ]
    return [t for t in totals if t["worker"]], [t for t in totals if not t["worker"]]


def _program(session: str) -> str:
    """Return the name of a session without its process id or session id."""
    name = sessions.label(session)
    return (name.partition(" ")[0] if sessions.is_found(session) else name) or "default"
