"""
The steps of a run that are under way, and the turns that they take with its questions.

A question ends the run, and would cut off a step that is being paid for. So a question is sent only
while every step *rests*, which means that it waits for a question or for other tasks. And no step
starts while a question is being sent.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager

import anyio

from mesh.api.sdk.process.context_managers import contextmanager
from mesh.api.sdk.replay.scopes import Scope


class Traffic:
    """
    The running steps and questions of one run.

    Outside the event loop, only `running` may be read.

    Attributes:
        running: The steps that are being computed, including those that rest.
        has_asked: A question or a wait has ended the run.
        calls_ended: How many calls have ended so far, stored ones too.
    """

    def __init__(self) -> None:
        self.running: set[Scope] = set()
        self.has_asked = False
        self.calls_ended = 0
        self._resting: set[Scope] = set()
        #: For each branch that waits for other tasks, or for the run's end: the step that it is in.
        self._idle: list[Scope] = []
        #: `_asking` counts the questions that wait for their turn or are being sent. `_sending`
        #: counts only those that are being sent.
        self._asking = 0
        self._sending = 0
        self._changed: anyio.Event | None = None

    def rest(self, scope: Scope) -> None:
        self._resting.add(scope)
        self._notify()

    def resume(self, scope: Scope) -> None:
        self._resting.discard(scope)

    def end(self, scope: Scope) -> None:
        self.calls_ended += 1
        self.running.discard(scope)
        self._resting.discard(scope)
        self._notify()

    @contextmanager
    def idling(self, scope: Scope) -> Iterator[None]:
        self._idle.append(scope)
        self._notify()
        try:
            yield
        finally:
            self._idle.remove(scope)

    def are_all_resting(self) -> bool:
        return self.running <= {outer for scope in self._resting for outer in scope.lineage()}

    def are_all_idle(self) -> bool:
        """Whether the run's end would cut off no step that is at work."""
        waiting = (*self._resting, *self._idle)
        return self.running <= {outer for scope in waiting for outer in scope.lineage()}

    async def turn_of_step(self) -> None:
        """Wait until no question is being sent. `has_asked` then says if one has ended the run."""
        await self.nothing_being_sent()
        if self.has_asked:
            await self.all_questions_sent()

    @asynccontextmanager
    async def turn_of_question(self, scope: Scope, wait_s_max: float) -> AsyncIterator[None]:
        """Wait until all steps rest, and start none during the block."""
        self._asking += 1
        self.rest(scope)
        try:
            with anyio.move_on_after(wait_s_max):
                await self.until(self.are_all_resting)
            self._sending += 1
            try:
                yield
            finally:
                self._sending -= 1
        finally:
            self._asking -= 1
            self._notify()

    async def nothing_being_sent(self) -> None:
        await self.until(lambda: not self._sending)

    async def all_questions_sent(self) -> None:
        """Wait until all branches have sent their questions, which the run's end would cancel."""
        await self.until(lambda: not self._asking)

    async def until(self, is_true: Callable[[], bool]) -> None:
        while not is_true():
            self._changed = self._changed or anyio.Event()
            await self._changed.wait()

    def _notify(self) -> None:
        if self._changed is not None:
            self._changed.set()
            self._changed = None
