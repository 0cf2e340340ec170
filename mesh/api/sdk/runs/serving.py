"""`serve`: one handler for many tasks at once."""

from __future__ import annotations

import contextvars
import inspect
import math
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from concurrent.futures import CancelledError
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Final, Protocol

import anyio
import anyio.lowlevel
from anyio.abc import TaskGroup

from crdt.classes import define
from mesh.api.sdk.errors import Halted, Snooze, Stopped, Unsupported, log_warning
from mesh.api.sdk.loops.endings import Endings
from mesh.api.sdk.loops.queues import Claim, Wanted
from mesh.api.sdk.process.helpers import asyncio_task
from mesh.api.sdk.process.termination import is_exit_by_signal, raise_exit
from mesh.api.sdk.raised.failures import members
from mesh.api.sdk.replay.branches import enter_handler
from mesh.api.sdk.runs.handler_context import begin_handling
from mesh.api.sdk.runs.interruption import CLEAN_UP_S
from mesh.api.sdk.runs.lingering import Linger
from mesh.api.sdk.runs.run import CURRENT, STOPPED_HINT, Origin, Run
from mesh.api.sdk.runs.settlement import Settlement
from mesh.api.sdk.signatures import signature_of
from mesh.core.errors import MeshError, UsageError
from mesh.core.fair_places import FairPlaces
lazy from mesh.api.sdk.loops.loop import Loop
lazy from mesh.api.sdk.process.job_threads import JobThreads

#: A synchronous handler takes a thread for each job. A guess.
JOBS_MAX: Final = 10_000
#: A job counts as held once its handler has gone on for this long after it was told to end.
HELD_S: Final = CLEAN_UP_S + 2
#: How many requests for tasks may be in flight. With several, a free job need not wait until peers
#: have confirmed the claims of other jobs. With more, each request would claim fewer tasks.
_REQUESTS_MAX: Final = 3
#: How often a `serve` looks at its stopped handlers and its slowdown, while it has any.
_TROUBLE_POLL_S: Final = 0.2
#: A `serve` that begins after SIGTERM takes no task, and returns after this long. Without that
#: pause, a program that calls `serve` in a loop would spin.
_AFTER_SIGNAL_S: Final = 0.2
#: How many runs may be without a job, because they linger or wait in `task.map`. Beyond that, a
#: task that calls `task.map` is deferred for the time below. Guesses.
WAITING_MAX: Final = 1_000
_DEFERRED_S: Final = 30


class Served(Protocol):
    """The task object that a handler gets."""

    result: Any
    _run: Run

    async def _prepare(
        self, origin: Origin, loop: Loop | None, text: str | None, *, until_empty: bool
    ) -> object: ...


#: Makes a handler's task from its view. For a synchronous handler, the second argument is the
#: function that calls the event loop; otherwise it is None.
TaskFactory = Callable[[dict[str, Any], Callable[..., Any] | None], Served]


@define(eq=False)
class Dispatcher:
    """A handler that chooses, from a task's view, the async or synchronous function to call."""

    choose: Callable[[Mapping[str, Any]], Callable[[Any], Any]]

    def __call__(self, task: Any) -> Any:
        return self.choose(task)(task)


