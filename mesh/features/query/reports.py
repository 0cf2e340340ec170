"""The `report` operation: counts, durations, totals and contributors for a subtree."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Final, TypedDict

from crdt.cells import REGISTER, RegisterCell
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.core.errors import UsageError
from mesh.features.agents.claim_views import claim_for_result, holder_name
from mesh.features.agents.usage import Run, Usage, counted_runs, total_usage
from mesh.features.query.durations import took_s
from mesh.features.query.listing import WorknodeRef, each_view, reference
from mesh.operations.args import ReportArgs
from mesh.operations.context import Context
from mesh.operations.local_time import LocalZone
from mesh.worknode.dates import WEEKDAYS, parse_instant
from mesh.worknode.duplicates import Duplication, duplication
from mesh.worknode.record import CLAIMABLE
from mesh.worknode.resolve import resolve
from mesh.worknode.stage import Stage
from mesh.worknode.store import STATUS
from mesh.worknode.text import iso, parse_duration
from mesh.worknode.view import LazyView, walk

#: A report counts all finished tasks but lists only the latest, to stay readable.
NAMED_MAX: Final = 1_000
_WEEKDAY_CHARACTERS_MIN: Final = 3
_SPAN: Final = re.compile(r"(?:last\s+)?(\d.*)")
_BEGINS: Final = {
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


class DuplicatedTask(WorknodeRef):
    """A task on which two attempts overlapped, and the evidence."""

    why: Duplication


class Contribution(TypedDict):
    """The totals of one person or agent."""

    who: str
    is_agent: bool
    finished: int
    took_s: int


class Report(TypedDict):
    """The result of `mesh report`."""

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
    last: list[FinishedTask]


@define
class _Totals:
    """The totals accumulated while walking the tree."""

    since_ms: int
    until_ms: int
    statuses: Counter[str] = field(factory=Counter)
    stages: Counter[str] = field(factory=Counter)
    duplicated: list[DuplicatedTask] = field(factory=list)
    sums: defaultdict[str, float] = field(factory=lambda: defaultdict(float))
    finished: list[FinishedTask] = field(factory=list)
    runs: list[Run] = field(factory=list)
    count: int = 0
    estimate_s: int = 0
    took_s: int = 0


async def report(context: Context, args: ReportArgs) -> Report:
    """Build the report in one pass. Cost: O(Worknodes in the subtree)."""
    replica, now_ms = context.node.replica, context.node.now().wall_ms
    root = resolve(replica, args["node"]) if args["node"] else replica.store.root
    since = begin_of(args["since"], now_ms, LocalZone()) if args["since"] else 0
    until = parse_instant(args["until"], now_ms, LocalZone()) if args["until"] else now_ms
    found = _Totals(since, until)
    every = [(0, root), *walk(replica.store, root)]
    async for _, view in each_view(context, every, make=LazyView):
        if view["kind"] in CLAIMABLE:
            _add_task(context, found, view)
        for name, value in view["fields"].items():
            if name in _ADDED:
                found.sums[name] += float(value)
    by: defaultdict[tuple[str, bool], list[FinishedTask]] = defaultdict(list)
    for one in found.finished:
        by[one["by"], one["is_agent"]].append(one)
    done, total = found.stages[Stage.DONE], found.count - found.statuses["cancelled"]
    return {
        "of": reference(context.node.replica, root),
        "since": iso(since) if since else None,
        "until": iso(until),
        "tasks": found.count,
        "percent": round(100 * done / total) if total else None,
        "by_status": dict(found.statuses.most_common()),
        "by_stage": {stage: found.stages[stage] for stage in Stage if found.stages[stage]},
        "duplicates": len(found.duplicated),
        "duplicated": found.duplicated[:NAMED_MAX],
        "finished": len(found.finished),
        "by": [
            {
                "who": who,
                "is_agent": is_agent,
                "finished": len(tasks),
                "took_s": sum(task["took_s"] or 0 for task in tasks),
            }
            for (who, is_agent), tasks in sorted(by.items(), key=lambda item: -len(item[1]))
        ],
        "estimate_s": found.estimate_s,
        "took_s": found.took_s,
        "sums": dict(sorted(found.sums.items())),
        "usage": total_usage(found.runs),
        "last": sorted(found.finished, key=lambda one: one["at"], reverse=True)[:NAMED_MAX],
    }


#: Fields whose values are summed, such as amounts of money.
_ADDED: Final = frozenset({"amount"})


def _add_task(context: Context, found: _Totals, view: LazyView) -> None:
    replica = context.node.replica
    task_id = view.node
    found.count += 1
    runs = counted_runs(replica, task_id)
    found.runs += [run for run in runs if found.since_ms <= run.at_ms <= found.until_ms]
    found.statuses[view["status"]] += 1
    found.stages[view["stage"]] += 1
    course = replica.store.course(task_id)
    if why := duplication(replica.store.worknodes[task_id], course):
        last_ms = max(_at(claim.hlc) for claim in course.claims.values())
        if found.since_ms <= last_ms <= found.until_ms:
            found.duplicated.append({**reference(replica, task_id), "why": why})
    if view["stage"] is not Stage.DONE:
        return
    if course.result is not None:
        claim = claim_for_result(replica, task_id, course.result)
        # Only people's claims have no lease, so a lease identifies an agent.
        who, is_agent, at_ms = holder_name(context, claim), claim.value != 0, _at(course.result.hlc)
    else:
        cell = replica.store.cell(task_id, (*STATUS, REGISTER))
        assert isinstance(cell, RegisterCell), "its status was set by hand"
        author = replica.author_of(cell.dot)
        who, is_agent, at_ms = context.labels()(author) or author.hex()[:8], False, _at(cell.hlc)
    if not found.since_ms <= at_ms <= found.until_ms:
        return
    took, estimate = took_s(replica, task_id), view["fields"].get("estimate")
    if took is not None and estimate:
        found.estimate_s, found.took_s = found.estimate_s + estimate, found.took_s + took
    task = reference(replica, task_id)
    found.finished.append(
        {**task, "by": who, "is_agent": is_agent, "at": iso(at_ms), "took_s": took}
    )


def _at(hlc: int) -> int:
    return milliseconds(hlc)


def _weekday(word: str) -> int | None:
    """Return the weekday that *word* names or abbreviates, if any."""
    is_named = len(word) >= _WEEKDAY_CHARACTERS_MIN
    return next((i for i, day in enumerate(WEEKDAYS) if is_named and day.startswith(word)), None)


def begin_of(text: str, now_ms: int, zone: tzinfo = UTC) -> int:
    """
    Parse the start of a period: `this week`, `7d`, or a day, which starts at its midnight.

    Raises:
        UsageError: The text is not a period, or it starts in the future.
    """
    words = " ".join(text.lower().split())
    now = datetime.fromtimestamp(now_ms / 1_000, zone)
    today = now.replace(hour=0, minute=0, second=0, microsecond=0)
    if words in _BEGINS:
        return int(_BEGINS[words](today).timestamp()) * 1_000
    if (number := _weekday(words.removeprefix("last "))) is not None:
        back = (today.weekday() - number - 1) % 7 + 1
        return int((today - timedelta(days=back)).timestamp()) * 1_000
    span = _SPAN.fullmatch(words)
    if span is not None and not re.match(r"\d{1,4}[-/.]", words):
        return now_ms - 1_000 * parse_duration(span[1])
    try:
        found = parse_instant(text, now_ms, zone)
    except UsageError as error:
        named = ", ".join(_BEGINS)
        raise UsageError(error.message, hint=f"use a day, 7d, or {named}") from None
    day = datetime.fromtimestamp(found / 1_000, zone)
    if (day.hour, day.minute, day.second) == (23, 59, 59):
        found = int(day.replace(hour=0, minute=0, second=0, microsecond=0).timestamp()) * 1_000
    if found > now_ms:
        raise UsageError(
            f"{text!r:.60} is in the future", hint="use a past day, or a duration such as 7d"
        )
    return found
