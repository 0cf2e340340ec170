"""What happened in a period: outcomes, usage by worker and by machine, and time series."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from itertools import accumulate
from typing import Any, Final, NotRequired, TypedDict

from capability.ids import NodeKey, WorknodeId
from crdt.classes import define, field, frozen
from mesh.core import sessions
from mesh.features.agents.registry import agent_of, session_name
from mesh.features.agents.usage import MICROS_PER_USD, Usage, UsageSum
from mesh.features.index.items import FINISHED_STAGES, RunFacts, State
from mesh.features.index.service import Index, current_index
from mesh.features.index.subtrees import TASKS, UNFINISHED, Where
from mesh.features.index.tallies import Tally, latest_tallies, scan_tallied
from mesh.features.query.latest import Latest
from mesh.features.query.reports import parse_period_start
from mesh.operations.args import PeriodSummaryArgs
from mesh.operations.context import Context
from mesh.operations.local_time import LocalZone
from mesh.operations.timeslice import query_slices, refresh_backlog
from mesh.worknode.lifecycle.stage import END_STAGES, Stage
from mesh.worknode.lookup.names import WorknodeRef, reference
from mesh.worknode.syntax.text import iso

#: Tasks that are listed for each outcome, and as many outside batches; all are counted.
LISTED_MAX: Final = 20
#: A time in milliseconds, the task to which something happened then, and its batch.
_Event = tuple[int, WorknodeId, str | None]


class TaskEvent(WorknodeRef):
    """A task, and the time at which it was completed, failed or was worked on twice."""

    at: str
    #: The key of its batch.
    batch: str | None


class TaskEvents(TypedDict):
    """The number of tasks with one outcome, such as done or failed, and the latest of them."""

    count: int
    #: How many of them belong to batches.
    in_batches: int
    tasks: list[TaskEvent]


class Totals(TypedDict):
    """
    Totals of the task runs on one machine: by one agent program, or all if `worker` is None.

    `done` counts tasks, as the report does, and `failed` counts runs.
    """

    worker: str | None
    machine: str
    done: int
    failed: int
    usage: Usage


class Series(TypedDict):
    """
    Time series of task activity, with one value per `step_s` seconds of the reported period.

    `failures` counts the task runs that failed or were rejected. `open` is the number of unfinished
    tasks at the end of the interval; a reopened task is treated as if it had never been finished.
    """

    step_s: float
    done: list[int]
    failures: list[int]
    open: list[int]
    cost_usd: list[float]
    #: The cost with the estimates, if there are any.
    estimated_cost_usd: NotRequired[list[float]]


class PeriodSummary(TypedDict):
    """The tasks done, failed and duplicated in a period, with usage totals and time series."""

    since: str
    until: str
    done: TaskEvents
    #: How many of `done` are checks of gates.
    checks_done: int
    #: The same for each value of the series `done`.
    checks_by_step: list[int]
    failed: TaskEvents
    duplicated: TaskEvents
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

    def step_of(self, at_ms: int) -> int:
        """Return the index of the interval that contains *at_ms*, clamped to the period."""
        return min(max((at_ms - self.since_ms) * self.steps // self.length_ms, 0), self.steps - 1)


@define
class _Events:
    """A count of the tasks with one outcome, such as done or failed, and the latest of them."""

    count: int = 0
    in_batches: int = 0
    latest: Latest[_Event] = field(factory=lambda: Latest(LISTED_MAX))

    def add(self, at_ms: int, task: WorknodeId, batch: str | None) -> None:
        self.count += 1
        self.in_batches += batch is not None
        self.latest.add((at_ms, task, batch), is_in_batch=batch is not None)


@define
class _Attempts:
    """The tasks that a group has completed, its failed runs, and their LLM usage and cost."""

    done: int = 0
    failed: int = 0
    usage: UsageSum = field(factory=UsageSum)

    def add(self, run: RunFacts, usage: UsageSum) -> None:
        if run.has_failed:
            self.failed += usage.runs
        self.usage.merge(usage)


@define
class _Summary:
    """An accumulator of the task outcomes, usage and time series for one reporting period."""

    context: Context
    index: Index
    period: _Period
    ended: defaultdict[Stage, _Events] = field(factory=lambda: defaultdict(_Events))
    duplicated: _Events = field(factory=_Events)
    usage: UsageSum = field(factory=UsageSum)
    #: Amounts by the name of a series and the interval.
    amounts: Counter[tuple[str, int]] = field(factory=Counter)
    #: Runs by machine and program. A restarted worker stays in its group.
    groups: defaultdict[tuple[NodeKey, str | None], _Attempts] = field(
        factory=lambda: defaultdict(_Attempts)
    )
    #: The tallies within the period, whose tasks are counted but not listed yet.
    tallies: list[Tally] = field(factory=list)
    _programs: dict[int, tuple[NodeKey, str]] = field(factory=dict)

    def add(self, task: WorknodeId, state: int, *columns: Any) -> None:
        ended_ms, batch, data, is_part = columns
        period = self.period
        stage = FINISHED_STAGES.get(state)
        if stage is None and (row := self.context.node.tasks.row(task)) and not row.parked:
            stage = END_STAGES.get(row.status)
        if stage is not None and ended_ms < period.since_ms:
            return
        facts = self.index.facts(data)
        # A restarted task counts once, by its address.
        self.amounts["open", period.step_of(facts.since_ms)] += not is_part
        if stage is not None and not is_part:
            self.ended[stage].add(ended_ms, task, batch)
            is_done_check = facts.is_check and stage is Stage.DONE
            self.amounts["checks_done", period.step_of(ended_ms)] += is_done_check
            self.amounts["open", period.step_of(ended_ms)] -= 1
            self.amounts["done", period.step_of(ended_ms)] += stage is Stage.DONE
            if stage is Stage.DONE and facts.completion and not facts.is_check:
                self._add_done(facts.completion.actor, facts.runs, 1)
        recent = [run for run in facts.runs if run.last_ms >= period.since_ms]
        if recent and facts.duplication:
            self.duplicated.add(recent[-1].last_ms, task, batch)
        for run in recent:
            self._add_runs(run, UsageSum.of(run.used))

    def add_tally(self, tally: Tally) -> bool:
        """Add a tally, unless the period or one of its intervals begins within it."""
        period = self.period
        if tally.last_ms < period.since_ms:
            return True
        step = period.step_of(tally.last_ms)
        if tally.first_ms < period.since_ms or period.step_of(tally.first_ms) != step:
            return False
        self.tallies.append(tally)
        self.ended[Stage.DONE].count += tally.done
        self.ended[Stage.DONE].in_batches += 0 if tally.batch is None else tally.done
        self.amounts["done", step] += tally.done
        for by, count in tally.completions.items():
            self._add_done(by.actor, tally.runs, count)
        for run, usage in tally.runs.items():
            self._add_runs(run._replace(at_ms=tally.last_ms, last_ms=tally.last_ms), usage)
        return True

    def add_latest_of_tallies(self) -> None:
        for tally in latest_tallies(self.tallies, LISTED_MAX):
            for state, ended_ms, task in tally.rows(self.index, "state, ended_ms, id"):
                if state == State.DONE:
                    self.ended[Stage.DONE].latest.add(
                        (ended_ms, task, tally.batch), is_in_batch=tally.batch is not None
                    )

    def _groups_of(self, actor: int, reported: str | None) -> list[_Attempts]:
        """Return the groups of an actor's machine, and of its program or the *reported* one."""
        if actor not in self._programs:
            replica = self.context.node.replica
            author, session = self.index.actor(actor)
            name = session_name(replica, agent_of(replica, author, session))
            self._programs[actor] = author, _program(name)
        author, program = self._programs[actor]
        return [self.groups[author, reported or program], self.groups[author, None]]

    def _add_done(self, actor: int, runs: Iterable[RunFacts], count: int) -> None:
        programs = [run.program for run in runs if run.actor == actor and run.is_done]
        for group in self._groups_of(actor, programs[-1] if programs else None):
            group.done += count

    def _add_runs(self, run: RunFacts, usage: UsageSum) -> None:
        """Add the runs that *usage* sums up, which are like *run*."""
        if not run.is_counted:
            return
        for group in self._groups_of(run.actor, run.program):
            group.add(run, usage)
        self.usage.merge(usage)
        step = self.period.step_of(run.at_ms)
        cost = usage.used.cost_micros or 0
        self.amounts["cost", step] += cost
        self.amounts["estimate", step] += cost + (usage.used.estimated_micros or 0)
        if run.has_failed:
            self.amounts["failures", self.period.step_of(run.last_ms)] += usage.runs

    def series(self, name: str) -> list[int]:
        return [self.amounts[name, step] for step in range(self.period.steps)]


