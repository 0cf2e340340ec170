"""
`current_task`, for code that a framework calls on a handler's behalf.

A framework runs a synchronous tool in a thread, even for an async handler. For a synchronous
handler it starts an event loop of its own. The handler's task object would not work in either case:
a thread cannot await `confirm`, and a blocking `confirm` would freeze the event loop, including the
tools for which `confirm` waits. So such code gets a *twin*: the same task, with methods in the form
that the code can call.
"""

from __future__ import annotations

import inspect
import threading
from collections.abc import Awaitable, Callable, Iterator
from concurrent import futures
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any, Final

import anyio
import anyio.to_thread

from crdt.classes import frozen
from mesh.api.sdk.errors import Fail, Stopped, log_warning
from mesh.api.sdk.process.pools import has_parent_with_runs
from mesh.api.sdk.replay.branches import task_or_thread
from mesh.api.sdk.replay.scopes import Scope
from mesh.api.sdk.runs.handler_context import HANDLING
from mesh.api.sdk.runs.run import RUNNING, STOPPED_HINT
from mesh.api.sdk.steps.step_waits import Receive
from mesh.api.sdk.work import BlockingTask, ClaimedTask, Task
from mesh.core.errors import Mistake

#: If the event loop accepts no call from a thread for this long, an async handler is probably
#: blocking the event loop while it waits for that thread. A guess.
BLOCKED_LOOP_S: Final = 20.0
_IS_OUTSIDE: Final = ContextVar("mesh outside tasks", default=False)


def current_task() -> Any:
    """
    Return the task of the handler or block that the calling code belongs to, or None.

    In the handler itself, this is the object that the handler has got. A thread or an async task
    that has inherited the handler's context variables gets the same task, as a `BlockingTask` in
    the thread and as a `Task` in async code.
    """
    handling = HANDLING.get()
    if handling is None:
        return None
    caller = task_or_thread()
    if caller is handling.owner:
        return handling.task
    if not isinstance(caller, threading.Thread):
        return asynchronous(handling.task)
    return handling.task if is_in_sessions_thread(handling.task) else blocking(handling.task)


def blocking(task: ClaimedTask) -> BlockingTask:
    """Return *task* with methods for a thread that is not its session's."""
    return task if isinstance(task, BlockingTask) else _TwinInThread(task)


def asynchronous(task: ClaimedTask) -> Task:
    """Return *task* with methods that the calling event loop can await."""
    if not is_in_sessions_thread(task):
        return _TwinInOtherLoop(task)
    return task if isinstance(task, Task) else _TwinInSessionsLoop(task)


@contextmanager
def outside_tasks() -> Iterator[None]:
    """
    Say that the code in this block works for no task, as a web server's thread does.

    While its program is running a task, a step or a durable agent in another thread or in a pool's
    process is refused otherwise. In this block, it is a plain call, which no budget counts.
    """
    token = _IS_OUTSIDE.set(True)
    try:
        yield
    finally:
        _IS_OUTSIDE.reset(token)


def is_any_task_running() -> bool:
    """Whether code without a task could be working for one, of this process or of its parent."""
    return not _IS_OUTSIDE.get() and (bool(RUNNING) or has_parent_with_runs())


def refuse_if_lost(subject: str, *, is_blocking_step: bool = False) -> None:
    """
    Refuse a step or an agent without a task, if its caller has probably lost its context.

    An async task inherits its context, so in the main thread and in a session's event loop only a
    step outside async code is suspect. In a thread, that raises Fail. Other cases raise Mistake,
    so that the task waits for a person.
    """
    if not is_any_task_running():
        return
    harm = "so it would be neither stored nor counted"
    other = "or `with mesh.outside_tasks()` if it works for no task"
    if not RUNNING:
        hint = f"call it in the handler, and use the pool inside it, {other}"
        raise Mistake(f"{subject} was called in a pool's process, {harm}", hint=hint)
    problem = f"{subject} was called in a thread that belongs to no task, {harm}"
    hint = f"use pool.submit(contextvars.copy_context().run, function, …), {other}"
    if is_blocking_step:
        raise Fail(f"{problem}; {hint}")
    unsuspected = {threading.main_thread(), *(run.loop_thread for run in RUNNING.copy())}
    if threading.current_thread() not in unsuspected:
        raise Mistake(problem, hint=hint)


def can_block(task: ClaimedTask) -> bool:
    """Whether the calling code can use the methods of *task* without `await`."""
    return isinstance(task, BlockingTask) and not is_in_sessions_thread(task)


def is_in_sessions_thread(task: ClaimedTask) -> bool:
    return threading.current_thread() is task._loop_thread  # noqa: SLF001 - hidden only from programs


