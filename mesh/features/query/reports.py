"""The `report` operation: counts, durations, totals and contributors for a subtree."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Callable
from datetime import UTC, datetime, timedelta, tzinfo
from heapq import heappush, heappushpop
from typing import Final, Generic, TypedDict, TypeVar

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.core.errors import UsageError
from mesh.features.agents.claim_views import actor_name, standing_failure
from mesh.features.agents.usage import Usage, UsageSum
from mesh.features.index.items import FINISHED_STAGES, Completion, State
from mesh.features.index.service import Index, current_index
from mesh.features.index.subtrees import visit
from mesh.features.query.work_totals import Contribution, ModelTotals, WorkTotals
from mesh.operations.args import ReportArgs
from mesh.operations.context import Context
from mesh.operations.local_time import LocalZone
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.worknode.dates import WEEKDAYS, parse_instant
from mesh.worknode.duplicates import Duplication
from mesh.worknode.gates import checked_task
from mesh.worknode.names import WorknodeRef, reference
from mesh.worknode.stage import Stage
from mesh.worknode.text import iso, parse_duration

#: A report counts all finished tasks but lists only the latest, to stay readable.
NAMED_MAX: Final = 1_000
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


_Finished = TypeVar("_Finished")


class FailedTask(WorknodeRef):
    """A task that is currently failed, even if from before the report's period, and why."""

    reason: str | None


class DuplicatedTask(WorknodeRef):
    """A task that two agents worked on at the same time; `why` is how that was detected."""

    why: Duplication


class Report(TypedDict, Generic[_Finished]):
    """
    A progress report on a subtree: task counts, time spent, LLM usage and contributors.

    These counts include the checks of gates, as they did in released versions.
    """

    of: WorknodeRef
    since: str | None
    until: str
    tasks: int
    percent: int | None
    by_status: dict[str, int]
    by_stage: dict[str, int]
    duplicates: int
    duplicated: list[DuplicatedTask]
    finished: int
    by: list[Contribution]
    estimate_s: int
    took_s: int
    sums: dict[str, float]
    usage: Usage
    last: list[_Finished]
    failed: list[FailedTask]
    models: list[ModelTotals]


@define
class _Totals:
    """An accumulator of a progress report's counts and sums, fed one indexed item at a time."""

    context: Context
    index: Index
    since_ms: int
    until_ms: int
    work: WorkTotals
    statuses: Counter[str] = field(factory=Counter)
    stages: Counter[str | None] = field(factory=Counter)
    sums: defaultdict[str, float] = field(factory=lambda: defaultdict(float))
    usage: UsageSum = field(factory=UsageSum)
    duplicates: int = 0
    duplicated: list[DuplicatedTask] = field(factory=list)
    finished: int = 0
    failed: list[FailedTask] = field(factory=list)
    #: A heap of the latest completions: the time, the negated count, the task and its completion.
    latest: list[tuple[int, int, WorknodeId, Completion]] = field(factory=list)
    by: dict[tuple[str, bool], Contribution] = field(factory=dict)
    estimate_s: int = 0
    took_s: int = 0
    _names: dict[tuple[int, bool], str] = field(factory=dict)

    def add(self, item: WorknodeId, state: int, data: bytes) -> None:
        facts = self.index.facts(data)
        if facts.amount is not None:
            self.sums["amount"] += facts.amount
        if state == State.OTHER:
            return
        node = self.context.node
        self.statuses[facts.status] += 1
        stage = FINISHED_STAGES.get(state) or node.tasks.stage(item, node.now().wall_ms)
        self.stages[stage] += 1
        self.work.stages[stage] += not facts.is_check
        if stage == Stage.FAILED and len(self.failed) < NAMED_MAX:
            reason = standing_failure(node.replica, item)
            self.failed.append({**reference(node.replica, item), "reason": reason})
        for run in facts.runs:
            if run.is_counted and self.since_ms <= run.at_ms <= self.until_ms:
                self.usage.add(run.used)
                self.work.add_run(run)
        if facts.duplication and self.since_ms <= facts.duplication[1] <= self.until_ms:
            self.duplicates += 1
            if self.duplicates <= NAMED_MAX:
                why = Duplication(facts.duplication[0])
                self.duplicated.append({**reference(node.replica, item), "why": why})
        done = facts.completion
        if state == State.DONE and done and self.since_ms <= done.at_ms <= self.until_ms:
            self._add_finished(item, done, facts.estimate)
            if not facts.is_check:
                self.work.add_finished(done)

    def _add_finished(self, task: WorknodeId, done: Completion, estimate: int | None) -> None:
        self.finished += 1
        push = heappush if len(self.latest) < NAMED_MAX else heappushpop
        push(self.latest, (done.at_ms, -self.finished, task, done))
        if done.took_s is not None and estimate:
            self.estimate_s += estimate
            self.took_s += done.took_s
        who = self.name(done)
        empty = Contribution(who=who, is_agent=done.is_agent, finished=0, took_s=0)
        contribution = self.by.setdefault((who, done.is_agent), empty)
        contribution["finished"] += 1
        contribution["took_s"] += done.took_s or 0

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


async def report(
    context: Context,
    args: ReportArgs,
    describe: Callable[[FinishedTask], _Finished],
    work: WorkTotals,
) -> Report[_Finished]:
    """Count a subtree, also into *work*, and *describe* its latest tasks. Cost: O(items in it)."""
    node, now_ms = context.node, context.node.now().wall_ms
    root = context.subtree(args["node"])
    since = parse_period_start(args["since"], now_ms, LocalZone()) if args["since"] else 0
    until = parse_instant(args["until"], now_ms, LocalZone()) if args["until"] else now_ms
    index, slices = await current_index(node), TimeSlices(node)
    await refresh_backlog(node, slices)
    totals = _Totals(context, index, since, until, work)
    for row in index.rows("SELECT id, state, facts FROM item WHERE id = ?", root):
        totals.add(*row)
    await visit(index, root, "id, state, facts", lambda _, row: totals.add(*row))
    last: list[_Finished] = []
    for at_ms, _, task, done in sorted(totals.latest, reverse=True):
        name, item = totals.name(done), reference(node.replica, task)
        finished = FinishedTask(
            **item,
            by=name,
            is_agent=done.is_agent,
            at=iso(at_ms),
            took_s=done.took_s,
            is_check=checked_task(node.replica.store, task) is not None,
        )
        last.append(describe(finished))
        await slices.next()
    await node.settled()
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
        "duplicates": totals.duplicates,
        "duplicated": totals.duplicated,
        "finished": totals.finished,
        "by": sorted(totals.by.values(), key=lambda contribution: -contribution["finished"]),
        "estimate_s": totals.estimate_s,
        "took_s": totals.took_s,
        "sums": dict(totals.sums),
        "usage": totals.usage.total(),
        "last": last,
        "failed": totals.failed,
        "models": work.models(),
    }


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
