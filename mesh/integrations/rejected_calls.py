"""
The check before a resumed agent's next request.

A framework validates a tool call before it reaches the call's step. A resumed run may reject a call
that an earlier run has completed, for example because the tool has gained a parameter. The model
would then be told that the call has failed, and would request the same effect again. So with
strict replay the task fails before the model is asked.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Any

from mesh.api.sdk.replay.scopes import SCOPE, Scope
from mesh.integrations.agent_run import AgentRun, current_steps, request_name, tool_name


class OrderedCalls:
    """The tool calls that the model has requested in one run of an agent."""

    def __init__(self) -> None:
        #: The tool of each call that has not been checked, by the call's request and position.
        self._unchecked: dict[tuple[int, int], str] = {}
        self._offered: set[str] = set()

    def note_reply(self, request: int, tools: Iterable[str]) -> None:
        for position, tool in enumerate(tools, start=1):
            self._unchecked[request, position] = tool

    async def request_step(
        self, run: AgentRun, request: int, tools: Iterable[str], work: Callable[[], Awaitable[Any]]
    ) -> Any:
        """Call *work* as the step of a request, which offers *tools* to the model."""
        self.note_offered(tools)
        return await run.step(request_name(request), partial(self._request, run, work))

    def note_offered(self, tools: Iterable[str]) -> None:
        self._offered.update(tools)

    async def _request(self, run: AgentRun, work: Callable[[], Awaitable[Any]]) -> Any:
        self.check(run)
        return await work()

    def check(self, run: AgentRun) -> None:
        """
        Refuse a new model request if this run has not reached a stored tool call.

        Call this inside the request's step.
        """
        steps = current_steps()
        around = _running_step().parent
        assert around is not None
        missed = steps.missed_in(around)
        first_request = re.compile(re.escape(f"{run.label}: {request_name(1)}") + r"(?!\d)")
        if any(map(first_request.search, missed)):
            # The run goes on from a checkpointer's state, which has the results of its calls.
            return
        for (request, position), tool in self._unchecked.items():
            # A wrapper may have renamed the tool, so its step is known by the position alone.
            place = f"{run.label}: {tool_name(request, position, '')}"
            for name in missed:
                if place in name and tool in self._offered:
                    steps.checks.refuse_rejected(name)
        self._unchecked.clear()


def check_rejection_in_step() -> None:
    """Fail the run if the current tool call, which was rejected, has unreached stored steps."""
    steps = current_steps()
    step = _running_step()
    if steps.missed_in(step):
        steps.checks.refuse_rejected(step.name)


def _running_step() -> Scope:
    step = SCOPE.get()
    assert step is not None
    return step
