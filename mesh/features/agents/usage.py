"""
Usage: the tokens, money and time that attempts have consumed.

Each report is appended to a hidden log on the task. A report holds the attempt's totals so far, and
readers take the maximum of each count, so a report can be repeated but never lowers the usage. Only
the node that made a claim can report on it.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from typing import Final, TypedDict

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN, NS_WORK, OP_CLAIM, OP_RESULT
from crdt.cells import SET
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.core.writes import Append
from mesh.replica.replica import Replica
from mesh.worknode.delivery import DELIVERED_ATTEMPTS
from mesh.worknode.gates import checked_task
from mesh.worknode.reading import log, read_fields
from mesh.worknode.task_state import FREE, LOST, Step, TaskState, is_ok, is_word, place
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


@define
class Run:
    """
    One claim under which a task was worked on, and its usage.

    Attributes:
        end: Its own result, else the step by which it lost the task; None if there is neither.
        is_delivered: Whether it ended in a delivery for review or landing.
        result: Its own successful result, or the reviewer's or lander's result on its delivery.
    """

    claim: Step
    reported: Reported
    end: Step | None = None
    is_delivered: bool = False
    result: Step | None = None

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
    """Return the runs of a task in order. Claims of reviewers and landers are not runs."""
    record = replica.store.worknodes.get(task_id)
    if record is None or not record.steps:
        return []
    delivered = read_fields(replica, task_id).members(NS_PLAIN, DELIVERED_ATTEMPTS, SET)
    replay = _Replay(
        replica, TaskState(replica.store.order), reports_of(replica, task_id), delivered
    )
    for step in sorted(record.steps, key=lambda step: place(step, replica.store.order)):
        replay.apply(step)
    return list(replay.runs.values())


def counted_runs(replica: Replica, task_id: WorknodeId) -> list[Run]:
    """Return the runs for sums and budgets. Checks and lost races count only with usage."""
    runs = runs_of(replica, task_id)
    if not runs:
        return runs
    fates, is_check = replica.store.course(task_id).fates, checked_task(replica.store, task_id)
    return [
        run
        for run in runs
        if run.reported.at_ms or not (is_check or (fates[run.claim.at] == LOST and not run.result))
    ]


@define
class _Replay:
    """Replays a task's claims and results to find when each attempt ended, which is not stored."""

    replica: Replica
    state: TaskState
    reports: Mapping[tuple[NodeKey, int], Reported]
    delivered: Container[object]
    runs: dict[tuple[NodeKey, int], Run] = field(factory=dict)
    #: While a delivery awaits its verdict, further claims are those of reviewers and landers.
    under_review: Run | None = None

    def apply(self, step: Step) -> None:
        holder, key = self.state.holder, self._key(step)
        self.state.take(step)
        if step.code == OP_CLAIM and key in self.state.claims:
            if self.under_review is None or step.attempt in self.delivered or key in self.reports:
                self.runs[key] = Run(step, self.reports.get(key) or Reported())
        elif step.code == OP_RESULT:
            self._result(step, self.runs.get(key))
        elif is_word(step) and (step.value or "") in FREE:
            self.under_review = None
        if holder and holder is not self.state.holder and (run := self.runs.get(self._key(holder))):
            run.end = step
            if holder.attempt in self.delivered:
                run.is_delivered, self.under_review = True, run

    def _result(self, step: Step, own: Run | None) -> None:
        if own is not None and is_ok(step):
            own.end = own.result = step
        elif own is None and self.under_review is not None:
            self.under_review.result = step
        self.under_review = None

    def _key(self, step: Step) -> tuple[NodeKey, int]:
        return self.replica.author_of(step.at), step.attempt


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