async def period_summary(context: Context, args: PeriodSummaryArgs) -> PeriodSummary:
    """
    Summarize a period: tasks done and failed, usage by worker and machine, and time series.

    Cost: O(tasks), but only those that were open during the period and are in no tally are decoded.
    """
    root = context.subtree(args["under"])
    now_ms = context.node.now().wall_ms
    period = _Period(
        parse_period_start(args["since"] or "1d", now_ms, LocalZone()), now_ms, args["steps"]
    )
    index = await current_index(context.node)
    await refresh_backlog(context.node, query_slices(context.node))
    summary = _Summary(context, index, period)
    recent = TASKS & (UNFINISHED | Where("ended_ms >= ?", (period.since_ms,)))
    columns = "id, state, ended_ms, batch, facts, is_internal"
    await scan_tallied(
        index,
        root,
        columns,
        recent,
        take=summary.add,
        take_tally=summary.add_tally,
        outside_batches=True,
    )
    summary.add_latest_of_tallies()
    totals = _totals(context, summary.groups)
    result: PeriodSummary = {
        "since": iso(period.since_ms),
        "until": iso(now_ms),
        "done": _outcome(context, summary.ended[Stage.DONE]),
        "checks_done": sum(summary.series("checks_done")),
        "checks_by_step": summary.series("checks_done"),
        "failed": _outcome(context, summary.ended[Stage.FAILED]),
        "duplicated": _outcome(context, summary.duplicated),
        "usage": summary.usage.total(),
        "workers": [group for group in totals if group["worker"]],
        "machines": [group for group in totals if not group["worker"]],
        "series": {
            "step_s": period.length_ms / period.steps / 1_000,
            "done": summary.series("done"),
            "failures": summary.series("failures"),
            "open": list(accumulate(summary.series("open"))),
            "cost_usd": [micros / MICROS_PER_USD for micros in summary.series("cost")],
        },
    }
    if "estimated_cost_usd" in result["usage"]:
        estimates = [micros / MICROS_PER_USD for micros in summary.series("estimate")]
        result["series"]["estimated_cost_usd"] = estimates
    return result


def _outcome(context: Context, events: _Events) -> TaskEvents:
    tasks: list[TaskEvent] = [
        {**reference(context.node.replica, task), "at": iso(at_ms), "batch": batch}
        for at_ms, task, batch in events.latest.entries()
    ]
    return {"count": events.count, "in_batches": events.in_batches, "tasks": tasks}


def _totals(
    context: Context, groups: Mapping[tuple[NodeKey, str | None], _Attempts]
) -> list[Totals]:
    """Return the task run totals per machine and agent program, those with most runs first."""
    label = context.labels()
    return [
        {
            "worker": worker,
            "machine": label(author) or author.hex()[:8],
            "done": group.done,
            "failed": group.failed,
            "usage": group.usage.total(),
        }
        for (author, worker), group in sorted(groups.items(), key=lambda item: -item[1].usage.runs)
    ]


def _program(session: str) -> str:
    """Return the agent program's name, such as `claude`, from a session name, without any ids."""
    name = sessions.label(session)
    return (name.partition(" ")[0] if sessions.is_detected(session) else name) or "default"
