"""
Usage: the tokens, money and time that attempts have consumed.

Each report is appended to a hidden log on the task. A report holds the attempt's totals so far, and
readers take the maximum of each count, so a report can be repeated but never lowers the usage. Only
the node that made a claim can report on it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, TypedDict

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_WORK, OP_RESULT
from crdt.cells import Dot
from crdt.classes import define, frozen
from crdt.hlc import milliseconds
from mesh.core.writes import Append
from mesh.replica.replica import Replica
from mesh.worknode.reading import log
from mesh.worknode.task_state import Course, Step, is_ok, place
from mesh.worknode.text import from_json, to_json

#: Money is stored and added in millionths of a US dollar, so that sums are exact.
MICROS_PER_USD: Final = 1_000_000
_LOG: Final = "_usage"
_COUNTS: Final = ("input_tokens", "cached_tokens", "output_tokens", "cost_micros", "run_ms")
_LABELS: Final = ("agent", "agent_session", "model")


class Usage(TypedDict):
    """
    The total of one or more attempts. What no attempt has reported is None.

    `input_tokens` excludes `cached_tokens`, and `tokens` is the sum of all three counts.
    `unpriced_runs` reported tokens but no cost, so `cost_usd` does not include them.
    """

    runs: int
    seconds: float
    tokens: int | None
    input_tokens: int | None
    cached_tokens: int | None
    output_tokens: int | None
    cost_usd: float | None
    unpriced_runs: int


@define
class Reported:
    """The merged reports on one attempt; `at_ms` is the time of the latest."""

    at_ms: int = 0
    input_tokens: int | None = None
    cached_tokens: int | None = None
    output_tokens: int | None = None
    cost_micros: int | None = None
    run_ms: int | None = None
    agent: str | None = None
    agent_session: str | None = None
    model: str | None = None

    @property
    def tokens(self) -> int | None:
        return _sum((self.input_tokens, self.cached_tokens, self.output_tokens))

    def merge(self, report: Mapping[str, object]) -> bool:
        """Take in one report, ignoring malformed values; return whether it added anything."""
        changes: dict[str, object] = {}
        for name in _COUNTS:
            count, known = report.get(name), getattr(self, name)
            if type(count) is int and count > (-1 if known is None else known):
                changes[name] = count
        for name in _LABELS:
            if isinstance(label := report.get(name), str) and label != getattr(self, name):
                changes[name] = label
        for name, value in changes.items():
            setattr(self, name, value)
        return bool(changes)


@frozen
class Run:
    """One claim on a task and its usage; `is_finished` means that `end` is its own result."""

    claim: Step
    end: Step | None
    is_finished: bool
    reported: Reported

    @property
    def at_ms(self) -> int:
        """The time by which the run belongs to a period."""
        return max(milliseconds(self.claim.hlc), self.reported.at_ms)

    @property
    def duration_ms(self) -> int:
        """The reported running time, else the time for which the claim was held."""
        if self.reported.run_ms is not None or self.end is None:
            return self.reported.run_ms or 0
        return max(0, milliseconds(self.end.hlc) - milliseconds(self.claim.hlc))


def runs_of(replica: Replica, task_id: WorknodeId) -> list[Run]:
    """Return the runs of a task in the order of their claims."""
    record = replica.store.worknodes.get(task_id)
    if record is None or not record.steps:
        return []
    course = record.course(replica.store.order)
    reports = reports_of(replica, task_id)
    replay = Course(course.order)
    results: dict[Dot, Step] = {}
    losses: dict[Dot, Step] = {}
    # The replayed state says what became of each claim, but not by which step.
    for step in sorted(record.steps, key=lambda step: place(step, course.order)):
        holder = replay.holder
        replay.take(step)
        if holder is not None and replay.holder is not holder:
            losses[holder.at] = step
        if step.code == OP_RESULT and is_ok(step):
            claim = replay.claims.get((replica.author_of(step.at), step.attempt))
            if claim is not None:
                results[claim.at] = step
    return [
        Run(
            claim,
            results.get(claim.at) or losses.get(claim.at),
            claim.at in results,
            reports.get(key) or Reported(),
        )
        for key, claim in replay.claims.items()
    ]


def reports_of(replica: Replica, task_id: WorknodeId) -> dict[tuple[NodeKey, int], Reported]:
    """Return the merged reports on a task by (author, attempt)."""
    merged: dict[tuple[NodeKey, int], Reported] = {}
    for hlc, author, value in log(replica, task_id, NS_WORK, _LOG):
        report = to_json(value)
        if isinstance(report, dict) and type(attempt := report.get("attempt")) is int:
            reported = merged.setdefault((author, attempt), Reported())
            if reported.merge(report):
                reported.at_ms = milliseconds(hlc)
    return merged


def report_write(task_id: WorknodeId, attempt: int, report: Mapping[str, object]) -> Append:
    """Return the write that records *report*, whose keys are attributes of `Reported`."""
    values = {name: value for name, value in report.items() if value is not None}
    return Append(task_id, NS_WORK, _LOG, from_json({**values, "attempt": attempt}))


def total_usage(runs: Iterable[Run]) -> Usage:
    """Add up the usage of *runs*."""
    runs = list(runs)
    reports = [run.reported for run in runs]
    micros = _sum(report.cost_micros for report in reports)
    return {
        "runs": len(runs),
        "seconds": sum(run.duration_ms for run in runs) / 1_000,
        "tokens": _sum(report.tokens for report in reports),
        "input_tokens": _sum(report.input_tokens for report in reports),
        "cached_tokens": _sum(report.cached_tokens for report in reports),
        "output_tokens": _sum(report.output_tokens for report in reports),
        "cost_usd": None if micros is None else micros / MICROS_PER_USD,
        "unpriced_runs": sum(map(is_unpriced, reports)),
    }


def is_unpriced(report: Reported) -> bool:
    """Whether an attempt has used tokens at an unknown cost."""
    return bool(report.tokens) and report.cost_micros is None


def _sum(counts: Iterable[int | None]) -> int | None:
    known = [count for count in counts if count is not None]
    return sum(known) if known else None
