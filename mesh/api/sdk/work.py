"""
The work loop, in which leaving a task's block completes it and an exception fails it.

These are classes rather than generators, because trio forbids yielding inside a cancel scope.
"""

from __future__ import annotations

import json
import logging
import math
import os
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from decimal import Decimal
from enum import Enum, auto
from functools import partial
from numbers import Integral, Real
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, NoReturn, Self, TypeVar

import anyio

from mesh.api.sdk.documents import Named, Worknode, joined, name_of
from mesh.api.sdk.errors import Stopped, Unsupported
from mesh.api.sdk.helpers import masked, repeated, require_process
from mesh.api.sdk.queues import Claim, Wanted
from mesh.api.sdk.spending import Spending
from mesh.api.sdk.values import result_arguments
from mesh.core.errors import Conflict, Denied, MeshError, Precondition, UsageError
from mesh.core.workers import ClaimState

if TYPE_CHECKING:
    from mesh.api.sdk.session import Session

#: How long a program that is being stopped may take to release its task.
RELEASE_S_MAX: Final = 5.0
#: The least time between two best-effort progress reports; nodes gossip them no more often.
REPORT_S: Final = 1.0
_REASON_CHARACTERS_MAX: Final = 1_000
_STOPPED_HINT: Final = "let this exception end the task's block or handler"
_Error = TypeVar("_Error", bound=BaseException)
_T = TypeVar("_T")
_log: Final = logging.getLogger("mesh")


class Snooze(Exception):
    """
    Raise this in a task's `with` block to release the task and defer it by *seconds*.

    *note* is left on the task for the next agent.
    """

    def __init__(self, seconds: float = 300, note: str | None = None) -> None:
        if not math.isfinite(seconds):
            raise ValueError(f"cannot snooze for {seconds} s")
        super().__init__(f"later, in {seconds:g} s")
        self.seconds = seconds
        self.note = note


class Fail(Exception):
    """
    Raise this in a task's block or handler to fail the task with *reason*.

    Unlike any other exception, it fails the task without a retry, unless you pass *retry*.
    """

    def __init__(self, reason: str, *, retry: bool = False) -> None:
        super().__init__(reason)
        self.reason = str(reason)
        self.retry = retry


class Origin(Enum):
    """The call that has claimed a task."""

    CLAIM = auto()
    WORK = auto()
    SERVE = auto()


