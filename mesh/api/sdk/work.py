"""
The claimed tasks that a program is given. Leaving the block completes one, and an error fails it.

These are classes rather than generators, because trio forbids yielding inside a cancel scope.
"""

from __future__ import annotations

import json
import logging
import math
import os
import threading
import time
from collections.abc import Awaitable, Callable, Iterable
from contextlib import AbstractContextManager
from decimal import Decimal
from numbers import Integral, Real
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, NoReturn, Self, TypeVar

import anyio

from mesh.api.sdk.documents import Named, Worknode, joined, name_of
from mesh.api.sdk.errors import Fail, Snooze, Stopped, Unsupported
from mesh.api.sdk.helpers import masked, require_process
from mesh.api.sdk.loop import Loop
from mesh.api.sdk.queues import Wanted
from mesh.api.sdk.run import CURRENT, STOPPED_HINT, Origin, Run
from mesh.core.errors import Conflict, MeshError, UsageError
from mesh.core.workers import ClaimState

if TYPE_CHECKING:
    from mesh.api.sdk.session import Session

__all__ = ["BlockingTask", "ClaimedTask", "Fail", "Snooze", "Task", "Work"]

#: The least time between two best-effort progress reports; nodes gossip them no more often.
REPORT_S: Final = 1.0
_T = TypeVar("_T")
_Task = TypeVar("_Task", bound="ClaimedTask")
_log: Final = logging.getLogger("mesh")


class ClaimedTask(Worknode):
    """A task that this agent has claimed, with the `result` to submit when the work ends."""

    __slots__ = ("_has_values", "_input", "_outer", "_run", "reported_s", "result", "session")

    def __init__(self, found: dict[str, Any], session: Session) -> None:
        super().__init__(found)
        self.session = session
        #: A string, or any value with a JSON form.
        self.result: Any = None
        self.reported_s = -math.inf
        self._run = Run(found, session.state.claims)
        self._input: Any = None
        self._has_values = True
        #: The run inside whose block this one's began.
        self._outer: Run | None = None

    async def _prepare(
        self, origin: Origin, loop: Loop | None = None, text: str | None = None
    ) -> Self:
        """Load the task's input, unless *text* has it."""
        run = self._run
        run.origin, run.loop = origin, loop
        self._has_values = await run.link.has_values()
        if text is None and self.get("has_input"):
            try:
                text = await run.link.repeated("values_input", node=self.id)
            except anyio.get_cancelled_exc_class() as error:
                if origin is not Origin.SERVE:
                    await run.settle(error, None)
                raise
        try:
            self._input = None if text is None else json.loads(text)
        except (ValueError, RecursionError) as error:
            self._input = Fail(f"its input is incomplete or damaged: {error}", retry=True)
        return self

    @property
    def input(self) -> Any:
        """The value with which the task was created; None without one."""
        if not self._has_values:
            raise Unsupported.of("task.input")
        if isinstance(self._input, Fail):
            raise self._input
        return self._input

    def __missing__(self, key: str) -> NoReturn:
        error = KeyError(key)
        if isinstance(self._input, dict) and key in self._input:
            error.add_note(f"that is a key of the task's input: task.input[{key!r}]")
        raise error

    @property
    def attempt(self) -> int:
        """The number of this attempt at the task; each new claim is one attempt."""
        return int(self["claim"]["attempt"])

    @property
    def token(self) -> str:
        """The claim's fencing token. External systems should reject one below the highest seen."""
        return str(self["claim"]["token"])

    @property
    def is_lost(self) -> bool:
        """Whether the work is to end, since the claim is lost or the run was stopped."""
        return self._run.is_lost()

    @property
    def is_ended(self) -> bool:
        """Whether the block has already reported the outcome itself."""
        return self._run.attempt.has_concluded

    def _is_report_due(self, percent: int) -> bool:
        now_s = time.monotonic()
        is_early = percent != 100 and now_s < self.reported_s + REPORT_S
        if is_early or self._run.attempt.must_terminate:
            return False
        self.reported_s = now_s
        return True

    async def _send_report(self, percent: int) -> None:
        try:
            await self.session.ask("progress", node=self.id, percent=percent, answer="short")
        except Conflict:
            self._run.lose()
        except UsageError:
            raise
        except MeshError as error:
            _log.debug("progress of task %s was not reported: %s", self.short, error)

    async def _report(self, percent: int) -> None:
        if self._is_report_due(percent):
            await self._send_report(percent)

    async def _progress(self, percent: int, note: str | None) -> None:
        run = self._run
        if not run.is_from_loop:
            await self.session.progress(self, percent, note)
            return
        run.raise_if_stopped()
        try:
            await self.session.progress(self, percent, note)
        except Conflict:
            if self.is_ended:
                raise
            run.lose()
        run.raise_if_stopped()

    async def _spend(self, model: str | None, *, last: bool, **amounts: Any) -> None:
        given = {name: _number(value) for name, value in amounts.items() if value is not None}
        await self._run.spend(str(model or ""), given, last=last)

    async def _ask(self, text: str) -> str:
        run = self._run
        run.raise_if_stopped()
        if run.link.home is None:
            raise Unsupported.of("task.ask")
        asked = str(masked({"text": text})["text"]).strip()
        for question in reversed((await self.session.show(self)).get("questions", ())):
            if question["text"] == asked and question["answer"]:
                return str(question["answer"]["text"])
        run.raise_if_stopped()
        await run.link.repeated("ask", node=self.id, text=text)
        run.conclude(ClaimState.BLOCKED)
        raise run.stopped(f"task {self.short} waits for an answer")

    async def _add_to_log(self, text: object) -> None:
        self._run.trace.add(str(text))

    def _enter_block(self) -> None:
        self._outer = CURRENT.get()
        CURRENT.set(self._run)

    def _leave_block(self) -> None:
        CURRENT.set(self._outer)


