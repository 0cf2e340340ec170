"""The points at which a task's runs can be interrupted, and the interruption at one of them."""

from __future__ import annotations

from enum import Enum, auto
from typing import Final, NoReturn

import anyio

from crdt.classes import frozen
from mesh.api.sdk.raised import failures
from mesh.api.sdk.replay.line import Line
from mesh.api.sdk.replay.scopes import Scope
from mesh.api.sdk.replay.traffic import Traffic
from mesh.api.sdk.runs.run import Run
from mesh.core import step_keys

#: How long a stop waits for the other running steps. The wait is limited, since they may be waiting
#: for the stopped step. A guess.
_RUNNING_S_MAX: Final = 10.0


class Cut(Enum):
    """How a task is interrupted."""

    STOP_BEFORE_STEP = auto()
    STOP_BEFORE_RESULT = auto()
    ERROR_IN_STEP = auto()
    #: Of a `once` step: after its effect, and before its outcome is recorded.
    STOP_IN_CALL = auto()


@frozen
class Point:
    """A point of interruption. *number* counts the steps begun in all runs of the task, from 1."""

    cut: Cut
    number: int = 0

    def described(self, step_name: str | None) -> str:
        step = f"step {self.number}" if step_name is None else f"step {self.number} ({step_name!r})"
        if self.cut is Cut.STOP_BEFORE_STEP:
            return f"stopped before {step}"
        if self.cut is Cut.ERROR_IN_STEP:
            return f"with an error in {step}"
        if self.cut is Cut.STOP_IN_CALL:
            return f"stopped during the call of {step}"
        return "stopped before its result"


class Interrupter:
    """
    Interrupts one task once, at *point*. It implements `step_points.Points`.

    Attributes:
        begun: The kind of each step that has been begun, such as `step`, `map` or `restart`.
        step_name: The name of the step at *point*, once a run has got there.
        truth: The key of an interrupted `once` step, and its result; None if it has had no effect.
        last_error: What the latest run has ended with.
    """

    def __init__(self, task: str, point: Point | None, error: Exception | None) -> None:
        self._task = task
        self._due = point
        self._error = error
        self._stopping: Run | None = None
        self.begun: list[str] = []
        #: The number of each `once` step, and those numbers whose function has returned.
        self._once_steps: dict[Scope, int] = {}
        self._returned: list[int] = []
        self.truth: tuple[str, str | None] | None = None
        self.step_name: str | None = None
        self.last_error: Exception | None = None

    def points(self, *, with_errors: bool) -> list[Point]:
        """Return the points that the task has passed."""
        numbered = list(enumerate(self.begun, start=1))
        points = [Point(Cut.STOP_BEFORE_STEP, number) for number, _ in numbered]
        points += [Point(Cut.STOP_IN_CALL, number) for number in self._returned]
        points.append(Point(Cut.STOP_BEFORE_RESULT))
        if with_errors:
            points += [Point(Cut.ERROR_IN_STEP, it) for it, kind in numbered if kind == "step"]
        return points

    def note_claim(self, run: Run) -> None:
        """A claim is no point of interruption."""

    def note_end(self, run: Run, error: BaseException | None) -> None:
        """Only `before_outcome` can change how a run ends."""

    async def before_step(self, run: Run, traffic: Traffic, line: Line, step: Scope) -> None:  # noqa: ARG002
        if run.address != self._task:
            return
        if run is not self._stopping:
            run.raise_if_stopped()
            self.begun.append(step.kind)
            if step.is_once:
                self._once_steps[step] = len(self.begun)
            elif self._take(Point(Cut.ERROR_IN_STEP, len(self.begun))):
                assert self._error is not None
                self.step_name = step.name
                step.error = self._error
                raise self._error.with_traceback(None)
            if not self._take(Point(Cut.STOP_BEFORE_STEP, len(self.begun))):
                return
            self.step_name = step.name
            self._stopping = run
        await self._stop_at(step, run, traffic)

    def error_of_call(self, run: Run, step: Scope) -> Exception | None:  # noqa: ARG002
        if not self._take(Point(Cut.ERROR_IN_STEP, self._once_steps.get(step, 0))):
            return None
        assert self._error is not None
        self.step_name = step.name
        self.truth = step_keys.once_key(step.given_name), None
        return self._error.with_traceback(None)

    async def after_call(self, run: Run, traffic: Traffic, step: Scope, result: str) -> None:
        if (number := self._once_steps.get(step)) is None:
            return
        self._returned.append(number)
        if self._take(Point(Cut.STOP_IN_CALL, number)):
            self.step_name = step.name
            self.truth = step_keys.once_key(step.given_name), result
            self._stopping = run
            await self._stop_at(step, run, traffic)

    async def _stop_at(self, step: Scope, run: Run, traffic: Traffic) -> NoReturn:
        # Let the running steps finish first. After this step's error, a task group would cancel
        # them, perhaps between an effect and the storing of its result.
        traffic.rest(step)
        with anyio.move_on_after(_RUNNING_S_MAX):
            await traffic.until(traffic.are_all_resting)
        raise _stop(run)

    def before_outcome(self, run: Run, error: Exception | None) -> Exception | None:
        if run.address != self._task:
            return error
        self.last_error = error
        if run.attempt.has_concluded or run.attempt.is_interrupted:
            return error
        # The handler may have cancelled the stopped step, as by a timeout, and gone on.
        if run is self._stopping:
            return _stop(run)
        is_last_run = error is None or failures.report_of(error).is_final
        if is_last_run and self._take(Point(Cut.STOP_BEFORE_RESULT)):
            return _stop(run)
        return error

    def _take(self, point: Point) -> bool:
        """Whether the interruption is due at *point*. If so, it is not due again."""
        is_due = point == self._due
        if is_due:
            self._due = None
        return is_due


def _stop(run: Run) -> Exception:
    return run.stopped(f"task {run.short} was stopped by its rehearsal")
