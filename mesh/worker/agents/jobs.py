"""What an agent is asked to do, and what its answer then means; here, to work on a task."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Protocol

from attrs import frozen

from mesh.runs.outcomes import FinalMessage, Outcome, Report
from mesh.worker.agents.verdict import Verdict, find_verdict
from mesh.worker.plain import REASON_CHARACTERS_MAX
from mesh.worker.shell import mask

#: As `mesh ask` allows, at four bytes each.
_QUESTION_CHARACTERS_MAX: Final = 4_000
WORK_WORDS: Final = ("DONE", "FAILED", "QUESTION")
_REMINDER: Final = """\
Your last message had no verdict. Do no further work. Reply with one paragraph that starts with \
`DONE:` and a summary if the whole task is finished, `FAILED:` and the reason if it is not, or \
`QUESTION:` and a question that only a person can decide."""


@frozen
class Incomplete:
    """
    An answer that lacks what the prompt asked for.

    Attributes:
        reminder: Asks the agent for it, once.
        fallback: The outcome if it stays missing.
    """

    reminder: str
    fallback: Report


class Job(Protocol):
    """The purpose of an agent's run: to work on a task, to plan a goal, or to review a delivery."""

    @property
    def prompt(self) -> str: ...

    def read(self, answer: str) -> Report | Incomplete:
        """Return what the final message of a run that ended by itself amounts to."""


@frozen
class Work:
    """
    The job of doing a task.

    Attributes:
        has_reported: Whether the agent has finished the task itself, such as with `mesh done`.
    """

    prompt: str = ""
    has_reported: Callable[[], bool] = lambda: False

    def read(self, answer: str) -> Report | Incomplete:
        verdict = find_verdict(answer, WORK_WORDS)
        if verdict is not None:
            is_done = verdict.word == "DONE"
            return Report(Outcome.DONE, verdict.summary) if is_done else given_up(verdict)
        if self.has_reported():
            return Report(Outcome.DONE, answer)
        return Incomplete(_REMINDER, no_verdict(answer))


def given_up(verdict: Verdict) -> Report:
    """Return the outcome of a FAILED or QUESTION verdict."""
    # Before it is shortened, which could leave half of a secret.
    text = mask(verdict.text or verdict.before)
    message = FinalMessage(verdict.summary, is_summary=False)
    if verdict.word == "QUESTION" and text:
        return Report(Outcome.NEEDS_ANSWER, text[:_QUESTION_CHARACTERS_MAX], message=message)
    return Report(
        Outcome.TASK_FAILED, (text or "no reason")[:REASON_CHARACTERS_MAX], message=message
    )


def no_verdict(answer: str) -> Report:
    reason = f"the agent gave no verdict: {' '.join(mask(answer).split())}"
    return Report(Outcome.TASK_FAILED, reason[:REASON_CHARACTERS_MAX])
