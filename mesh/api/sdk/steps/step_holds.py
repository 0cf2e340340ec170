"""
A refused task that was begun without strict replay waits for a person, instead of failing.

Its earlier runs were allowed what is now refused, such as arguments that change. Failing it could
undo sound work through `on_failure`. So a person is asked whether it may go on as it was begun.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from mesh.api.sdk.replay.checks import WAY_OUT
from mesh.api.sdk.replay.line import Line
from mesh.api.sdk.runs.run import Run
from mesh.core.errors import Conflict
from mesh.core.workers import ClaimState

_QUESTION_KEY: Final = "replay"
_QUESTION: Final = (
    "This task was begun without strict replay, which now refuses it: {problem}. "
    "Go on as with replay=False, which may repeat or skip that step? A no fails the task."
)


async def is_excused(run: Run, line: Line) -> bool:
    """Whether a person has let the task go on as with `replay=False`."""
    return bool((await _request(run, line))["answer"] == "yes")


async def hold(run: Run, line: Line, refusal: Exception) -> Exception:
    """Ask a person, and return the error that ends the run: *refusal* if they have answered."""
    problem = run.trace.mask(str(refusal).partition(WAY_OUT)[0])
    with run.holding_news():
        try:
            outcome = await _request(run, line, text=_QUESTION.format(problem=problem))
        except Conflict:
            run.lose()
            return run.stopped(f"task {run.short} was stopped: its claim has ended")
        if outcome["is_closed"]:
            return refusal
        run.conclude(ClaimState.BLOCKED)
    run.warn(f"task {run.short} waits for a person: {problem}; see: mesh questions")
    return run.stopped(f"task {run.short} waits for an answer")


async def _request(run: Run, line: Line, **arguments: str) -> Any:
    question = {"node": run.id, "era": line.era, "key": _QUESTION_KEY, "confirmation": True}
    return await run.patiently(
        partial(run.link.repeated, "steps_question", **question, **arguments)
    )