class Server:
    """One call of `serve`."""

    def __init__(
        self,
        loop: Loop,
        wanted: Wanted,
        handler: Callable[[Any], Any],
        new_task: TaskFactory,
        *,
        jobs: int,
        grace_s: float,
        linger_s: float = 0,
    ) -> None:
        self._loop = loop
        self._termination = loop.claims.link.termination
        self._wanted = wanted
        self._handler = handler
        self._new_task = new_task
        self._jobs = jobs
        self._free = jobs
        self._grace_s = grace_s
        self._linger = Linger(linger_s, loop.awaits_end_of)
        #: `_free` counts the jobs that may ask for tasks, and `_busy` those that run a handler. A
        #: handler that lingers or waits in `task.map` counts in `_waiting` instead.
        self._busy = 0
        self._waiting = FairPlaces(WAITING_MAX)
        self._freed = anyio.Event()
        self._is_finished = False
        #: Is set when `_supervise` has something to do.
        self._news = anyio.Event()
        self._ended = anyio.Event()
        self._scope = anyio.CancelScope()
        self._takers = {anyio.CancelScope() for _ in range(min(jobs, _REQUESTS_MAX))}
        #: The takers that wait for a free job.
        self._idle_takers: set[anyio.CancelScope] = set()
        self._endings = Endings(self._may_send_ends, self._wake_waiting_jobs)
        #: Each run, and whether its handler is async.
        self._runs: dict[Run, bool] = {}
        #: When each run that was told to end begins to count as holding its job.
        self._held_at_s: dict[Run, float] = {}
        self._held: set[Run] = set()
        self._host = asyncio_task()
        self._is_ending = False
        self._host_cancellations = self._host.cancelling() if self._host else 0
        self._error: BaseException | None = None
        self._threads = JobThreads()

    async def run(self) -> None:
        if self._termination.is_requested:
            self._loop.close()
            self._ended.set()
            await anyio.sleep(_AFTER_SIGNAL_S)
            return
        if self._grace_s:
            self._loop.show_grace(self._grace_s)
        with self._termination.serving(self._grace_s, self._wake):
            await self._serve()

    async def _serve(self) -> None:
        try:
            with self._scope:
                async with self._threads.running(), anyio.create_task_group() as group:
                    for scope in list(self._takers):
                        group.start_soon(self._guarded, partial(self._take, group, scope))
                    await self._supervise()
        except* KeyboardInterrupt:
            self._error = KeyboardInterrupt()
        except* SystemExit as exits:
            self._error = next(members(exits))
        finally:
            self._loop.close()
            self._ended.set()
        if isinstance(self._error, SystemExit):
            raise_exit(self._error)
        if self._error is not None:
            raise self._error

    async def stop(self) -> None:
        """Interrupt the jobs, and wait until their tasks have been given back."""
        await self._linger.end()
        self._scope.cancel()
        await self._ended.wait()

    async def _supervise(self) -> None:
        """Return when all work has ended. On any exit, interrupt the remaining runs."""
        try:
            while not self._is_finished:
                self._news = anyio.Event()
                if self._termination.is_requested and self._scope.deadline == math.inf:
                    await self._begin_grace()
                self._note_held_jobs()
                self._update_slowdown()
                has_trouble = self._held_at_s or self._loop.is_slowed
                with anyio.move_on_after(_TROUBLE_POLL_S if has_trouble else math.inf):
                    await self._news.wait()
        finally:
            self._is_ending = True
            for run in self._runs:
                run.stop()

    def _wake(self) -> None:
        self._news.set()

    async def _begin_grace(self) -> None:
        for scope in self._takers:
            scope.cancel()
        # A step that the end of the grace cuts off is paid for again. Docker kills the process even
        # earlier, after ten seconds.
        for run in self._runs:
            run.is_draining = True
        await self._linger.end()
        if self._grace_s and self._runs:
            log_warning(
                f"SIGTERM: no new task is taken, and the {len(self._runs)} that are running get "
                f"{self._grace_s:g} s to finish"
            )
        self._loop.show_grace_begun()
        self._scope.deadline = anyio.current_time() + self._grace_s
        for run in self._runs:
            run.steps_until_s = anyio.current_time() + self._grace_s / 2

    def _note_held_jobs(self) -> None:
        now_s = anyio.current_time()
        overdue = (run for run, at_s in self._held_at_s.items() if at_s <= now_s)
        # After the brake or a hard budget, a synchronous handler that has not got `Stopped` is
        # meant to finish its task. So its job does not count as held.
        held = {
            run
            for run in overdue
            if self._runs.get(run) or run.has_met_stop or run.attempt.claim.is_lost
        }
        for run in held - self._held:
            run.warn(
                f"the handler of task {run.short} has not returned {HELD_S:g} s after it was "
                f"stopped, so {len(held)} of {self._jobs} jobs take no tasks; give its calls a "
                "timeout"
            )
        if held != self._held:
            self._held = held
            self._loop.show_held_jobs(len(held), self._jobs)

    def _update_slowdown(self) -> None:
        withheld = self._loop.withheld_jobs
        self._loop.update_slowdown()
        if self._loop.withheld_jobs < withheld:
            self._wake_waiting_jobs()

    def _note_termination(self, run: Run) -> None:
        self._held_at_s[run] = anyio.current_time() + HELD_S
        self._wake()

    async def _guarded(self, function: Callable[[], Awaitable[None]]) -> None:
        """Call *function*, and keep its error for `run` to raise without an exception group."""
        try:
            await function()
        except (MeshError, KeyboardInterrupt, SystemExit) as error:
            self._error = self._error or error
            self._scope.cancel()
        if not (self._takers or self._runs):
            self._is_finished = True
        if self._is_finished or self._loop.is_slowed:
            self._wake()

    async def _take(self, group: TaskGroup, scope: anyio.CancelScope) -> None:
        with scope:
            while True:
                await self._until_job_is_free(scope)
                reserved = max(0, self._free - self._loop.withheld_jobs)
                self._free -= reserved
                claims = await self._request(reserved)
                # The tasks for the jobs of ending runs leave a debt, until those runs have ended.
                self._give_back(reserved - len(claims or ()))
                if claims is None:
                    continue
                if not claims:
                    await self._linger.end()
                    break
                for claim in claims:
                    is_async = self._is_async_for(claim.view)
                    task = self._new_task(claim.view, None if is_async else self._call)
                    self._runs[task._run] = is_async  # noqa: SLF001 - hidden only from handlers
                    group.start_soon(self._guarded, partial(self._run_job, task, claim))
        self._takers.discard(scope)

    async def _until_job_is_free(self, taker: anyio.CancelScope) -> None:
        """Wait until a job is free, or is about to be once its result has been sent."""
        self._idle_takers.add(taker)
        try:
            while self._free <= self._loop.withheld_jobs and not self._endings:
                await self._freed.wait()
        except BaseException:
            self._endings.turn_back()
            raise
        finally:
            self._idle_takers.discard(taker)

    def _may_send_ends(self) -> bool:
        # Below zero, a run that has returned from a wait needs the next free job.
        return bool(self._idle_takers) and self._free >= 0 and self._loop.is_untroubled

    async def _request(self, reserved: int) -> list[Claim] | None:
        if not self._endings:
            return await self._loop.take(self._wanted, reserved)
        with self._endings.taken() as ends:
            return await self._loop.take_after(ends, self._wanted, reserved + len(ends))

    def _is_async_for(self, view: Mapping[str, Any]) -> bool:
        handler = self._handler
        if isinstance(handler, Dispatcher):
            handler = handler.choose(view)
        return any(map(inspect.iscoroutinefunction, (handler, type(handler).__call__)))

    def _give_back(self, jobs: int) -> None:
        self._free += jobs
        self._wake_waiting_jobs()

    def _wake_waiting_jobs(self) -> None:
        self._freed.set()
        self._freed = anyio.Event()

    async def _run_job(self, task: Served, claim: Claim) -> None:
        """Run the handler in this task of the event loop, which is the job's own."""
        run = task._run  # noqa: SLF001 - hidden only from handlers
        run.on_termination = partial(self._note_termination, run)
        tenant = claim.view.get("tenant")
        run.lending_job = _Loan(run, tenant, self._lend, self._reclaim).during
        run.linger = self._linger
        run.endings = self._endings
        must_wait = self._busy >= self._jobs
        try:
            await self._become_busy()
            await task._prepare(  # noqa: SLF001 - likewise
                Origin.SERVE, self._loop, claim.input, until_empty=self._wanted.until_empty
            )
            await anyio.lowlevel.checkpoint_if_cancelled()
            run.begin()
            if must_wait:
                # Nothing has watched the claim during that wait.
                await run.check_for_stop()
            with run.observer.in_span():
                await self._handle(task, run)
        except BaseException as error:
            if not await Settlement(run).settle(self._as_failure(error), None):
                raise
        else:
            await Settlement(run).settle(None, task.result)
        finally:
            del self._runs[run]
            self._held_at_s.pop(run, None)
            run.drop_hooks()
        self._busy -= 1
        self._give_back(1)

    async def _become_busy(self, *, is_returning: bool = False) -> None:
        """Wait for a job. A run that has returned from `task.map` may have taken the free one."""
        try:
            # Withheld jobs delay only a run that returns from `task.map`. A new run was claimed
            # within the limit that applied then, and its timeout is already running.
            while self._busy >= self._jobs - (self._loop.withheld_jobs if is_returning else 0):
                await self._freed.wait()
        finally:
            self._busy += 1

    def _lend(self, tenant: str | None) -> None:
        if not self._waiting.take(tenant):
            raise Snooze(_DEFERRED_S)
        self._busy = self._busy - 1
        self._give_back(1)

    async def _reclaim(self, tenant: str | None) -> None:
        self._waiting.give_back(tenant)
        self._free = self._free - 1
        await self._become_busy(is_returning=True)

    async def _handle(self, task: Served, run: Run) -> None:
        CURRENT.set(run)
        result = self._call_handler(task) if self._runs[run] else await self._in_thread(task)
        if inspect.isawaitable(result):
            awaitable, result = result, None
            # A synchronous handler has begun in a thread, and its coroutine goes on here.
            begin_handling(task)
            with run.interruptible():
                result = await awaitable
        if result is not None:
            task.result = result

    def _call_handler(self, task: Served) -> Any:
        begin_handling(task)
        enter_handler()
        return self._handler(task)

    async def _in_thread(self, task: Served) -> Any:
        return await self._threads.run(partial(_thread_context().run, self._call_handler, task))

    def _call(self, function: Callable[..., Awaitable[Any]], *args: Any, **more: Any) -> Any:
        try:
            return self._threads.call(partial(function, *args, **more))
        except CancelledError:
            raise Stopped("the run has ended with its `serve`", hint=STOPPED_HINT) from None

    def _as_failure(self, error: BaseException) -> BaseException:
        """Count any exception of a handler as its failure, apart from those that end `serve`."""
        cancelled = anyio.get_cancelled_exc_class()
        ending: tuple[type[BaseException], ...] = (KeyboardInterrupt, GeneratorExit, Unsupported)
        if self._is_cancelled():
            ending += (cancelled,)
        found = list(members(error))
        if any(isinstance(it, ending) or is_exit_by_signal(it) for it in found):
            return error
        if all(isinstance(it, Exception | Halted) for it in found):
            return error
        # The handler has called `sys.exit`, a library has panicked, or a cancellation has leaked.
        while (task := asyncio_task()) and task.uncancel():
            continue
        failure = RuntimeError(f"the handler raised {error!r}")
        failure.__cause__ = error
        return failure.with_traceback(error.__traceback__)

    def _is_cancelled(self) -> bool:
        if self._host is None or self._is_ending or anyio.current_effective_deadline() == -math.inf:
            return True
        # At its end, `asyncio.run` cancels each task directly.
        return self._host.cancelling() > self._host_cancellations


