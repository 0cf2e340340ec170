"""
The attempt state machine, which decides the outcome of one run of a command or handler.

    running ──(stop, lost claim, abort, stall)──► terminating ──► exited
       └────────────────────(the run ends)───────────────────────────┘

The first reason to terminate the run decides the outcome. The exit code of a terminated command
means nothing, because many programs respond to SIGTERM by exiting with 0. Only a run that has
concluded the attempt itself, for example with `mesh done`, overrides that reason.

A command is signalled at once. Python code is *cooperative*: it can only be asked to end, and may
reach its own end first. What it has finished by then stands, since running it again would repeat
its effects.
"""

from __future__ import annotations

from typing import Final, assert_never

from attrs import define, evolve, frozen

from mesh.core.excerpts import last_lines
from mesh.core.workers import ClaimState
from mesh.runs.outcomes import Call, Fault, Outcome, Report

#: How long a command may keep running after it has concluded the attempt itself.
LINGER_S: Final = 600.0
#: The end of a failure's text is stored as its reason.
REASON_CHARACTERS_MAX: Final = 1_000
_STOP_CHARACTERS_MAX: Final = 200

_SELF_REPORTED: Final = {
    ClaimState.COMPLETED: Outcome.DONE,
    ClaimState.DELIVERED: Outcome.DONE,
    ClaimState.FAILED: Outcome.TASK_FAILED,
    ClaimState.RELEASED: Outcome.DEFERRED,
    ClaimState.BLOCKED: Outcome.NEEDS_ANSWER,
}


@frozen
class Stop:
    """Event: the worker is shutting down, so the task's command must be terminated."""


@frozen
class ClaimChanged:
    """Event: the node has reported whether this worker still holds its claim on the task."""

    state: ClaimState


@frozen
class Aborted:
    """Event: an error or an `Abort` has ended the attempt at the task early, with *report*."""

    report: Report


@frozen
class Output:
    """Event: the task's command has printed something, which resets its stall timeout."""


@frozen
class Tick:
    """Event: time has passed, so the timeouts of the task's command must be checked."""


@frozen
class Exited:
    """Event: the task's command has exited; *report* follows from its exit code and output."""

    report: Report
    by_signal: bool = False


@frozen
class Concluded:
    """Event: cooperative code has ended its claim by itself, and left it in *state*."""

    state: ClaimState


@frozen
class Noticed:
    """Event: cooperative code has seen that it is asked to end, so it may have skipped work."""


@frozen
class Interrupted:
    """Event: cooperative code was cancelled or has met an exception, so its work is incomplete."""


@frozen
class Paid:
    """
    Event: the run has paid for a model call.

    If the call *is_last*, an interruption would save no money, so the brake and hard budgets let
    the run finish.
    """

    is_last: bool


Event = (
    Stop
    | ClaimChanged
    | Aborted
    | Output
    | Tick
    | Exited
    | Concluded
    | Noticed
    | Interrupted
    | Paid
)


