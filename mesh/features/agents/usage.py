"""
Usage: the tokens, money and time that attempts have consumed.

Each report is appended to a hidden log on the task. A report holds the attempt's totals so far, and
readers take the maximum of each count, so a report can be repeated but never lowers the usage. Only
the node that made a claim can report on it. A caller that may change the task's budgets can
correct the counts either way. Any other caller's correction only raises them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import chain
from typing import Final, NamedTuple, NotRequired, TypedDict

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_APPROVAL, NS_PLAN, NS_WORK, OP_CLAIM, OP_RESULT
from crdt.classes import define
from crdt.hlc import milliseconds
from mesh.core.writes import Append
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.lifecycle.review_claims import USAGE, delivering_claims, review_claims
from mesh.worknode.lookup.reading import log
from mesh.worknode.resumption.parts import is_closing, last_part
from mesh.worknode.state.routine import routine_kind
from mesh.worknode.state.task_state import LOST, Step, TaskState, is_ok, sort_key
from mesh.worknode.syntax.text import from_json, to_json

#: Money is stored and added in millionths of a US dollar, so that sums are exact.
MICROS_PER_USD: Final = 1_000_000
_COUNTS: Final = ("input_tokens", "cached_tokens", "output_tokens", "cost_micros", "run_ms")
_LABELS: Final = ("agent", "agent_session", "model", "stopped")
#: The log of corrections, in the PLAN namespace.
_CORRECTIONS: Final = "_usage_corrections"
#: Marks a correction that sets lower bounds, so that it cannot hide a later report.
_ONLY_RAISES: Final = "only_raises"
_FLAGS: Final = ("no_verdict", "is_partial", "is_overage", "is_unserved", "is_doubtful")


class Usage(TypedDict):
    """
    The total time, LLM tokens and cost of one or more attempts at tasks; None if unreported.

    `input_tokens` excludes `cached_tokens`, and `tokens` is the sum of all three counts.
    `unpriced_runs` is the number of attempts that reported tokens but no cost, which `cost_usd`
    therefore omits.
    """

    runs: int
    seconds: float
    tokens: int | None
    input_tokens: int | None
    cached_tokens: int | None
    output_tokens: int | None
    cost_usd: float | None
    unpriced_runs: int
    #: The whole cost with the estimates for tokens without one, if there are any.
    estimated_cost_usd: NotRequired[float]


class RungView(TypedDict):
    """A run's place on a ladder of models. `reason` says why its task began on the rung `first`."""

    number: int
    first: int
    key: str
    reason: str


class Used(NamedTuple):
    """The time, LLM tokens and cost that one attempt at a task consumed; None if not reported."""

    duration_ms: int
    input_tokens: int | None
    cached_tokens: int | None
    output_tokens: int | None
    cost_micros: int | None
    #: What an estimate adds to `cost_micros`.
    estimated_micros: int | None = None

    @property
    def tokens(self) -> int | None:
        return _add(_add(self.input_tokens, self.cached_tokens), self.output_tokens)

    @property
    def is_unpriced(self) -> bool:
        """Whether LLM tokens were used but no cost was reported for them."""
        return self.cost_micros is None and bool(self.tokens)


@define
class UsageSum:
    """An accumulator for the time, LLM tokens and cost of any number of attempts at tasks."""

    runs: int = 0
    unpriced_runs: int = 0
    used: Used = Used(0, None, None, None, None)

    @classmethod
    def of(cls, used: Used) -> UsageSum:
        """Return the sum of one attempt."""
        return cls(1, int(used.is_unpriced), used)

    def merge(self, other: UsageSum) -> None:
        self.runs += other.runs
        self.unpriced_runs += other.unpriced_runs
        self.used = Used._make(map(_add, self.used, other.used, strict=True))

    def add(self, used: Used) -> None:
        self.runs += 1
        self.unpriced_runs += used.is_unpriced
        self.used = Used._make(map(_add, self.used, used, strict=True))

    def total(self) -> Usage:
        used = self.used
        total: Usage = {
            "runs": self.runs,
            "seconds": used.duration_ms / 1_000,
            "tokens": used.tokens,
            "input_tokens": used.input_tokens,
            "cached_tokens": used.cached_tokens,
            "output_tokens": used.output_tokens,
            "cost_usd": None if used.cost_micros is None else used.cost_micros / MICROS_PER_USD,
            "unpriced_runs": self.unpriced_runs,
        }
        if used.estimated_micros is not None:
            total["estimated_cost_usd"] = (
                (used.cost_micros or 0) + used.estimated_micros
            ) / MICROS_PER_USD
        return total


