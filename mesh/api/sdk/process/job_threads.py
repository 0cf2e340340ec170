"""
The threads of one `serve`: its synchronous handlers, and their calls into the event loop.

Waking a thread costs more than a short handler. So a thread that has finished a handler takes the
next one, and one more thread is always on its way in case that handler blocks. The event loop is
woken once for all handlers that end together, and so reports them in one request.
"""

from __future__ import annotations

import contextvars
import threading
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import CancelledError, Future
from contextlib import asynccontextmanager, suppress
from typing import Any, NamedTuple

import anyio
from anyio.abc import TaskGroup

from crdt.classes import define, field
from mesh.api.sdk.process.helpers import call_soon_from_anywhere


@define(eq=False)
class _Job:
    function: Callable[[], Any]
    has_ended: anyio.Event = field(factory=anyio.Event)
    result: Any = None
    error: BaseException | None = None

    def run(self) -> None:
        try:
            self.result = self.function()
        except BaseException as error:  # noqa: BLE001 - `JobThreads.run` raises it
            self.error = error


class _Call(NamedTuple):
    function: Callable[[], Awaitable[Any]]
    context: contextvars.Context
    answer: Future[Any]


class JobThreads:
    """Create it in the event loop, and use it within `running`."""

    def __init__(self) -> None:
        self._call_soon = call_soon_from_anywhere()
        self._loop_thread = threading.get_ident()
        self._waiting: deque[_Job] = deque()
        self._ended: deque[_Job] = deque()
        #: Is held from the start of a thread until that thread looks for a job.
        self._recruiting = threading.Lock()
        self._calls: deque[_Call] = deque()
        self._has_calls = anyio.Event()
        self._is_closed = False

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Serve the calls of threads. Those that have begun share the fate of the block."""
        async with anyio.create_task_group() as group:
            group.start_soon(self._begin_calls, group)
            try:
                yield
            finally:
                self._is_closed = True
                self._has_calls.set()
                for call in self._taken_calls():
                    call.answer.set_exception(CancelledError())

    # -- handlers -------------------------------------------------------------------------------

    async def run(self, function: Callable[[], Any]) -> Any:
        """Return the result of *function*, which runs in a thread even if this is cancelled."""
        job = _Job(function)
        self._waiting.append(job)
        try:
            self._recruit()
        except RuntimeError:
            # The system has no further thread. An earlier one may have taken the job all the same.
            with suppress(ValueError):
                self._waiting.remove(job)
                raise
        await job.has_ended.wait()
        if job.error is not None:
            raise job.error
        return job.result

    def _recruit(self) -> None:
        # Trio's cache of daemon threads works under any event loop. Under asyncio, anyio's threads
        # would keep the program from exiting until the handler has returned.
        from trio.lowlevel import start_thread_soon  # noqa: PLC0415 - slow to import

        if self._recruiting.acquire(blocking=False):
            try:
                start_thread_soon(self._work, lambda _: None, "mesh job")
            except RuntimeError:
                self._recruiting.release()
                raise

    def _work(self) -> None:
        self._recruiting.release()
        while self._run_next():
            continue
        self._announce_ends()

    def _run_next(self) -> bool:
        try:
            job = self._waiting.popleft()
        except IndexError:
            return False
        # This job may block, so leave neither the next job nor the news of an end to this thread.
        if not (self._waiting and self._has_recruited()):
            self._announce_ends()
        job.run()
        self._ended.append(job)
        return True

    def _has_recruited(self) -> bool:
        try:
            self._recruit()
        except RuntimeError:
            return False
        return True

    def _announce_ends(self) -> None:
        if self._ended:
            with suppress(RuntimeError):  # The event loop has ended.
                self._call_soon(self._note_ends)

    def _note_ends(self) -> None:
        while self._ended:
            self._ended.popleft().has_ended.set()

    # -- calls into the event loop --------------------------------------------------------------

    def call(self, function: Callable[[], Awaitable[Any]]) -> Any:
        """From a thread, await *function* in the event loop. Raises CancelledError at the end."""
        if threading.get_ident() == self._loop_thread:
            raise RuntimeError("This method cannot be called from the event loop thread")
        call = _Call(function, contextvars.copy_context(), Future())
        self._calls.append(call)
        if self._is_closed:
            call.answer.cancel()
        else:
            with suppress(RuntimeError):  # The loop has ended, so `running` has answered.
                self._call_soon(self._note_calls)
        return call.answer.result()

    def _note_calls(self) -> None:
        self._has_calls.set()

    def _taken_calls(self) -> list[_Call]:
        calls = [self._calls.popleft() for _ in range(len(self._calls))]
        return [call for call in calls if call.answer.set_running_or_notify_cancel()]

    async def _begin_calls(self, group: TaskGroup) -> None:
        # While a cancelled `serve` ends its runs, a thread may still record the result of a call.
        with anyio.CancelScope(shield=True):
            while not self._is_closed:
                self._has_calls = anyio.Event()
                for call in self._taken_calls():
                    call.context.run(group.start_soon, _answer, call)
                await self._has_calls.wait()


async def _answer(call: _Call) -> None:
    try:
        call.answer.set_result(await call.function())
    except anyio.get_cancelled_exc_class():
        call.answer.set_exception(CancelledError())
        raise
    except BaseException as error:
        call.answer.set_exception(error)
        if not isinstance(error, Exception):
            raise
