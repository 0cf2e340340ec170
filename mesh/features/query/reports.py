"""The `report` operation: counts, durations, totals and contributors for a subtree."""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from datetime import UTC, datetime, timedelta, tzinfo
from functools import cache
from typing import Any, Final, NamedTuple, NotRequired, TypedDict

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.core.errors import UsageError
from mesh.features.agents.claim_views import actor_name, standing_failure
from mesh.features.agents.usage import Usage, UsageSum
from mesh.features.index.items import FINISHED_STAGES, Completion, RunFacts, State
from mesh.features.index.service import Index, current_index
from mesh.features.index.subtrees import TASKS, Where
from mesh.features.index.tables import MAY_HAVE_AMOUNT, Facts
from mesh.features.index.tallies import Tally, latest_tallies, scan_tallied
from mesh.features.query.latest import Latest
from mesh.features.query.work_totals import Contribution, ModelTotals, WorkTotals
from mesh.operations.args import ReportArgs
from mesh.operations.context import Context
from mesh.operations.local_time import LocalZone
from mesh.operations.timeslice import query_slices, refresh_backlog
from mesh.worknode.lifecycle.duplicates import Duplication
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import WorknodeRef, ancestors_of, reference
from mesh.worknode.lookup.unfinished import sibling_key
from mesh.worknode.state.store import Store
from mesh.worknode.swarms.batches import first_with_displaced
from mesh.worknode.swarms.tenants import TaskRef, task_reference
from mesh.worknode.syntax.dates import WEEKDAYS, parse_instant
from mesh.worknode.syntax.text import iso, parse_duration

#: A report counts all finished tasks but lists only this many, and as many outside batches.
NAMED_MAX: Final = 1_000
#: The finished tasks in `last` if the caller has asked for a short answer.
SHORT_MAX: Final = 20
_WEEKDAY_CHARACTERS_MIN: Final = 3
_SPAN: Final = re.compile(r"(?:last\s+)?(\d.*)")
_PERIOD_STARTS: Final = {
    "today": lambda day: day,
    "yesterday": lambda day: day - timedelta(days=1),
    "this week": lambda day: day - timedelta(days=day.weekday()),
    "last week": lambda day: day - timedelta(days=day.weekday() + 7),
    "this month": lambda day: day.replace(day=1),
    "last month": lambda day: (day.replace(day=1) - timedelta(days=1)).replace(day=1),
    "this year": lambda day: day.replace(month=1, day=1),
}


class FinishedTask(WorknodeRef):
    """A task completed within the period of the report."""

    by: str
    is_agent: bool
    at: str
    took_s: int | None
    is_check: bool


class FailedTask(TaskRef):
    """A task that is currently failed, even if from before the report's period, and why."""

    reason: str | None


class DuplicatedTask(TaskRef):
    """A task that two agents worked on at the same time; `why` is how that was detected."""

    why: Duplication
    #: The key of its batch.
    batch: str | None


class Report[Finished](TypedDict):
    """
    A progress report on a subtree: task counts, time spent, LLM usage and contributors.

    These counts include the checks of gates.
    """

    of: WorknodeRef
    since: str | None
    until: str
    tasks: int
    percent: int | None
    by_status: dict[str, int]
    by_stage: NotRequired[dict[str, int]]
    duplicates: int
    duplicated: list[DuplicatedTask]
    #: How many of the `duplicates` have discarded steps.
    with_discarded_steps: NotRequired[int]
    finished: int
    by: list[Contribution]
    estimate_s: int
    took_s: int
    sums: dict[str, float]
    usage: Usage
    last: list[Finished]
    failed: list[FailedTask]
    models: list[ModelTotals]


class _Task(NamedTuple):
    """The columns of the index by which a report names and orders a task."""

    id: WorknodeId
    parent: WorknodeId | None
    place: bytes
    batch: str | None
    is_part: bool


#: Gives the sort key of an item in the tree, from its parent and its `place`.
type _Position = Callable[[WorknodeId | None, bytes], list[bytes]]
_COLUMNS: Final = "state, facts, id, parent, place, batch, is_internal"
_ROOT: Final = f"SELECT {_COLUMNS} FROM item WHERE id = ?"  # noqa: S608 - constants only