@define
class Reported:
    """
    The LLM tokens, cost, time and model that an agent reported for one attempt at a task.

    It merges all reports on that attempt; `at_ms` is the time of the latest that changed it.
    """

    at_ms: int = 0
    input_tokens: int | None = None
    cached_tokens: int | None = None
    output_tokens: int | None = None
    cost_micros: int | None = None
    run_ms: int | None = None
    agent: str | None = None
    agent_session: str | None = None
    #: As the agent named it, or else as it was asked for. Its subagents may use others.
    model: str | None = None
    #: Whether the agent's answer was taken as done although it had no verdict.
    no_verdict: bool = False
    #: Whether the counts miss some requests, and so are lower bounds.
    is_partial: bool = False
    #: An estimate of the whole cost. The latest counts, until a cost is reported without one.
    estimate_micros: int | None = None
    #: Why a hard budget or the brake has stopped the run.
    stopped: str | None = None
    rung: RungView | None = None

    @property
    def charged_micros(self) -> int:
        """The cost that counts for a budget."""
        return (self.cost_micros or 0) if self.estimate_micros is None else self.estimate_micros

    #: Whether paid credits served after a subscription's allowance.
    is_overage: bool = False
    #: Whether the provider's outage ended the run before any answer.
    is_unserved: bool = False
    #: Whether its estimate has included a stated cost that is too high to be dollars.
    is_doubtful: bool = False

    @property
    def tokens(self) -> int | None:
        return _add(_add(self.input_tokens, self.cached_tokens), self.output_tokens)

    @property
    def is_only_free(self) -> bool:
        """Whether it has a cost of 0, and no counts of tokens."""
        return self.cost_micros == 0 and self.tokens is None

    def merge(self, report: Mapping[str, object]) -> bool:
        """
        Merge in one usage report from an agent, and return whether any value changed.

        Counts only ever increase, and malformed values are ignored.
        """
        changes: dict[str, object] = {}
        for name in _COUNTS:
            count = report.get(name)
            known = getattr(self, name)
            if type(count) is int and count > (-1 if known is None else known):
                changes[name] = count
        estimate = report.get("estimate_micros")
        is_estimate = type(estimate) is int and estimate >= 0
        if (
            is_estimate or (estimate is None and "cost_micros" in changes)
        ) and estimate != self.estimate_micros:
            changes["estimate_micros"] = estimate
        for name in _LABELS:
            if isinstance(label := report.get(name), str) and label != getattr(self, name):
                changes[name] = label
        for name in _FLAGS:
            if report.get(name) is True and not getattr(self, name):
                changes[name] = True
        if "rung" in report and self.rung is None and (rung := _rung_in(report["rung"])):
            changes["rung"] = rung
        for name, value in changes.items():
            setattr(self, name, value)
        return bool(changes)

    def bounded_estimate(self, estimate: int | None, cost_micros: int | None) -> int | None:
        """
        Return the estimate of a further report, raised so that the report lowers no charge.

        Only a report with a higher *cost_micros* may lower the charge, and only by the part that
        was estimated.
        """
        if estimate is None:
            return None
        known = -1 if self.cost_micros is None else self.cost_micros
        if cost_micros is not None and cost_micros > known:
            return max(estimate, min(self.charged_micros, known))
        return max(estimate, self.charged_micros)

    def correct(self, counts: Mapping[object, object]) -> None:
        """Apply a correction, ignoring malformed values."""
        only_raises = counts.get(_ONLY_RAISES) is True
        for name in _COUNTS:
            if type(count := counts.get(name)) is int and count >= 0:
                setattr(self, name, max(count, getattr(self, name) or 0) if only_raises else count)
        keeps_estimate = only_raises and self.charged_micros > (self.cost_micros or 0)
        if "cost_micros" in counts and not keeps_estimate:
            self.estimate_micros = None

    def is_lowered_by(self, counts: Mapping[str, int]) -> bool:
        """Whether one of *counts* is less than what budgets have counted, estimates included."""
        counted = {name: getattr(self, name) or 0 for name in counts}
        counted["cost_micros"] = max(self.cost_micros or 0, self.charged_micros)
        return any(count < counted[name] for name, count in counts.items())