@define
class Attempt:
    """
    The state machine that decides when to terminate a task's run, and with what outcome.

    Times are monotonic seconds.
    """

    last_output_s: float
    stall_s: float | None = None
    claim: ClaimState = ClaimState.HELD
    is_cooperative: bool = False
    is_interrupted: bool = False
    _has_noticed: bool = False
    _is_finishing: bool = False
    #: When the command concluded the attempt itself.
    _concluded_s: float | None = None
    _termination: Report | None = None
    _exit: Report | None = None
    _was_signalled: bool = False

    @property
    def must_terminate(self) -> bool:
        return self._termination is not None

    @property
    def has_report(self) -> bool:
        return self._exit is not None or self.must_terminate

    @property
    def stop_reason(self) -> str | None:
        """Why the brake or a hard budget has interrupted the run, if one has."""
        reason = self._termination
        return reason.text if reason and reason.outcome is Outcome.STOPPED else None

    @property
    def is_finishing(self) -> bool:
        """Whether the run has paid for its last model call."""
        return self._is_finishing

    @property
    def has_concluded(self) -> bool:
        return self.claim in _SELF_REPORTED

    @property
    def was_cut_short(self) -> bool:
        """
        Whether the command failed midway because it was killed or its model became unavailable.

        Its side effects are then unknown.
        """
        report = self.report()
        if self._exit is None or self.claim is not ClaimState.HELD or report.fault is Fault.LOGIN:
            return False
        return report.outcome in {Outcome.TASK_FAILED, Outcome.WORKER_FAILED} and (
            self.must_terminate
            or self._was_signalled
            or report.fault in {Fault.QUOTA, Fault.CAPACITY, Fault.NETWORK}
            or (report.is_agents_fault and report.fault in {None, Fault.PROVIDER})
        )

    def handle(self, event: Event, now_s: float) -> None:
        match event:
            case Stop():
                self._terminate(Report(Outcome.INTERRUPTED))
            case ClaimChanged(state):
                self._claim_changed(state, now_s)
            case Aborted(report):
                self._terminate(report)
            case Output():
                self.last_output_s = now_s
            case Tick():
                self._check_deadlines(now_s)
            case Exited(report, by_signal):
                self._exit = report
                self._was_signalled = by_signal
            case _:
                self._cooperate(event)

    def _cooperate(self, event: Concluded | Noticed | Interrupted | Paid) -> None:
        match event:
            case Concluded(state):
                self.claim = state
            case Noticed():
                self._has_noticed = True
            case Interrupted():
                self.is_interrupted = True
            case Paid(is_last):
                self._is_finishing = is_last and not self.is_interrupted
                if self._is_finishing and self.stop_reason:
                    self._termination = Report(Outcome.LOST) if self.claim.is_lost else None
            case _:
                assert_never(event)

    def report(self) -> Report:
        """
        Return the final outcome of this attempt at the task.

        The command must have exited, or never have started.
        """
        report = self._exit if self._has_outrun_termination() else self._termination or self._exit
        assert report is not None, "the attempt is still running"
        if self._exit is not None and report is not self._exit:
            report = evolve(report, records=(*self._exit.records, *report.records))
        if (outcome := _SELF_REPORTED.get(self.claim)) is not None:
            text = report.text if report.outcome is outcome is not Outcome.NEEDS_ANSWER else ""
            return evolve(report, outcome=outcome, text=text, fault=None)
        if self.claim.is_lost and not (
            report.outcome is Outcome.DONE and self.claim.accepts("done")
        ):
            return Report(Outcome.LOST, records=report.records)
        return report

    def _has_outrun_termination(self) -> bool:
        """Whether cooperative code has reached its own end, although it was to be terminated."""
        if not self.is_cooperative or self.is_interrupted or self._exit is None:
            return False
        if self.stop_reason is None:
            return True
        # The brake or a hard budget has asked the run to end. A success or a final failure stands,
        # unless the code saw the request: another run would cost money and end the same way.
        has_verdict = self._exit.outcome is Outcome.DONE or self._exit.is_final
        return has_verdict and not self._has_noticed

    def _claim_changed(self, state: ClaimState, now_s: float) -> None:
        if self.claim is not ClaimState.HELD:
            return
        self.claim = state
        if state.is_lost:
            self._terminate(Report(Outcome.LOST))
        elif state is not ClaimState.HELD:
            self._concluded_s = now_s

    def _check_deadlines(self, now_s: float) -> None:
        if self._concluded_s is not None and now_s - self._concluded_s > LINGER_S:
            self._terminate(Report(Outcome.INTERRUPTED))
        elif self.stall_s is not None and now_s - self.last_output_s > self.stall_s:
            reason = f"stalled: no output for {self.stall_s:g} s"
            self._terminate(Report(Outcome.TASK_FAILED, reason))

    def _terminate(self, report: Report) -> None:
        if self._is_finishing and report.outcome is Outcome.STOPPED:
            return
        if self._termination is None and self._exit is None:
            self._termination = report


def final_call(task: str, report: Report, *, folder: str | None, has_run: bool) -> Call | None:
    """
    Return the node operation, such as `done` or `fail`, that reports a task's outcome.

    Returns None if the claim on the task was lost. *folder* is where `done` looks for the commit.
    *has_run* is whether the task's command was started.
    """
    match report.outcome:
        case Outcome.DONE:
            arguments = {"result": report.text or None, "folder": folder, **report.done_arguments}
            return Call("done", {"node": task, **arguments})
        case Outcome.TASK_FAILED:
            reason = (
                report.text if report.is_judged else last_lines(report.text, REASON_CHARACTERS_MAX)
            )
            final = {"final": True} if report.is_final else {}
            return Call("fail", {"node": task, "reason": reason or None, **final})
        case Outcome.NEEDS_ANSWER if report.text:
            return Call("ask", {"node": task, "text": report.text})
        case Outcome.DEFERRED if report.retry_after_s:
            note = {"note": report.note} if report.note else {}
            return Call("release", {"node": task, "later": f"{report.retry_after_s}s", **note})
        case Outcome.STOPPED:
            return Call(
                "worker_abandon", {"node": task, "stopped": report.text[:_STOP_CHARACTERS_MAX]}
            )
        case Outcome.INTERRUPTED if has_run:
            return Call("worker_abandon", {"node": task})
        case Outcome.INTERRUPTED | Outcome.DEFERRED | Outcome.WORKER_FAILED | Outcome.NEEDS_ANSWER:
            return Call("release", {"node": task})
        case Outcome.LOST:
            return None
        case _:
            assert_never(report.outcome)
