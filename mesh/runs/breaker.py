"""
The circuit breaker: it keeps a broken worker from failing the whole backlog.

The breaker opens when the driver blames the worker, or when different tasks fail in a row in the
same way. While it is open, one job at a time probes with a task, after a growing pause. It closes
when a probe succeeds or fails differently.

A program that waits for its tasks must end even if they all fail. So a Python loop passes an
`Outlook` with each failure, and its breaker stays closed where a pause would gain nothing:

- The failure is known to come from the input (`InputFaults`), unless it is part of a streak beside
  a healthy worker.
- No other worker could do the task, and at most `FEW_TASKS` are open, as in a test.
- None of its runs has succeeded for `OUTAGE_S_MAX`, and no other worker is known to be healthy.

Each probe may be paid for, so a paused loop excuses each task only a few times (`RESTS_S`).
"""

from __future__ import annotations

import math
import re
from collections import deque
from enum import StrEnum, auto
from typing import Final, TypeVar

from attrs import define, evolve, field, frozen

from mesh.core.excerpts import telling_line
from mesh.core.workers import FREE_RELEASES_MAX
from mesh.runs.backoff import Backoff
from mesh.runs.outcomes import Outcome, Report

#: Different tasks that must fail alike, in a row, to open the breaker.
STREAK_TASKS: Final = 3
#: The pause before the first probe. It doubles with each failed one.
PAUSE_S_MIN: Final = 1.0
PAUSE_S_MAX: Final = 600.0
#: The longest pause with `--until-empty`, which has to finish even if every task is bad.
BATCH_PAUSE_S_MAX: Final = 10.0
#: The longest pause of a Python loop, and the longest that one probe keeps others from starting.
LOOP_PAUSE_S_MAX: Final = 30.0
FEW_TASKS: Final = 20
OUTAGE_S_MAX: Final = 600.0
#: How soon after a failure a successful run must begin, to show that the worker was not the cause.
#: It is longer than the first four pauses, and shorter than those of a lasting outage.
PROOF_S_MAX: Final = 10.0
#: How long a paused loop leaves a task to others after each failure that it excuses. Together they
#: last about as long as the longest outage. A further failure of that task uses an attempt.
RESTS_S: Final = (1.0, 8.0, 60.0, 240.0, 300.0)
EXCUSED_MAX: Final = len(RESTS_S)
#: A later reset time is treated as this far away: a week.
RESET_S_MAX: Final = 604_800.0
#: Tasks that probes remember having tried.
_SUSPECTS_MAX: Final = 256
#: Failed tasks, signatures and successes that are remembered; more than a map has open.
_REMEMBERED_MAX: Final = 4_096
#: Numbers, times and ids: they differ between two occurrences of the same error.
_VARIABLE: Final = re.compile(r"[\w-]*\d[\w-]*")
_SIGNATURE_CHARACTERS: Final = 300
_T = TypeVar("_T")


def signature(reason: str) -> str:
    """
    Return a fingerprint of a failure's *reason*, to recognize the same error in other tasks.

    It is the text before the first colon and the last line, in which numbers and ids are masked.
    """
    label, _, output = reason.strip().partition(": ")
    last_line = telling_line(output)[-_SIGNATURE_CHARACTERS:]
    return f"{label[:_SIGNATURE_CHARACTERS]}: {_VARIABLE.sub('#', last_line)}"


class Others(StrEnum):
    """Whether another worker, which has not paused, would take a task."""

    HEALTHY = auto()
    #: Another machine has agents, but has not said which tasks they take.
    UNKNOWN = auto()
    NONE = auto()


@frozen
class Outlook:
    """
    What the node knows when a task has failed in a Python loop.

    Attributes:
        open: How many of the loop's tasks have not ended.
    """

    others: Others
    open: int