def _number(value: Any) -> Any:
    """Convert the numbers of other libraries, such as a price as a Decimal."""
    if isinstance(value, bool) or not isinstance(value, Real | Decimal):
        return value
    return int(value) if isinstance(value, Integral) else float(value)


class Task(ClaimedTask):
    """
    A claimed task, as an asynchronous handler gets it, or used as a context manager.

        async with task:
            task.result = await build(task.input)

    Leaving the block completes the task with `result`. An exception fails the task, and is logged
    and suppressed; `Snooze` defers it instead. If the claim is lost or the run is stopped, the
    block is cancelled. If the block is cancelled from outside, the claim is released.
    """

    __slots__ = ("_block",)

    _block: AbstractContextManager[None]

    async def progress(self, percent: int, note: str | None = None) -> None:
        """Record the task's progress. Raises Conflict if this agent no longer has the claim."""
        with self._run.halting():
            await self._progress(percent, note)

    async def report(self, percent: int) -> None:
        """Report task progress, best effort: calls within a second of the last are dropped."""
        await self._report(percent)

    async def log(self, text: object) -> None:
        """Add *text* to this attempt's log, which `m.logs` and `mesh logs` read on any machine."""
        await self._add_to_log(text)

    async def spend(
        self,
        cost: float | None = None,
        *,
        model: str | None = None,
        input_tokens: int | None = None,
        cached_tokens: int | None = None,
        output_tokens: int | None = None,
        last: bool = False,
        cache_write_tokens: int | None = None,
        cache_write_1h_tokens: int | None = None,
    ) -> None:
        """
        Add one model call to the task's usage. Then raise Stopped if the run must end.

        *cost* is in US dollars. Without it, a hard budget estimates it from *model* and the tokens.
        *last* says that the run is about to return. Neither a budget nor the brake then stops it,
        so the answer that was paid for is kept.
        *input_tokens* are those not read from the cache. They include *cache_write_tokens*, which
        include those that are cached for an hour.
        """
        with self._run.halting():
            await self._spend(
                model,
                cost=cost,
                input_tokens=input_tokens,
                cached_tokens=cached_tokens,
                output_tokens=output_tokens,
                last=last,
                cache_write_tokens=cache_write_tokens,
                cache_write_1h_tokens=cache_write_1h_tokens,
            )

    async def ask(self, text: str) -> str:
        """
        Return a person's answer to the question *text*.

        Without an answer, this asks the question and raises Stopped. Once it is answered, the task
        runs again from its start.
        """
        with self._run.halting():
            return await self._ask(text)

    def is_report_due(self, percent: int) -> bool:
        """Whether `report` would send this value now. If so, the time is recorded."""
        return self._is_report_due(percent)

    async def send_report(self, percent: int) -> None:
        """Like `report`, but send each value."""
        await self._send_report(percent)

    def lose(self) -> None:
        """Record that the claim is lost, and cancel the block."""
        self._run.lose()

    async def settle(self, error: BaseException | None) -> bool:
        """Report the outcome as the end of the block does; return whether to suppress *error*."""
        return await self._run.settle(error, self.result)

    async def __aenter__(self) -> Self:
        # `serve` itself begins and ends the run.
        if self._run.origin is not Origin.SERVE:
            self._block = self._run.interruptible()
            self._block.__enter__()
            self._run.begin()
            self._enter_block()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        if self._run.origin is Origin.SERVE:
            return False
        self._leave_block()
        try:
            if self._block.__exit__(kind, error, trace):
                error = None
        except BaseException as rest:  # noqa: BLE001 - what else went wrong while it was cancelled
            error = rest
        return await self.settle(error)


