"""Does at once what a rehearsed task would wait for, until the task has ended."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import anyio

from mesh.api.sdk import failures
from mesh.api.sdk.documents import Worknode
from mesh.api.sdk.run import RUNNING
from mesh.api.sdk.session import Session
from mesh.testing.points import Interrupter
from mesh.worknode.lifecycle.status import RETRIES_DEFAULT
from mesh.worknode.stage import Stage

#: A task is stuck if it has waited this often in a row without beginning a step. A guess.
IDLE_WAITS_MAX: Final = 20
_POLL_S: Final = 0.01


class RehearsalFailed(AssertionError):
    """
    The task of a rehearsal has failed, is stuck or is flagged.

    Attributes:
        outcome: `failed`, `stuck` or `flagged`.
        reason: The task's reason for its failure, what it waits for, or the flag's message.
    """

    def __init__(self, outcome: str, reason: str) -> None:
        super().__init__(outcome, reason)
        self.outcome = outcome
        self.reason = reason

    def __str__(self) -> str:
        verb = "has" if self.outcome == "failed" else "is"
        return f"the task {verb} {self.outcome}: {self.reason}"


class Attendant:
    """Attends to *task*, which has no retries of its own, since those would come after a pause."""

    def __init__(
        self,
        session: Session,
        task: Worknode,
        interrupter: Interrupter,
        answer: Callable[[str], str],
    ) -> None:
        self._session = session
        self._task = task
        self._interrupter = interrupter
        self._answer = answer
        self._retries = 0
        self._idle_waits = 0
        self._steps_at_last_wait = 0

    async def until_done(self) -> Worknode:
        """Return the finished task. Raises RehearsalFailed if it fails or is stuck."""
        while True:
            shown = await self._between_runs()
            match shown.stage:
                case Stage.DONE:
                    return shown
                case Stage.FAILED:
                    await self._retry(shown)
                case Stage.CANCELLED:
                    raise RehearsalFailed("failed", "it was cancelled")
                case Stage.NEEDS_ANSWER:
                    await self._answer_questions()
                case Stage.WAITING:
                    await self._end_wait()

    async def _between_runs(self) -> Worknode:
        """Show the task while it has no run. A run may go on after it has asked a question."""
        while True:
            await anyio.sleep(_POLL_S)
            if not self._is_running():
                shown = await self._session.show(self._task)
                if not self._is_running():
                    return shown

    def _is_running(self) -> bool:
        return any(run.id == self._task.id for run in RUNNING.copy())

    async def _retry(self, shown: Worknode) -> None:
        error = self._interrupter.last_error
        # Without an error, the node or the SDK has refused the handler's result.
        is_final = error is None or failures.report_of(error).is_final
        if is_final or self._retries == RETRIES_DEFAULT:
            raise RehearsalFailed("failed", shown["attempts"][-1]["reason"] or "") from error
        self._retries += 1
        await self._session.redrive(self._task)

    async def _answer_questions(self) -> None:
        questions = await self._session.questions(under=self._task)
        for question in questions:
            await self._session.answer(question, self._answer(question["text"]))

    async def _end_wait(self) -> None:
        steps = len(self._interrupter.begun)
        if steps > self._steps_at_last_wait:
            self._steps_at_last_wait = steps
            self._idle_waits = 0
        self._idle_waits += 1
        if self._idle_waits > IDLE_WAITS_MAX:
            raise RehearsalFailed(
                "stuck", f"it has waited {IDLE_WAITS_MAX} times without a new step"
            )
        await self._session.ask("defer", node=self._task.id, until="now")
