"""`serve`: one handler for many tasks at once."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import math
import os
import signal
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import anyio
from anyio.from_thread import BlockingPortal

from mesh.api.sdk.errors import log_warning
from mesh.api.sdk.work import BlockingTask, ClaimedTask, Origin, Task, Work
from mesh.core.errors import MeshError, UsageError

if TYPE_CHECKING:
    from anyio.abc import TaskGroup

    from mesh.api.sdk.queues import Claim
    from mesh.api.sdk.session import Session

#: A plain handler takes a thread for each job. A guess.
JOBS_MAX: Final = 10_000
#: Requests for tasks in progress, so that a free job need not wait until peers have confirmed the
#: claims for others. More would make the batches smaller.
_REQUESTS_MAX: Final = 3
_SIGNAL_POLL_S: Final = 0.2


class _Termination:
    """Turns SIGTERM into an orderly end of every `serve`, unless the program handles it itself."""

    def __init__(self) -> None:
        self.is_requested = False
        self._users = 0
        # A process pool ends its workers with SIGTERM.
        os.register_at_fork(after_in_child=self._restore)

    def _request(self, *_: object) -> None:
        self.is_requested = True
        self._restore()

    def _restore(self) -> None:
        if signal.getsignal(signal.SIGTERM) == self._request:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)

    @contextmanager
    def handled(self) -> Iterator[None]:
        """After the signal, the block raises SystemExit, so that the enclosing ones end too."""
        if threading.current_thread() is not threading.main_thread():
            yield
            return
        if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
            signal.signal(signal.SIGTERM, self._request)
        self._users += 1
        must_exit = False
        try:
            yield
        finally:
            self._users -= 1
            if not self._users:
                self._restore()
                must_exit, self.is_requested = self.is_requested, False
        if must_exit:
            # asyncio would log the exit as an error that nobody has retrieved.
            with suppress(RuntimeError):
                if task := asyncio.current_task():
                    task.add_done_callback(lambda it: it.cancelled() or it.exception())
            raise SystemExit(128 + signal.SIGTERM)


TERMINATION: Final = _Termination()


class Server:
    """One call of `serve`."""

    def __init__(
        self, session: Session, work: Work, handler: Callable[[Any], Any], jobs: int
    ) -> None:
        _check(handler, jobs)
        self._session, self._work, self._handler = session, work, handler
        self._is_async = any(map(inspect.iscoroutinefunction, (handler, type(handler).__call__)))
        self._free, self._freed = jobs, anyio.Event()
        self._scope, self._ended = anyio.CancelScope(), anyio.Event()
        self._loop_thread = threading.current_thread()
        self._error: BaseException | None = None
        self._portal: BlockingPortal

    async def run(self) -> None:
        self._session.state.servers.add(self)
        try:
            with self._scope:
                async with BlockingPortal() as self._portal, anyio.create_task_group() as signals:
                    signals.start_soon(self._await_signal)
                    async with anyio.create_task_group() as group:
                        for _ in range(min(self._free, _REQUESTS_MAX)):
                            group.start_soon(self._guarded, self._take, group)
                    signals.cancel_scope.cancel()
        except* KeyboardInterrupt:
            self._error = KeyboardInterrupt()
        finally:
            self._session.state.servers.discard(self)
            self._ended.set()
        if isinstance(self._error, MeshError):
            # Nobody may be awaiting a `serve` that runs in the background.
            log_warning(f"serve has stopped: {self._error.message}")
        if self._error is not None:
            raise self._error

    async def stop(self) -> None:
        """Interrupt the jobs, and wait until their tasks have been given back."""
        self._scope.cancel()
        await self._ended.wait()

    async def _await_signal(self) -> None:
        while not TERMINATION.is_requested:  # noqa: ASYNC110 - a signal handler sets it
            await anyio.sleep(_SIGNAL_POLL_S)
        self._scope.cancel()

    async def _guarded(self, function: Callable[[Any], Awaitable[None]], argument: object) -> None:
        """Have `run` raise an error as it is, where a task group would wrap it."""
        try:
            await function(argument)
        except (MeshError, KeyboardInterrupt) as error:
            self._error = self._error or error
            self._scope.cancel()

    async def _take(self, group: TaskGroup) -> None:
        while True:
            while not self._free:
                await self._freed.wait()
            reserved, self._free = self._free, 0
            claims = await self._work.take(reserved)
            self._give_back(reserved - len(claims))
            if not claims:
                return
            for claim in claims:
                group.start_soon(self._guarded, self._run_job, claim)

    def _give_back(self, jobs: int) -> None:
        self._free += jobs
        self._freed.set()
        self._freed = anyio.Event()

    async def _run_job(self, claim: Claim) -> None:
        session = self._session
        task = (
            Task(claim.view, session)
            if self._is_async
            else BlockingTask(claim.view, session, self._call)
        )
        try:
            await task.prepare(Origin.SERVE, claim.input)
            session.state.begin(task)
            await self._handle(task)
        except BaseException as error:
            if not await task.settle(_as_failure(error)):
                raise
        else:
            await task.settle(None)
        self._give_back(1)

    async def _handle(self, task: ClaimedTask) -> None:
        result = self._handler(task) if self._is_async else await self._in_thread(task)
        if inspect.isawaitable(result):
            with task.interruptible():
                result = await result
        if result is not None and not task.is_interrupted:
            task.result = result

    async def _in_thread(self, task: ClaimedTask) -> Any:
        # Trio's cache of daemon threads works under any event loop. Under asyncio, those of anyio
        # would keep the program from exiting until the handler has returned.
        from trio.lowlevel import start_thread_soon  # noqa: PLC0415 - slow to import

        outcomes: list[Any] = []
        returned = anyio.Event()

        def deliver(outcome: object) -> None:
            outcomes.append(outcome)
            with suppress(RuntimeError):  # `serve` has ended.
                self._portal.start_task_soon(returned.set)

        start_thread_soon(
            partial(contextvars.Context().run, self._handler, task), deliver, "mesh job"
        )
        await returned.wait()
        return outcomes[0].unwrap()

    def _call(self, function: Callable[..., Awaitable[Any]], *args: Any, **more: Any) -> Any:
        # A plain handler, such as a lambda, may have passed its task on to a coroutine.
        if threading.current_thread() is self._loop_thread:
            return function(*args, **more)
        return self._portal.call(partial(function, *args, **more))


def _as_failure(error: BaseException) -> BaseException:
    """Count a handler's `sys.exit`, or a cancellation that leaks from within it, as its failure."""
    is_cancelled = isinstance(error, anyio.get_cancelled_exc_class())
    if isinstance(error, SystemExit) or (is_cancelled and not _is_cancelled_from_outside()):
        failure = RuntimeError(f"the handler raised {error!r}")
        failure.__cause__ = error
        return failure
    return error


def _is_cancelled_from_outside() -> bool:
    if anyio.current_effective_deadline() == -math.inf:
        return True
    # At its end, `asyncio.run` cancels each task directly.
    task = (
        asyncio.current_task()
        if anyio.get_cancelled_exc_class() is asyncio.CancelledError
        else None
    )
    return task is None or task.cancelling() > 0


def _check(handler: Callable[[Any], Any], jobs: object) -> None:
    """Refuse what would otherwise fail every task."""
    if type(jobs) is not int or not 1 <= jobs <= JOBS_MAX:
        raise UsageError(f"invalid jobs: {jobs!r:.40}", hint=f"pass a number from 1 to {JOBS_MAX}")
    hint = "pass a function that takes the task and returns its result"
    if inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
        raise UsageError(f"the handler {handler!r:.80} is a generator", hint=hint)
    try:
        inspect.signature(handler, follow_wrapped=False).bind(None)
    except TypeError as error:
        raise UsageError(f"the handler cannot be called with a task: {error}", hint=hint) from None
    except ValueError:
        return  # Some built-in functions have no signature.