@define
class _Totals:
    """An accumulator of a progress report's counts and sums, fed with rows and tallies."""

    context: Context
    index: Index
    since_ms: int
    until_ms: int
    work: WorkTotals
    position: _Position
    statuses: Counter[str] = field(factory=Counter)
    stages: Counter[str | None] = field(factory=Counter)
    sums: defaultdict[str, float] = field(factory=lambda: defaultdict(float))
    usage: UsageSum = field(factory=UsageSum)
    duplicated: dict[_Task, Duplication] = field(factory=dict)
    with_discarded_steps: int = 0
    finished: int = 0
    failed: list[_Task] = field(factory=list)
    latest: Latest[tuple[int, _Task, Completion]] = field(factory=lambda: Latest(NAMED_MAX))
    #: The tallies within the period, whose tasks are not in `latest` yet.
    tallies: list[Tally] = field(factory=list)
    by: dict[tuple[str, bool], Contribution] = field(factory=dict)
    #: Where each contributor's first task is in the tree, which orders equal contributions.
    first_positions: dict[tuple[str, bool], list[bytes]] = field(factory=dict)
    estimate_s: int = 0
    took_s: int = 0
    _names: dict[tuple[int, bool], str] = field(factory=dict)
    _queued_stages: dict[WorknodeId, Stage | None] = field(factory=dict)

    @property
    def listed(self) -> int:
        """How many of the latest tasks the report names."""
        return SHORT_MAX if self.context.is_short else NAMED_MAX

    def _is_in_period(self, at_ms: int) -> bool:
        return self.since_ms <= at_ms <= self.until_ms

    def add(self, state: int, data: bytes, *columns: Any) -> None:
        facts = self.index.facts(data)
        if facts.amount is not None:
            self.sums["amount"] += facts.amount
        if state == State.OTHER:
            return
        task = _Task(*columns)
        for run in facts.runs:
            if self._is_in_period(run.at_ms):
                self._add_runs(run, UsageSum.of(run.used))
        if facts.duplication and self._is_in_period(facts.duplication[1]):
            self.duplicated[task] = Duplication(facts.duplication[0])
            self.with_discarded_steps += facts.duplication[2]
        # A restarted task counts once, by its address.
        if not task.is_part:
            self._count(state, facts, task)

    def _stage(self, task: WorknodeId) -> Stage | None:
        node = self.context.node
        if (swarm := node.tasks.waits.queued_plainly_in(task)) is None:
            return node.tasks.stage(task, node.now().wall_ms)
        if swarm not in self._queued_stages:
            self._queued_stages[swarm] = node.tasks.stage(task, node.now().wall_ms)
        return self._queued_stages[swarm]

    def _count(self, state: int, facts: Facts, task: _Task) -> None:
        self.statuses[facts.status] += 1
        stage = FINISHED_STAGES.get(state) or self._stage(task.id)
        self.stages[stage] += 1
        self.work.stages[stage] += not facts.is_check
        if stage == Stage.FAILED:
            self.failed.append(task)
        done = facts.completion
        is_in_batch = task.batch is not None
        if state == State.DONE and done and self._is_in_period(done.at_ms):
            self.latest.add((done.at_ms, task, done), is_in_batch=is_in_batch)
            self._add_finished(done, 1, done.took_s or 0, self.position(task.parent, task.place))
            if done.took_s is not None and facts.estimate:
                self.estimate_s += facts.estimate
                self.took_s += done.took_s
            if not facts.is_check:
                self.work.add_finished(done, 1, done.took_s or 0, is_in_batch=is_in_batch)

    def add_tally(self, tally: Tally) -> bool:
        """Add a tally, unless the period begins or ends within it."""
        is_within = self._is_in_period(tally.first_ms) and self._is_in_period(tally.last_ms)
        is_outside = tally.last_ms < self.since_ms or tally.first_ms > self.until_ms
        if not (is_within or is_outside):
            return False
        self.statuses += tally.statuses
        for stages in (self.stages, self.work.stages):
            stages[Stage.DONE] += tally.done
            stages[Stage.CANCELLED] += tally.cancelled
        if is_within:
            self.tallies.append(tally)
            is_in_batch = tally.batch is not None
            for run, usage in tally.runs.items():
                self._add_runs(run, usage)
            for by, count in tally.completions.items():
                first = self.position(tally.parent, tally.first_places[by])
                self._add_finished(by, count, tally.took_s[by], first)
                self.work.add_finished(by, count, tally.took_s[by], is_in_batch=is_in_batch)
        return True

    async def add_subtree(self, root: WorknodeId) -> None:
        for row in self.index.rows(_ROOT, root):
            self.add(*row)
        await scan_tallied(
            self.index,
            root,
            _COLUMNS,
            TASKS | Where(MAY_HAVE_AMOUNT),
            take=self.add,
            take_tally=self.add_tally,
            outside_batches=True,
        )
        await self._add_latest_of_tallies()

    async def _add_latest_of_tallies(self) -> None:
        slices = query_slices(self.context.node)
        for tally in latest_tallies(self.tallies, self.listed):
            is_in_batch = tally.batch is not None
            for state, data, *columns in tally.rows(self.index, _COLUMNS):
                done = self.index.facts(data).completion
                if state == State.DONE and done and self._is_in_period(done.at_ms):
                    self.latest.add((done.at_ms, _Task(*columns), done), is_in_batch=is_in_batch)
            await slices.next()
        await self.context.node.settled()

    def _add_runs(self, run: RunFacts, usage: UsageSum) -> None:
        if run.is_counted:
            self.usage.merge(usage)
            self.work.add_runs(run, usage)

    def _add_finished(self, by: Completion, count: int, took_s: int, first: list[bytes]) -> None:
        self.finished += count
        who = self.name(by)
        empty = Contribution(who=who, is_agent=by.is_agent, finished=0, took_s=0)
        contribution = self.by.setdefault((who, by.is_agent), empty)
        contribution["finished"] += count
        contribution["took_s"] += took_s
        earlier = self.first_positions.get((who, by.is_agent), first)
        self.first_positions[who, by.is_agent] = min(first, earlier)

    def contributions(self) -> list[Contribution]:
        order = sorted(self.by, key=lambda it: (-self.by[it]["finished"], self.first_positions[it]))
        return [self.by[key] for key in order]

    def name(self, done: Completion) -> str:
        """Return the name of the agent, person or node that completed a task."""
        key = done.actor, done.is_claimed
        if key not in self._names:
            author, session = self.index.actor(done.actor)
            if done.is_claimed:
                self._names[key] = actor_name(self.context, author, session)
            else:
                self._names[key] = self.context.labels()(author) or author.hex()[:8]
        return self._names[key]