class ClaimedTask(Worknode):
    """A task that this agent has claimed, with the `result` to submit when the work ends."""

    __slots__ = (
        "_has_values", "_input", "_is_finishing", "_is_settled", "_origin", "_scope", "_spent",
        "_stop", "is_ended", "is_interrupted", "is_lost", "reported_s", "result", "session",
    )  # fmt: skip

    def __init__(self, found: dict[str, Any], session: Session) -> None:
        super().__init__(found)
        self.session = session
        #: A string, or any value with a JSON form.
        self.result: Any = None
        #: Whether the block has already reported the outcome itself.
        self.is_ended = False
        #: Whether the work is to end, since the claim is lost or the run was stopped.
        self.is_lost = False
        #: Whether the block was cancelled or has met `Stopped`, so that its result is incomplete.
        self.is_interrupted = False
        self.reported_s = -math.inf
        self._origin = Origin.CLAIM
        self._input: Any = None
        self._has_values, self._is_settled = True, False
        self._scope: anyio.CancelScope | None = None
        #: Whether the run has made its last model call, so that stopping it would save nothing.
        self._is_finishing = False
        #: Why the brake or a hard budget has stopped the run.
        self._stop: str | None = None
        #: The totals by model, apart for the calls with and without a cost.
        self._spent = Spending()

    async def prepare(self, origin: Origin, text: str | None = None) -> Self:
        """Load the task's input, unless *text* has it."""
        self._origin, self._has_values = origin, await self.session.state.has_values()
        if text is None and self.get("has_input"):
            try:
                text = await repeated(self.session, "values_input", node=self.id)
            except anyio.get_cancelled_exc_class():
                await self._give_back("release")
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
    def is_from_loop(self) -> bool:
        return self._origin is not Origin.CLAIM

    @property
    def attempt(self) -> int:
        """The number of this attempt at the task; each new claim is one attempt."""
        return int(self["claim"]["attempt"])

    @property
    def token(self) -> str:
        """The claim's fencing token. External systems should reject one below the highest seen."""
        return str(self["claim"]["token"])

    def is_report_due(self, percent: int) -> bool:
        """
        Whether to send this progress value now: at most once a second, except for 100%.

        If so, the time is recorded. Nothing is due once the claim is lost.
        """
        now_s = time.monotonic()
        if self.is_lost or (percent != 100 and now_s < self.reported_s + REPORT_S):
            return False
        self.reported_s = now_s
        return True

    async def send_report(self, percent: int) -> None:
        """
        Send the task's progress to the node, on a best-effort basis.

        A conflict marks the claim as lost; an unavailable node is not an error.
        """
        try:
            await self.session.ask("progress", node=self.id, percent=percent, answer="short")
        except Conflict:
            self.lose()
        except UsageError:
            raise
        except MeshError as error:
            _log.debug("progress of task %s was not reported: %s", self.short, error)

    async def _report(self, percent: int) -> None:
        if self.is_report_due(percent):
            await self.send_report(percent)

    async def _progress(self, percent: int, note: str | None) -> None:
        if not self.is_from_loop:
            await self.session.progress(self, percent, note)
            return
        self._raise_if_stopped()
        try:
            await self.session.progress(self, percent, note)
        except Conflict:
            if self.is_ended:
                raise
            self.lose()
        self._raise_if_stopped()

    async def _spend(self, model: str | None, *, last: bool, **amounts: Any) -> None:
        given = {name: _number(value) for name, value in amounts.items() if value is not None}
        self._spent.add(str(model or ""), given)
        is_cancelled = self._scope is not None and self._scope.cancel_called
        self._is_finishing = last and not (is_cancelled or self.is_interrupted)
        if self._is_finishing and self._stop:
            self._stop, self.is_lost = None, False
        spent = self._spent.spent
        await _even_if_cancelled(partial((await self.session.state.queue()).spend, self, spent))
        self._raise_if_stopped()

    async def _ask(self, text: str) -> str:
        self._raise_if_stopped()
        if self.session.state.place is None:
            raise Unsupported.of("task.ask")
        asked = str(masked({"text": text})["text"]).strip()
        for question in reversed((await self.session.show(self)).get("questions", ())):
            if question["text"] == asked and question["answer"]:
                return str(question["answer"]["text"])
        self._raise_if_stopped()
        await repeated(self.session, "ask", node=self.id, text=text)
        self.is_ended = self.is_interrupted = True
        raise Stopped(f"task {self.short} waits for an answer", hint=_STOPPED_HINT)

    # -- stops ----------------------------------------------------------------------------------

    def note_state(self, state: ClaimState, stop: str | None = None) -> None:
        """Take the node's news of the claim."""
        if self._is_finishing:
            stop = None
        if (stop or state is not ClaimState.HELD) and not (self.is_ended or self._is_settled):
            self._stop = self._stop or stop
            self.lose()

    def lose(self) -> None:
        """Record that the work is to end, and cancel it if it is asynchronous."""
        self.is_lost = True
        if self._scope is not None:
            self._scope.cancel()

    def _raise_if_stopped(self) -> None:
        if self.is_lost or self.is_interrupted:
            self.is_interrupted = True
            why = self._stop or "its claim has ended"
            raise Stopped(f"task {self.short} was stopped: {why}", hint=_STOPPED_HINT)

    @contextmanager
    def interruptible(self) -> Iterator[None]:
        """Have `lose` cancel the block."""
        with anyio.CancelScope() as self._scope:
            yield
        # The block may have swallowed its cancellation.
        self.is_interrupted |= self._scope.cancelled_caught or (
            self._scope.cancel_called and self._origin is Origin.SERVE
        )

    # -- the outcome ----------------------------------------------------------------------------

    async def settle(self, error: BaseException | None) -> bool:
        """
        Report the task's outcome as its `with` block ends; return whether to suppress *error*.

        Without an error the task is completed. An exception fails or defers it, and a cancellation
        releases the claim.
        """
        self._is_settled = True
        self.session.state.end(self)
        try:
            return await self._settle(error)
        finally:
            self.session.state.forget(self.id)

    async def _settle(self, error: BaseException | None) -> bool:
        is_contained = isinstance(error, Exception | None) and not _find(Unsupported, error)
        if self.is_ended:
            if is_contained and error and self._origin is Origin.SERVE and not self.is_interrupted:
                _log.error(
                    "the handler failed after it had ended task %s", self.short, exc_info=error
                )
                return True
            return error is None or (is_contained and self.is_interrupted)
        if not is_contained:
            # A plain handler may still be running.
            self.is_lost |= self._origin is Origin.SERVE
            await self._give_back("worker_abandon" if self._origin is Origin.SERVE else "release")
        elif self._stop:
            _log.warning(
                "task %s was stopped: %s; see: mesh why %s", self.short, self._stop, self.short
            )
            await self._end("worker_abandon", stopped=self._stop)
        elif self.is_interrupted:
            if self.is_from_loop:
                await self._end("release")
        elif error is None:
            await self._deliver()
        else:
            await self._report_error(error)
        return is_contained

    async def _deliver(self) -> None:
        is_served = self._origin is Origin.SERVE
        try:
            await self._end("done", **result_arguments(self.result, is_strict=is_served))
        except UsageError as error:
            # Another run of the same handler would be paid for, and end the same way.
            await self._report_error(Fail(error.message, retry=not is_served))
        except Conflict:
            if not self.is_from_loop:
                raise
            self.is_lost = True
            await self._end("release")
        except (Precondition, Denied) as error:
            if not is_served:
                raise
            await self._report_error(Fail(error.message, retry=True))

    async def _report_error(self, error: BaseException) -> None:
        """Fail the task with *error* as the reason, or defer it if *error* is a `Snooze`."""
        try:
            if snooze := _find(Snooze, error):
                note = snooze.note and str(snooze.note).encode(errors="replace").decode()
                await self._end("release", later=f"{max(1, round(snooze.seconds))}s", note=note)
            elif fail := _find(Fail, error):
                _log.error("task %s failed: %s", self.short, fail.reason)
                await self._end("fail", reason=_reason(fail.reason), final=not fail.retry)
            else:
                _log.error(
                    "task %s failed: %s", self.short, _reason(_described(error)), exc_info=error
                )
                await self._end("fail", reason=_reason(_described(error)))
        except Conflict:
            # The task's new holder reports its outcome.
            self.is_lost = True
        except UsageError as refusal:
            await self._end("fail", reason=_reason(refusal.message))

    async def _end(self, operation: str, **arguments: Any) -> None:
        state = self.session.state
        if self.is_from_loop:
            await _even_if_cancelled(partial((await state.queue()).end, self, operation, arguments))
        else:
            await state.polled.end_directly(self, operation, arguments)

    async def _give_back(self, operation: str) -> None:
        state = self.session.state
        with anyio.move_on_after(RELEASE_S_MAX, shield=True):
            end = (await state.queue()).end if self.is_from_loop else state.polled.end_directly
            try:
                await end(self, operation, {})
            except MeshError as error:
                _log.warning("task %s was not released: %s", self.short, error)