@define
class _Loan:
    """Lends one run's job for as long as any of its maps waits, or a `receive` lingers."""

    _run: Run
    _tenant: str | None
    _lend: Callable[[str | None], None]
    _reclaim: Callable[[str | None], Awaitable[None]]
    _maps: int = 0

    @asynccontextmanager
    async def during(self) -> AsyncIterator[None]:
        if not self._maps:
            self._lend(self._tenant)
        self._maps += 1
        self._run.has_lent_job = True
        has_ended_well = False
        try:
            yield
            has_ended_well = True
        finally:
            self._maps -= 1
            if not self._maps:
                self._run.has_lent_job = False
                # A run that is ending does not wait for its turn.
                with anyio.move_on_after(None if has_ended_well else 0):
                    await self._reclaim(self._tenant)


def _thread_context() -> contextvars.Context:
    """Return a copy of the caller's context variables, without the mark of its event loop."""
    context = contextvars.copy_context()
    if sniffio := sys.modules.get("sniffio"):
        context.run(sniffio.current_async_library_cvar.set, None)
    return context


def check_handler(handler: Callable[[Any], Any], jobs: object) -> None:
    """Refuse what would otherwise fail every task."""
    if type(jobs) is not int or not 1 <= jobs <= JOBS_MAX:
        raise UsageError(f"invalid jobs: {jobs!r:.40}", hint=f"pass a number from 1 to {JOBS_MAX}")
    hint = "pass a function that takes the task and returns its result"
    if inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
        raise UsageError(f"the handler {handler!r:.80} is a generator", hint=hint)
    try:
        signature_of(handler, follow_wrapped=False).bind(None)
    except TypeError as error:
        raise UsageError(f"the handler cannot be called with a task: {error}", hint=hint) from None
    except ValueError:
        return  # Some built-in functions have no signature.