async def report[Finished](
    context: Context,
    args: ReportArgs,
    describe: Callable[[FinishedTask], Finished],
    work: WorkTotals,
) -> Report[Finished]:
    """
    Count a subtree, also into *work*, and *describe* its latest tasks.

    Cost: O(tasks in it), except the finished ones that tallies cover.
    """
    node = context.node
    now_ms = context.node.now().wall_ms
    root = context.subtree(args["node"])
    since = parse_period_start(args["since"], now_ms, LocalZone()) if args["since"] else 0
    until = parse_instant(args["until"], now_ms, LocalZone()) if args["until"] else now_ms
    index = await current_index(node)
    slices = query_slices(node)
    await refresh_backlog(node, slices)
    totals = _Totals(context, index, since, until, work, _tree_order(node.replica.store))
    await totals.add_subtree(root)
    last = await _last(context, totals, describe)
    failed: list[FailedTask] = []
    for task in _first(totals.position, totals.failed):
        reason = standing_failure(node.replica, task.id)
        failed.append({**task_reference(node.replica, task.id), "reason": reason})
        await slices.next()
    await node.settled()
    duplicated: list[DuplicatedTask] = [
        {
            **task_reference(node.replica, task.id),
            "why": totals.duplicated[task],
            "batch": task.batch,
        }
        for task in _first(totals.position, totals.duplicated)
    ]
    not_cancelled = totals.statuses.total() - totals.statuses["cancelled"]
    return {
        "of": reference(node.replica, root),
        "since": iso(since) if since else None,
        "until": iso(until),
        "tasks": totals.statuses.total(),
        "percent": round(100 * totals.stages[Stage.DONE] / not_cancelled)
        if not_cancelled
        else None,
        "by_status": dict(totals.statuses.most_common()),
        "by_stage": {stage: totals.stages[stage] for stage in Stage if totals.stages[stage]},
        "duplicates": len(totals.duplicated),
        "duplicated": duplicated,
        "with_discarded_steps": totals.with_discarded_steps,
        "finished": totals.finished,
        "by": totals.contributions(),
        "estimate_s": totals.estimate_s,
        "took_s": totals.took_s,
        "sums": dict(totals.sums),
        "usage": totals.usage.total(),
        "last": last,
        "failed": failed,
        "models": work.models(),
    }