@define
class InputFaults:
    """
    Tells the failures that come from a task's input, by their signature.

    A task is at fault itself if it fails twice in the same way, although this loop was working the
    first time: a run that began right afterwards has succeeded. A later success would only show
    that an outage had ended, and a failure elsewhere may be that worker's fault. The verdict no
    longer holds for a signature once a task has succeeded after failing with it.
    """

    #: When the latest successful runs began.
    _proofs_s: deque[float] = field(factory=lambda: deque(maxlen=_REMEMBERED_MAX))
    #: The signature of each task's last failure, and when the task first failed with it.
    _failed: dict[str, tuple[str, float]] = field(factory=dict)
    _is_inputs: dict[str, bool] = field(factory=dict)

    def has(self, reason: str) -> bool:
        return self._is_inputs.get(signature(reason), False)

    def note_success(self, task: str, began_s: float) -> None:
        self._proofs_s.append(began_s)
        if task in self._failed:
            kind, _ = self._failed.pop(task)
            _remember(self._is_inputs, kind, False)

    def note_failure(self, task: str, reason: str, now_s: float) -> None:
        kind = signature(reason)
        last_kind, first_s = self._failed.get(task, (None, now_s))
        if kind != last_kind:
            _remember(self._failed, task, (kind, now_s))
        elif kind not in self._is_inputs and self._was_working(first_s):
            _remember(self._is_inputs, kind, True)

    def _was_working(self, at_s: float) -> bool:
        return any(at_s <= began_s <= at_s + PROOF_S_MAX for began_s in self._proofs_s)


def _remember(table: dict[str, _T], key: str, value: _T) -> None:
    table[key] = value
    if len(table) > _REMEMBERED_MAX:
        del table[next(iter(table))]