async def _even_if_cancelled(send: Callable[[], Awaitable[None]]) -> None:
    """Send what has been paid for. A cancellation waits only briefly for that."""
    try:
        await send()
    except anyio.get_cancelled_exc_class():
        with anyio.move_on_after(RELEASE_S_MAX, shield=True), suppress(MeshError):
            await send()
        raise


def _number(value: Any) -> Any:
    """Convert the numbers of other libraries, such as a price as a Decimal."""
    if isinstance(value, bool) or not isinstance(value, Real | Decimal):
        return value
    return int(value) if isinstance(value, Integral) else float(value)


def _find(kind: type[_Error], error: BaseException | None) -> _Error | None:
    """Return the exception of this *kind* in *error*, even in an exception group."""
    if isinstance(error, BaseExceptionGroup):
        found = (_find(kind, member) for member in error.exceptions)
        return next(filter(None, found), None)
    return error if isinstance(error, kind) else None


def _described(error: BaseException) -> str:
    if isinstance(error, BaseExceptionGroup):
        return "; ".join(map(_described, error.exceptions))
    try:
        return f"{type(error).__name__}: {error}"
    except Exception:  # noqa: BLE001 - its `__str__` is broken
        return type(error).__name__


def _reason(text: str) -> str:
    return text[:_REASON_CHARACTERS_MAX].encode(errors="replace").decode()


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
        await self._progress(percent, note)

    async def report(self, percent: int) -> None:
        """Report task progress, best effort: calls within a second of the last are dropped."""
        await self._report(percent)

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
        return await self._ask(text)

    async def __aenter__(self) -> Self:
        # `serve` itself begins and ends the run.
        if self._origin is not Origin.SERVE:
            self._block = self.interruptible()
            self._block.__enter__()
            self.session.state.begin(self)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        if self._origin is Origin.SERVE:
            return False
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

    __slots__ = ("_pid", "_run")

    def __init__(self, view: dict[str, Any], session: Session, run: Callable[..., Any]) -> None:
        super().__init__(view, session)
        self._run, self._pid = run, os.getpid()

    def _call(self, function: Callable[..., Awaitable[_T]], *args: Any, **more: Any) -> _T:
        require_process(self._pid)
        if self._is_settled and self._origin is Origin.SERVE:
            raise Stopped(f"the run of task {self.short} has ended", hint=_STOPPED_HINT)
        result: _T = self._run(function, *args, **more)
        return result

    def progress(self, percent: int, note: str | None = None) -> None:
        """Record the task's progress. Raises Conflict if this agent no longer has the claim."""
        return self._call(self._progress, percent, note)

    def report(self, percent: int) -> None:
        """Report task progress, best effort: calls within a second of the last are dropped."""
        if self._scope is not None:  # A coroutine has this task, and awaits the call.
            return self._call(self._report, percent)
        return self._call(self.send_report, percent) if self.is_report_due(percent) else None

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
        if self._origin is not Origin.SERVE:
            self._call(self._begin)
        return self

    async def _begin(self) -> None:
        self.session.state.begin(self)

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        return self._origin is not Origin.SERVE and self._call(self.settle, error)


class Work:
    """An asynchronous iterator that claims each task before yielding it."""

    def __init__(
        self,
        session: Session,
        *,
        under: Named | None,
        skills: Iterable[str] | None,
        until_empty: bool,
        is_served: bool = False,
    ) -> None:
        self._session = session
        filters = {"under": name_of(under), "skills": joined(skills)}
        self._wanted = Wanted(filters, until_empty=until_empty, is_served=is_served)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Task:
        for claim in await self.take(1):
            return await Task(claim.view, self._session).prepare(Origin.WORK, claim.input)
        raise StopAsyncIteration

    async def take(self, most: int) -> list[Claim]:
        """Wait for ready tasks and claim up to *most*; with `until_empty`, none if none remain."""
        queue = await self._session.state.queue()
        return await queue.take(self._wanted, most)