@define
class Run:
    """
    One agent's attempt at a task, from its claim to its end, with the usage that it reported.

    Attributes:
        end: The task operation that ended it: its own result, or the one by which it lost the task;
            None if there is neither.
        is_delivered: Whether it ended by submitting work for review or merge.
        result: Its own successful result, or the outcome of reviewing or merging its work.
    """

    claim: Step
    reported: Reported
    end: Step | None = None
    is_delivered: bool = False
    result: Step | None = None

    @property
    def at_ms(self) -> int:
        """The time to which usage reports date this attempt: its last report, or else its claim."""
        return max(milliseconds(self.claim.hlc), self.reported.at_ms)

    @property
    def duration_ms(self) -> int:
        """How long the attempt ran: as its agent reported, or else from its claim to its end."""
        if self.reported.run_ms is not None or self.end is None:
            return self.reported.run_ms or 0
        return max(0, milliseconds(self.end.hlc) - milliseconds(self.claim.hlc))

    @property
    def used(self) -> Used:
        reported = self.reported
        tokens = reported.input_tokens, reported.cached_tokens, reported.output_tokens
        cost = reported.cost_micros
        estimate = reported.estimate_micros
        return Used(
            self.duration_ms, *tokens, cost, None if estimate is None else estimate - (cost or 0)
        )


def runs_of(replica: Replica, task_id: WorknodeId) -> list[Run]:
    """Return agents' attempts at a task in order, excluding claims made to review or land it."""
    record = replica.store.worknodes.get(task_id)
    if record is None or not record.steps:
        return []
    final = replica.store.task_state(task_id)
    reports = reports_of(replica, task_id)
    if routine_kind(record) and record.steps[-1] is (final.result or final.holder):
        # It has one claim, which stands or has succeeded.
        first = record.steps[0]
        reported = reports.get((replica.author_of(first.at), first.attempt)) or Reported()
        return [Run(first, reported, end=final.result, result=final.result)]
    delivered = delivering_claims(record, final)
    reviews = review_claims(record, final)
    # When each run ended is not stored, so the task is replayed.
    state = TaskState(replica.store.order)
    runs = dict[Step, Run]()
    for step in sorted(record.steps, key=lambda step: sort_key(step, replica.store.order)):
        holder = state.holder
        key = (replica.author_of(step.at), step.attempt)
        state.apply(step)
        claim = state.claims.get(key)
        if step.code == OP_CLAIM and claim is step and step.at not in reviews:
            # A claim that a pruning has restated repeats its attempt, whose usage counts once.
            runs[step] = Run(step, reports.pop(key, Reported()), is_delivered=step in delivered)
        elif step.code == OP_RESULT and claim is not None:
            if claim in runs and is_ok(step):
                runs[claim].end = runs[claim].result = step
            elif claim.at in reviews:
                judged = runs[reviews[claim.at]]
                if judged.result is None or state.result is step:
                    judged.result = step
        if holder is not None and holder is not state.holder and holder in runs:
            runs[holder].end = step
    return list(runs.values())


def counted_runs(replica: Replica, task_id: WorknodeId) -> list[Run]:
    """
    Return those attempts at a task that are included in usage totals and budgets.

    Attempts that reported no usage are left out if they lost a race to claim the task, or if the
    task only checks another task's work.
    """
    return [run for run in runs_of(replica, task_id) if is_counted(replica, task_id, run)]