@define
class Breaker:
    """
    A circuit breaker that pauses a worker when failures seem to be its own fault.

    The worker's jobs share it. Times are seconds on one clock, which is Unix time if reports have
    a `reset_at_s`.

    Attributes:
        probe_s_max: How long a probe that has not ended keeps other jobs from probing.
        cause: The failure report that opened it; None while it is closed.
        suspects: The tasks of the current streak of failures. Probes prefer other tasks.
    """

    pause_s_max: float = PAUSE_S_MAX
    probe_s_max: float = math.inf
    cause: Report | None = None
    resume_at_s: float = 0.0
    suspects: list[str] = field(factory=list)
    _signature: str = ""
    _backoff: Backoff = field(factory=Backoff)
    _prober: str | None = None
    _probe_began_s: float = 0.0
    input_faults: InputFaults = field(factory=InputFaults)
    #: When it first opened since the last success.
    _outage_began_s: float = math.inf
    #: When a Python loop's pause began. A run from before that does not show that it may end.
    _paused_s: float = -math.inf
    #: For each task that a Python loop has excused: how often, and until when probes skip it.
    _rests: dict[str, tuple[int, float]] = field(factory=dict)

    def admits(self, job: str, now_s: float) -> bool:
        """
        Whether the circuit breaker lets *job* start a task.

        While it is open after failures, only the first job to ask after the pause may, to test
        whether the problem is over.
        """
        if self.cause is None:
            return True
        is_vacant = self._prober is None or now_s >= self._probe_began_s + self.probe_s_max
        if now_s >= self.resume_at_s and is_vacant:
            self._prober, self._probe_began_s = job, now_s
        return self._prober == job

    def needs_outlook(self, reason: str) -> bool:
        """Whether an `Outlook` could change what a failure with this *reason* leads to."""
        return not self.input_faults.has(reason) or len(self.suspects) + 1 >= STREAK_TASKS

    def resting(self, now_s: float) -> dict[str, float]:
        """Return the tasks that a probe must skip, each with the seconds for which that lasts."""
        return {
            task: until_s - now_s for task, (_, until_s) in self._rests.items() if until_s > now_s
        }

    @property
    def probe_place(self) -> float:
        """
        Where in the queue the next probe should take its task, as a fraction.

        Bad inputs often come in a row. So the probes try the end, the middle, the quarters, and so
        on.
        """
        place, step, number = 1.0, 0.5, self._backoff.tries - 1
        while number > 0:
            number, is_odd = divmod(number, 2)
            place, step = place - step * is_odd, step / 2
        return place

    def record(
        self,
        job: str,
        task: str,
        report: Report,
        *,
        now_s: float,
        releases: int = 0,
        began_s: float = -math.inf,
        outlook: Outlook | None = None,
    ) -> Report:
        """
        Update the circuit breaker with a task's outcome, and return the report to submit.

        The outcome becomes WORKER_FAILED if the worker, not the task, seems at fault.

        Args:
            job: As for `admits`.
            task: The task's id.
            report: How its run has ended.
            now_s: The time.
            releases: How often the task has been released before, which bounds its free runs.
            began_s: When the run began.
            outlook: For a failure in a Python loop. With it, *releases* is not used.
        """
        is_probe = self._prober == job
        if is_probe:
            self._prober = None
        if report.outcome is Outcome.DONE or report.is_judged:
            self.input_faults.note_success(task, began_s)
            self._outage_began_s = math.inf
            if is_probe or not (self._has_known_fault() or began_s < self._paused_s):
                self._close()
            return report
        if report.outcome not in {Outcome.TASK_FAILED, Outcome.WORKER_FAILED}:
            return report
        return self._record_failure(task, report, now_s, releases, outlook, is_probe=is_probe)

    def _record_failure(
        self,
        task: str,
        report: Report,
        now_s: float,
        releases: int,
        outlook: Outlook | None,
        *,
        is_probe: bool,
    ) -> Report:
        if outlook is not None:
            self.input_faults.note_failure(task, report.text, now_s)
        if report.outcome is Outcome.TASK_FAILED and signature(report.text) != self._signature:
            if not is_probe and self._has_known_fault():
                return report
            self._close()
        # A worker that alone gets each retry of a few tasks would otherwise use up their attempts.
        has_others = outlook is not None and outlook.others is not Others.NONE
        is_left_to_others = has_others and task in self.suspects
        self._signature = signature(report.text)
        if task not in self.suspects:
            self.suspects = [*self.suspects[1 - _SUSPECTS_MAX :], task]
        is_closed = self.cause is None
        is_streak = len(self.suspects) >= STREAK_TASKS or is_left_to_others
        if is_closed and report.outcome is Outcome.TASK_FAILED and not is_streak:
            return report
        if outlook is not None and not self._is_pause_useful(report, outlook, now_s):
            self._resume()
            return report
        if is_closed and outlook is not None:
            self._paused_s = now_s
        self._open(report, now_s, backs_off=is_closed or is_probe)
        if outlook is None:
            return self._excused(report, releases)
        return self._rested(task, report, now_s)

    def _is_pause_useful(self, report: Report, outlook: Outlook, now_s: float) -> bool:
        if self.input_faults.has(report.text):
            # The verdict is wrong if the worker has broken twice within seconds.
            return outlook.others is Others.HEALTHY and len(self.suspects) >= STREAK_TASKS
        if outlook.others is Others.HEALTHY:
            return True
        if outlook.others is Others.NONE and outlook.open <= FEW_TASKS:
            return False
        return now_s < self._outage_began_s + OUTAGE_S_MAX

    def _rested(self, task: str, report: Report, now_s: float) -> Report:
        excused, _ = self._rests.get(task, (0, now_s))
        if excused == EXCUSED_MAX:
            return report
        _remember(self._rests, task, (excused + 1, now_s + RESTS_S[excused]))
        return evolve(report, outcome=Outcome.WORKER_FAILED)

    def _excused(self, report: Report, releases: int) -> Report:
        # An agent's run finds out by itself when a refusal is the task's.
        is_excused = report.fault or report.is_agents_fault or releases < FREE_RELEASES_MAX
        if (
            report.fault is not None
            and report.fault.is_often_brief
            and releases < FREE_RELEASES_MAX
        ):
            # It often passes in seconds, so `--until-empty` is not to give up yet.
            report = evolve(report, fault=None)
        return evolve(report, outcome=Outcome.WORKER_FAILED if is_excused else Outcome.TASK_FAILED)

    def _has_known_fault(self) -> bool:
        """
        Whether the circuit breaker was opened by a `Fault`.

        Attempts that began before that error do not show whether it has ended.
        """
        return self.cause is not None and self.cause.fault is not None

    def _open(self, cause: Report, now_s: float, *, backs_off: bool) -> None:
        if backs_off:
            self._backoff.pause(now_s, PAUSE_S_MIN, self.pause_s_max)
        reset_at_s = min(cause.reset_at_s or 0.0, now_s + RESET_S_MAX)
        self.cause, self._outage_began_s = cause, min(self._outage_began_s, now_s)
        self.resume_at_s = max(self.resume_at_s, now_s + self._backoff.pause_s, reset_at_s)

    def _close(self) -> None:
        self._signature, self.suspects, self._rests = "", [], {}
        self._resume()

    def _resume(self) -> None:
        self.cause, self._prober, self._paused_s = None, None, -math.inf
        self._backoff, self.resume_at_s = Backoff(), 0.0