async def _last[Finished](
    context: Context, totals: _Totals, describe: Callable[[FinishedTask], Finished]
) -> list[Finished]:
    node = context.node
    slices = query_slices(context.node)
    entries = totals.latest.entries()
    entries.sort(key=lambda it: (-it[0], totals.position(it[1].parent, it[1].place)))
    last: list[Finished] = []
    for at_ms, task, done in entries[: SHORT_MAX if context.is_short else None]:
        finished = FinishedTask(
            **reference(node.replica, task.id),
            by=totals.name(done),
            is_agent=done.is_agent,
            at=iso(at_ms),
            took_s=done.took_s,
            is_check=checked_task(node.replica.store, task.id) is not None,
        )
        last.append(describe(finished))
        await slices.next()
    return last


def _tree_order(store: Store) -> _Position:
    """Return a sort key for the depth-first order of the tree."""

    @cache
    def path(item: WorknodeId | None) -> list[bytes]:
        items = () if item is None else (item, *ancestors_of(store, item))
        return [sibling_key(store, step) for step in reversed(items)]

    return lambda parent, place: [*path(parent), place]


def _first(position: _Position, tasks: Iterable[_Task]) -> list[_Task]:
    """Return the tasks that a report names, in the order of the tree."""
    ordered = sorted(tasks, key=lambda task: position(task.parent, task.place))
    return first_with_displaced(ordered, NAMED_MAX, lambda task: task.batch is not None)


def _weekday(word: str) -> int | None:
    """Return the weekday that *word* names or abbreviates, if any."""
    is_named = len(word) >= _WEEKDAY_CHARACTERS_MIN
    return next((i for i, day in enumerate(WEEKDAYS) if is_named and day.startswith(word)), None)


def parse_period_start(text: str, now_ms: int, zone: tzinfo = UTC) -> int:
    """
    Parse the start of a period: `this week`, `7d`, or a day, which starts at its midnight.

    Raises:
        UsageError: The text is not a period, or it starts in the future.
    """
    words = " ".join(text.lower().split())
    now = datetime.fromtimestamp(now_ms / 1_000, zone)
    today = now.replace(hour=0, minute=0, second=0, microsecond=0)
    if words in _PERIOD_STARTS:
        return int(_PERIOD_STARTS[words](today).timestamp()) * 1_000
    if (number := _weekday(words.removeprefix("last "))) is not None:
        back = (today.weekday() - number - 1) % 7 + 1
        return int((today - timedelta(days=back)).timestamp()) * 1_000
    span = _SPAN.fullmatch(words)
    if span is not None and not re.match(r"\d{1,4}[-/.]", words):
        return now_ms - 1_000 * parse_duration(span[1])
    try:
        start_ms = parse_instant(text, now_ms, zone)
    except UsageError as error:
        names = ", ".join(_PERIOD_STARTS)
        raise UsageError(error.message, hint=f"use a day, 7d, or {names}") from None
    day = datetime.fromtimestamp(start_ms / 1_000, zone)
    if (day.hour, day.minute, day.second) == (23, 59, 59):
        start_ms = int(day.replace(hour=0, minute=0, second=0, microsecond=0).timestamp()) * 1_000
    if start_ms > now_ms:
        raise UsageError(
            f"{text!r:.60} is in the future", hint="use a past day, or a duration such as 7d"
        )
    return start_ms