class BlockingTask(ClaimedTask):
    """
    A claimed task for a plain handler or `with` block: the methods of `Task`, without `await`.

    Plain code cannot be interrupted. If the claim is lost or the run is stopped, `is_lost` is set,
    and `progress` and `spend` raise.
    """

    __slots__ = ("_call_loop", "_loop_thread", "_pid")

    def __init__(self, view: dict[str, Any], session: Session, run: Callable[..., Any]) -> None:
        super().__init__(view, session)
        self._call_loop, self._pid = run, os.getpid()
        self._loop_thread = threading.current_thread()

    def _call(self, function: Callable[..., Awaitable[_T]], *args: Any, **more: Any) -> _T:
        require_process(self._pid)
        if self._run.is_settled and self._run.origin is Origin.SERVE:
            raise Stopped(f"the run of task {self.short} has ended", hint=STOPPED_HINT)
        if self._is_awaited():
            return self._awaited(function(*args, **more))  # type: ignore[return-value]
        with self._run.halting():
            result: _T = self._call_loop(function, *args, **more)
        return result

    def _is_awaited(self) -> bool:
        """Whether a plain handler, such as a lambda, has passed its task on to a coroutine."""
        return self._run.origin is Origin.SERVE and threading.current_thread() is self._loop_thread

    async def _awaited(self, call: Awaitable[_T]) -> _T:
        with self._run.halting():
            return await call

    def progress(self, percent: int, note: str | None = None) -> None:
        """Record the task's progress. Raises Conflict if this agent no longer has the claim."""
        return self._call(self._progress, percent, note)

    def report(self, percent: int) -> None:
        """Report task progress, best effort: calls within a second of the last are dropped."""
        if self._is_awaited():
            return self._call(self._report, percent)
        return self._call(self._send_report, percent) if self._is_report_due(percent) else None

    def log(self, text: object) -> None:
        """Add *text* to this attempt's log; see `Task.log`."""
        return self._call(self._add_to_log, text)

    def spend(
        self,
        cost: float | None = None,
        *,
        model: str | None = None,
        input_tokens: int | None = None,
        cached_tokens: int | None = None,
        output_tokens: int | None = None,
        last: bool = False,
        cache_write_tokens: int | None = None,
        cache_write_1h_tokens: int | None = None,
    ) -> None:
        """Add one model call to the task's usage; see `Task.spend`."""
        return self._call(
            self._spend,
            model,
            cost=cost,
            input_tokens=input_tokens,
            cached_tokens=cached_tokens,
            output_tokens=output_tokens,
            last=last,
            cache_write_tokens=cache_write_tokens,
            cache_write_1h_tokens=cache_write_1h_tokens,
        )

    def ask(self, text: str) -> str:
        """Return a person's answer to the question *text*; see `Task.ask`."""
        return self._call(self._ask, text)

    def __enter__(self) -> Self:
        if self._run.origin is not Origin.SERVE:
            self._call(self._begin)
            self._enter_block()
        return self

    async def _begin(self) -> None:
        self._run.begin()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        if self._run.origin is Origin.SERVE:
            return False
        self._leave_block()
        return self._call(self._run.settle, error, self.result)


def task_filters(under: Named | None, skills: Iterable[str] | None) -> dict[str, Any]:
    return {"under": name_of(under), "skills": joined(skills)}


class Work:
    """An asynchronous iterator that claims each task before yielding it."""

    def __init__(self, session: Session, filters: dict[str, Any], *, until_empty: bool) -> None:
        self._session, self._filters = session, filters
        self._wanted = Wanted(filters, until_empty=until_empty, is_served=False)
        self._loop: Loop | None = None

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Task:
        if (task := await self.take(lambda view: Task(view, self._session))) is None:
            raise StopAsyncIteration
        return task

    async def take(self, new_task: Callable[[dict[str, Any]], _Task]) -> _Task | None:
        """Wait for a task and claim it; None if the loop is drained, or with `until_empty`."""
        state = self._session.state
        loop = self._loop = self._loop or state.shared_loop(self._filters)
        for claim in await loop.take(self._wanted, 1):
            state.claims.keep(claim.view)
            task = new_task(claim.view)
            return await task._prepare(Origin.WORK, loop, claim.input)  # noqa: SLF001 - hidden only from programs
        self._loop = None
        return None