def is_counted(replica: Replica, task_id: WorknodeId, run: Run) -> bool:
    """
    Return whether an attempt at a task is included in usage totals and budgets.

    All are, except four kinds if they reported no usage: runs that a provider's outage has ended,
    claims that lost a race for the task, attempts at a task that only checks another task's work,
    and those that pass on a part's result.
    """
    reported = run.reported
    if reported.at_ms:
        return not reported.is_unserved or bool(reported.tokens or reported.charged_micros)
    has_lost = not run.result and replica.store.task_state(task_id).outcomes[run.claim.at] == LOST
    if has_lost or is_closing(replica.store, task_id, run.claim.attempt):
        return False
    return not checked_task(replica.store, task_id)


def took_s(replica: Replica, task: WorknodeId) -> int | None:
    """Return the seconds that a task's successful attempt ran, excluding review and merge."""
    result = replica.store.task_state(task).result
    if result is None:
        return None
    if is_closing(replica.store, task, result.attempt):
        return took_s(replica, part) if (part := last_part(replica, task)) != task else None
    winners = (run for run in runs_of(replica, task) if run.result and run.result.at == result.at)
    return next((round(run.duration_ms / 1_000) for run in winners), None)


def reports_of(
    replica: Replica, task_id: WorknodeId, *, is_corrected: bool = True
) -> dict[tuple[NodeKey, int], Reported]:
    """Return the token and cost usage reported on a task, by reporting node and attempt number."""
    merged: dict[tuple[NodeKey, int], Reported] = {}
    logs = (log(replica, task_id, ns, USAGE) for ns in (NS_WORK, NS_APPROVAL))
    for hlc, author, value in chain.from_iterable(logs):
        report = to_json(value)
        if isinstance(report, dict) and type(attempt := report.get("attempt")) is int:
            reported = merged.setdefault((author, attempt), Reported())
            if reported.merge(report):
                reported.at_ms = milliseconds(hlc)
    for _, _, value in log(replica, task_id, NS_PLAN, _CORRECTIONS) if is_corrected else ():
        match to_json(value):
            case {"node": str(node), "attempt": int(attempt), **counts}:
                claims = replica.store.task_state(task_id).claims
                for key in (key for key in claims if (key[0].hex(), key[1]) == (node, attempt)):
                    reported = merged.setdefault(key, Reported())
                    reported.at_ms = reported.at_ms or milliseconds(claims[key].hlc)
                    reported.correct(counts)
    return merged


def correction_write(
    task_id: WorknodeId,
    node: NodeKey,
    attempt: int,
    counts: Mapping[str, int],
    *,
    only_raises: bool,
) -> Append:
    """
    Return the write that replaces these *counts* of an attempt, whatever its agent reports.

    With *only_raises*, a higher report still counts.
    """
    value = {**counts, "node": node.hex(), "attempt": attempt}
    if only_raises:
        value[_ONLY_RAISES] = True
    return Append(task_id, NS_PLAN, _CORRECTIONS, from_json(value))


def report_write(
    task_id: WorknodeId, attempt: int, report: Mapping[str, object], *, as_validator: bool = False
) -> Append:
    """
    Return the write that appends an attempt's token, cost and time usage to a task.

    The keys of *report* are attribute names of `Reported`; values of None are omitted. A
    validator may lack WRITE, and then reports in the approval namespace.
    """
    values = {name: value for name, value in report.items() if value is not None}
    ns = NS_APPROVAL if as_validator else NS_WORK
    return Append(task_id, ns, USAGE, from_json({**values, "attempt": attempt}))


def total_usage(runs: Iterable[Run]) -> Usage:
    """Add up the time, LLM tokens and cost of the given attempts at tasks."""
    total = UsageSum()
    for run in runs:
        total.add(run.used)
    return total.total()


def _rung_in(stored: object) -> RungView | None:
    match stored:
        case {"number": int(number), "first": int(first), "key": str(key), "reason": str(reason)}:
            return (
                RungView(number=number, first=first, key=key, reason=reason) if first > 0 else None
            )
    return None


def _add(first: int | None, other: int | None) -> int | None:
    return other if first is None else first + (other or 0)
