"""
`task.restart`: it ends the run and its part, and the node creates the next part.

A restart stores no step. If the run is interrupted before the node has the request, the next run
replays its steps and reaches the same call.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from functools import partial

from mesh.api.sdk.errors import Fail
from mesh.api.sdk.replay.scopes import Scope
from mesh.api.sdk.runs.run import Run
from mesh.api.sdk.steps.steps import Steps
from mesh.api.sdk.values import Packed
from mesh.core.errors import Conflict, Precondition, UsageError
from mesh.core.json_values import MESSAGE_BYTES_MAX
from mesh.core.workers import ClaimState


def restarting(run: Run, steps: Steps, value: object) -> Callable[[], Awaitable[None]]:
    """Check a call of `restart`, in any thread, and return what performs it."""
    if (step := run.scope.innermost()) is not run.scope:
        raise UsageError(
            f"task.restart was called inside step {step.name!r}",
            hint="return the new input from the step, and restart in the handler",
        )
    return partial(_restart, run, steps, run.scope.child("restart", "restart"), value)


async def _restart(run: Run, steps: Steps, scope: Scope, value: object) -> None:
    run.link.require_node("task.restart")
    await steps.load(scope)
    details = None
    if isinstance(value, Packed):
        details = value.details or None
        value = value.plain
    text = steps.input_text(value, MESSAGE_BYTES_MAX)
    await steps.before_restart(scope)
    traffic = steps.traffic
    async with traffic.turn_of_question(scope, math.inf):
        run.raise_if_stopped()
        if not traffic.has_asked:
            await steps.check_end()
            with run.holding_news():
                await _request(run, steps, text, details)
    raise run.stopped(f"the run of task {run.short} has ended at task.restart")


async def _request(run: Run, steps: Steps, text: str, details: str | None) -> None:
    request = partial(
        run.link.repeated,
        "steps_restart",
        node=run.id,
        attempt=run.number,
        input=text,
        input_details=details,
        start=steps.line.start_name,
        taken=" ".join(steps.receipts.taken(steps.line)),
    )
    try:
        await run.patiently(request)
    except Conflict:
        run.lose()
    except Precondition as refusal:
        # A retry would be refused in the same way.
        raise Fail(f"{refusal.message}; {refusal.hint}") from None
    else:
        run.observer.cause = "restarted"
        run.conclude(ClaimState.COMPLETED)
        steps.traffic.has_asked = True