class _Twin(ClaimedTask):
    """Reads and writes the attributes of the handler's task, such as `result`."""

    __slots__ = ()

    _original: ClaimedTask

    def __init__(self, original: ClaimedTask) -> None:
        self.update(original)
        object.__setattr__(self, "_original", original)

    def __getattr__(self, name: str) -> Any:
        return getattr(object.__getattribute__(self, "_original"), name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._original, name, value)

    def _submit[T](self, function: Callable[..., Awaitable[T]], *args: Any) -> futures.Future[T]:
        """Start *function* in the session's event loop."""
        watchdog = threading.Timer(BLOCKED_LOOP_S, self._warn_of_blocked_loop)
        watchdog.start()
        try:
            return self._run.link.background.portal.start_task_soon(function, *args)
        except RuntimeError:
            raise self._session_has_ended() from None
        finally:
            watchdog.cancel()

    def _outcome[T](self, future: futures.Future[T]) -> T:
        try:
            return future.result()
        except futures.CancelledError:
            raise self._session_has_ended() from None

    def _call_loop[T](self, function: Callable[..., Awaitable[T]], *args: Any) -> T:
        return self._outcome(self._submit(function, *args))

    def _session_has_ended(self) -> Stopped:
        return Stopped(f"the session of task {self.short} has ended", hint=STOPPED_HINT)

    def _warn_of_blocked_loop(self) -> None:
        log_warning(
            f"a thread of task {self.short} has waited {BLOCKED_LOOP_S:g} s for the event loop, "
            "which an async handler is blocking; await the asynchronous form of that call, or make "
            "the handler synchronous"
        )


class _TwinInThread(_Twin, BlockingTask):
    """An async handler's task, for a thread that the handler has started."""


class _TwinInSessionsLoop(_Twin, Task):
    """The task of a synchronous handler, such as a lambda, that has returned a coroutine."""


@frozen
class _SessionInOtherLoop:
    """A session's coroutine methods, for an event loop that is not its own."""

    _session: object
    _wait_for: Callable[[Callable[[], Awaitable[Any]]], Awaitable[Any]]

    def __getattr__(self, name: str) -> Callable[..., Awaitable[Any]]:
        method = getattr(self._session, name)
        if not inspect.iscoroutinefunction(method):
            raise AttributeError(
                f"task.mesh.{name} is not available in an event loop that is not the session's; "
                "use mesh.current_task().mesh in a thread, as by asyncio.to_thread"
            )

        async def call(*args: Any, **more: Any) -> Any:
            return await self._wait_for(partial(method, *args, **more))

        return call


class _TwinInOtherLoop(_Twin, Task):
    """
    A task for an event loop that is not its session's.

    A call that records something blocks the caller's event loop briefly, so no cancellation can
    lose the record. A call that may wait for other steps does not block that event loop.
    """

    @property
    def mesh(self) -> Any:
        return _SessionInOtherLoop(self.session, self._wait_for)

    def _record[T](self, function: Callable[..., Awaitable[T]], *args: Any, **more: Any) -> T:
        self._require_open_run()
        return self._call_loop(self._in_callers_step(partial(function, *args, **more)))

    async def _recording[T](self, call: Callable[[], Awaitable[T]]) -> T:
        return self._call_loop(self._in_callers_step(call))

    async def _wait_for[T](self, call: Callable[[], Awaitable[T]]) -> T:
        self._require_open_run()
        future = self._submit(self._in_callers_step(call))
        has_ended = threading.Event()
        future.add_done_callback(lambda _: has_ended.set())
        try:
            # Under the default limiter, waiting questions could take the threads that tools need.
            await anyio.to_thread.run_sync(
                has_ended.wait, abandon_on_cancel=True, limiter=anyio.CapacityLimiter(1)
            )
        finally:
            future.cancel()
        return self._outcome(future)

    async def _halting[T](self, call: Callable[[], Awaitable[T]], *, at_once: bool = False) -> T:
        perform: Callable[[], Awaitable[T]] = partial(self._wait_for, call)
        if not isinstance(call, Receive):
            return await super()._halting(perform, at_once=at_once)
        # The caller can be cancelled after the session's event loop has ended the call.
        receive: Callable[[], Awaitable[T]] = Receive(perform, call.give_back)
        with self._steps.receipts.watching_caller(call.give_back):
            return await super()._halting(receive, at_once=at_once)

    async def _compute(self, scope: Scope, function: Callable[[], Any], returns: Any) -> Any:
        steps = self._steps
        cancellation = None
        with self._run.halting():
            try:
                if (text := await self._wait_for(partial(steps.begin, scope))) is None:
                    with self._run.observer.computing(scope):
                        computed = function()
                        if inspect.isawaitable(computed):
                            computed = await computed
                    text = self._record(steps.store_result, scope, computed, returns)
            except anyio.get_cancelled_exc_class() as error:
                cancellation = error
                raise
            finally:
                if not self._run.is_settled:
                    self._call_loop(steps.end_in_thread, scope, cancellation)
        return steps.value(scope, text, returns)

    async def _spend(
        self, model: str | None, provider: str | None, *, last: bool, **amounts: Any
    ) -> None:
        self._record(super()._spend, model, provider, last=last, **amounts)

    async def _progress(self, percent: int, note: str | None) -> None:
        self._record(super()._progress, percent, note)

    async def _send_report(self) -> None:
        self._record(super()._send_report)

    async def _add_to_log(self, text: object) -> None:
        self._record(super()._add_to_log, text)
