"""
The work loop, in which leaving a task's block completes it and an exception fails it.

These are classes rather than generators, because trio forbids yielding inside a cancel scope.
"""

from __future__ import annotations

import json
import logging
import math
import random
import time
from collections.abc import Iterable
from contextlib import suppress
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Self

import anyio

from mesh.api.sdk.documents import Named, Worknode, joined, name_of
from mesh.core.errors import Conflict, MeshError, Precondition, Unknown, UsageError

if TYPE_CHECKING:
    from mesh.api.sdk.session import Session

#: The polling interval without events, which notices due retries and expired leases.
POLL_S: Final = 5.0
#: The first wait is shorter, because a change may have come just before the subscription.
_FIRST_POLL_S: Final = 0.5
#: Random delay before claiming, so that programs that see another's claim can skip theirs.
_JITTER_S: Final = 0.1
#: How long a program that is being stopped may take to release its task.
RELEASE_S_MAX: Final = 5.0
#: The least time between two best-effort progress reports; nodes gossip them no more often.
REPORT_S: Final = 1.0
_REASON_CHARACTERS_MAX: Final = 1_000
_log: Final = logging.getLogger("mesh")


class Snooze(Exception):
    """
    Raise this in a task's `with` block to release the task and defer it by *seconds*.

    *note* is left on the task for the next agent.
    """

    def __init__(self, seconds: float = 300, note: str | None = None) -> None:
        super().__init__(f"later, in {seconds:g} s")
        self.seconds = seconds
        self.note = note


class ClaimedTask(Worknode):
    """A task that this agent has claimed, with the `result` to submit when the work ends."""

    __slots__ = ("is_ended", "is_lost", "reported_s", "result", "session")

    def __init__(self, found: dict[str, Any], session: Session) -> None:
        super().__init__(found)
        self.session = session
        #: A string, or any JSON-serializable value.
        self.result: Any = None
        #: Whether the block has already reported the outcome itself.
        self.is_ended = False
        self.is_lost = False
        self.reported_s = -math.inf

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

    def lose(self) -> None:
        """Record that this agent no longer has the claim on the task."""
        self.is_lost = True

    async def settle(self, error: BaseException | None) -> bool:
        """
        Report the task's outcome as its `with` block ends; return whether to suppress *error*.

        Without an error the task is completed. An exception fails or defers it, and a cancellation
        releases the claim.
        """
        if self.is_ended:
            return error is None
        if error is None:
            await self._deliver()
            return True
        if isinstance(error, Exception):
            await self._report_error(error)
            return True
        await self._release()
        return False

    async def _deliver(self) -> None:
        result = self.result
        if not isinstance(result, str | None):
            result = json.dumps(result, ensure_ascii=False, default=str)
        try:
            await self.session.done(self, result=result)
        except UsageError as error:
            await self._fail(error.message)
        except Unknown:
            # The retry is refused if the first call took effect.
            with suppress(Conflict, Precondition):
                await self.session.done(self, result=result)

    async def _report_error(self, error: Exception) -> None:
        """Fail the task with *error* as the reason, or defer it if *error* is a `Snooze`."""
        snooze = _find_snooze(error)
        try:
            if snooze is not None:
                later = f"{max(1, round(snooze.seconds))}s"
                await self.session.release(self, later=later, note=snooze.note)
                return
            _log.error("task %s failed: %s", self.short, self.title, exc_info=error)
            await self._fail(f"{type(error).__name__}: {error}")
        except Conflict:
            # The task's new holder reports its outcome.
            self.is_lost = True

    async def _fail(self, reason: str) -> None:
        await self.session.fail(self, reason=reason[:_REASON_CHARACTERS_MAX])

    async def _release(self) -> None:
        with anyio.move_on_after(RELEASE_S_MAX, shield=True):
            try:
                await self.session.release(self)
            except MeshError as error:
                _log.warning("task %s was not released: %s", self.short, error)


class Task(ClaimedTask):
    """
    A claimed task, used as an asynchronous context manager.

        async with task:
            task.result = await build(task.title)

    Leaving the block completes the task with `result`. An exception fails the task, and is logged
    and suppressed; `Snooze` defers it instead. If the claim is lost, because a person released it
    or another agent took it over, the block is cancelled. If the block is cancelled from outside,
    the claim is released.
    """

    __slots__ = ("_scope",)

    _scope: anyio.CancelScope

    async def progress(self, percent: int, note: str | None = None) -> None:
        """Record the task's progress. Raises Conflict if this agent no longer has the claim."""
        await self.session.progress(self, percent, note)

    async def report(self, percent: int) -> None:
        """Report task progress, best effort: calls within a second of the last are dropped."""
        if self.is_report_due(percent):
            await self.send_report(percent)

    def lose(self) -> None:
        super().lose()
        # `report` can find the claim lost before the block is entered.
        if hasattr(self, "_scope"):
            self._scope.cancel()

    async def __aenter__(self) -> Self:
        self._scope = anyio.CancelScope()
        self._scope.__enter__()
        self.session.state.begin(self)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        self.session.state.end(self)
        try:
            if self._scope.__exit__(kind, error, trace) and error is not None:
                return True
        except BaseException as rest:  # noqa: BLE001 - what else went wrong while it was cancelled
            error = rest
        return await self.settle(error)


def _find_snooze(error: BaseException) -> Snooze | None:
    """Return the `Snooze` (a request to defer the task) in *error*, even in an exception group."""
    if isinstance(error, BaseExceptionGroup):
        return next(filter(None, map(_find_snooze, error.exceptions)), None)
    return error if isinstance(error, Snooze) else None


class Work:
    """An asynchronous iterator that claims each task before yielding it."""

    def __init__(
        self,
        session: Session,
        *,
        under: Named | None,
        skills: Iterable[str] | None,
        until_empty: bool,
    ) -> None:
        self._session = session
        self._filters = {"under": name_of(under), "skills": joined(skills)}
        self._until_empty = until_empty

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Task:
        view = await self.take()
        if view is None:
            raise StopAsyncIteration
        return Task(view, self._session)

    async def take(self) -> dict[str, Any] | None:
        """Wait for a ready task and claim it; with `until_empty`, return None if none remain."""
        session = self._session
        with session.state.seeking():
            while True:
                changed = session.state.next_change()
                task = await session.claim_best(**self._filters, waits=True)
                if task is not None:
                    return task
                if self._until_empty and await self._is_empty():
                    return None
                with anyio.move_on_after(POLL_S if session.state.listen() else _FIRST_POLL_S):
                    await changed.wait()
                await anyio.sleep(random.uniform(0, _JITTER_S))  # noqa: S311 - no secret

    async def _is_empty(self) -> bool:
        counts = await self._session.ask("backlog", **self._filters)
        return not (counts["ready"] or counts["claimed"] or counts["later"])
