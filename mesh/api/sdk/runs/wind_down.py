"""
How a run ends without dropping what it is paying for: at a used-up budget, and after SIGTERM.

Such a run is not cancelled. It ends where a branch would begin to pay for more. The `Stopped` of
one branch makes a task group cancel the others, so that branch first waits for their steps.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

import anyio

from crdt.classes import define, field
from mesh.api.sdk.process.context_managers import contextmanager
from mesh.api.sdk.replay.scopes import Scope

#: How long a branch waits for the steps of others, which might be waiting for that branch. The
#: clients of OpenAI and Anthropic give up on a request after this time.
STEPS_S_MAX: Final = 600.0
#: The classes of asyncio, trio, anyio and others that let a few requests through at a time.
_LIMITERS: Final = ("Semaphore.", "Limiter.")


@define(eq=False)
class QueuedSteps:
    """
    A run's parallel async steps, of which some may be waiting for a semaphore.

    A thousand steps can begin at once, and then make their requests five at a time. If they all
    went on, a budget would not stop them.
    """

    _cancel_scopes: dict[Scope, anyio.CancelScope] = field(factory=dict)

    @contextmanager
    def watching(self, step: Scope) -> Iterator[anyio.CancelScope]:
        """Run a step's function in this block, which `turn_back` may end."""
        with anyio.CancelScope() as cancel_scope:
            self._cancel_scopes[step] = cancel_scope
            try:
                yield cancel_scope
            finally:
                del self._cancel_scopes[step]

    def turn_back(self) -> None:
        """Cancel the steps that wait for their turn, and so have no request under way."""
        for step, cancel_scope in self._cancel_scopes.items():
            is_leaf = not (step.has_calls or step.is_once)
            if is_leaf and _waits_for_turn(step.body_owner):
                cancel_scope.cancel()


def _waits_for_turn(task: Any) -> bool:
    awaited: Any = task.get_coro() if hasattr(task, "get_coro") else getattr(task, "coro", None)
    while (code := getattr(awaited, "cr_code", None)) is not None:
        if "acquire" in code.co_name and any(it in code.co_qualname for it in _LIMITERS):
            return True
        awaited = awaited.cr_await
    return False
