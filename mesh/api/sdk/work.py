"""
Tasks one after the other, each as a block: leaving it completes the task, an exception fails it.

Classes and not generators: trio forbids to yield within a scope that somebody else may close.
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

#: Without an event it is looked again so often: a retry is due, or somebody has fallen silent.
LOOK_S: Final = 5.0
#: Not all programs at once: those that hear of a claim in time spare theirs.
_SPREAD_S: Final = 0.1
#: What a program that is being stopped may take to give a task back.
GIVE_BACK_S: Final = 5.0
#: The least time between two best-effort progress reports; nodes gossip them no more often.
REPORT_S: Final = 1.0
_REASON_CHARACTERS_MAX: Final = 1_000
_log: Final = logging.getLogger("mesh")


class Snooze(Exception):
    """Raised within a task's block: offer the task again after *seconds*, with a *note*."""

    def __init__(self, seconds: float = 300, note: str | None = None) -> None:
        super().__init__(f"later, in {seconds:g} s")
        self.seconds = seconds
        self.note = note


class Held(Worknode):
    """A task that is held, and what becomes of it."""

    __slots__ = ("is_ended", "is_lost", "reported_s", "result", "session")

    def __init__(self, found: dict[str, Any], session: Session) -> None:
        super().__init__(found)
        self.session = session
        #: A text, or whatever can be written as JSON.
        self.result: Any = None
        #: Whether somebody has said within the block what became of it.
        self.is_ended = False
        self.is_lost = False
        self.reported_s = -math.inf

    @property
    def attempt(self) -> int:
        """The how manieth attempt at this task it is."""
        return int(self["claim"]["attempt"])

    @property
    def token(self) -> str:
        """For resources outside: they refuse whoever brings a lesser one than they have seen."""
        return str(self["claim"]["token"])

    def is_report_due(self, percent: int) -> bool:
        """Whether `report` sends this value: at most one each `REPORT_S`, and always 100."""
        now_s = time.monotonic()
        if self.is_lost or (percent != 100 and now_s < self.reported_s + REPORT_S):
            return False
        self.reported_s = now_s
        return True

    async def send_report(self, percent: int) -> None:
        """Send a percentage. A lost claim is noted; an unavailable node is not an error."""
        try:
            await self.session.ask("progress", node=self.id, percent=percent, answer="short")
        except Conflict:
            self.lose()
        except UsageError:
            raise
        except MeshError as error:
            _log.debug("progress of task %s was not reported: %s", self.short, error)

    def lose(self) -> None:
        """Take note that it is nobody's business here any more."""
        self.is_lost = True

    async def settle(self, error: BaseException | None) -> bool:
        """Say what became of it, as its block was left; whether *error* is dealt with by that."""
        if self.is_ended:
            return error is None
        if error is None:
            await self._deliver()
            return True
        if isinstance(error, Exception):
            await self._explain(error)
            return True
        await self._give_back()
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
            # It is refused if it had happened.
            with suppress(Conflict, Precondition):
                await self.session.done(self, result=result)

    async def _explain(self, error: Exception) -> None:
        """Put it off, or say why it failed."""
        snooze = _find_snooze(error)
        try:
            if snooze is not None:
                later = f"{max(1, round(snooze.seconds))}s"
                await self.session.release(self, later=later, note=snooze.note)
                return
            _log.error("task %s failed: %s", self.short, self.title, exc_info=error)
            await self._fail(f"{type(error).__name__}: {error}")
        except Conflict:
            # Whoever has it now says what becomes of it.
            self.is_lost = True

    async def _fail(self, reason: str) -> None:
        await self.session.fail(self, reason=reason[:_REASON_CHARACTERS_MAX])

    async def _give_back(self) -> None:
        with anyio.move_on_after(GIVE_BACK_S, shield=True):
            try:
                await self.session.release(self)
            except MeshError as error:
                _log.warning("task %s was not given back: %s", self.short, error)


class Task(Held):
    """
    A task that is held, and a block in which to work on it.

        async with task:
            task.result = await build(task.title)

    Leaving the block completes the task with `result`. An exception fails it, is logged and goes no
    further; `Snooze` puts it off. When the task is lost, because a person has freed it or somebody
    else was offered it, the block is cancelled. If the block itself is, the task is given back.
    """

    __slots__ = ("_scope",)

    _scope: anyio.CancelScope

    async def progress(self, percent: int, note: str | None = None) -> None:
        """Say how far it is. Raises Conflict if the task is lost."""
        await self.session.progress(self, percent, note)

    async def report(self, percent: int) -> None:
        """Report progress on a best-effort basis: calls within a second of the last are dropped."""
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
        self.session.desk.begin(self)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        self.session.desk.end(self)
        try:
            if self._scope.__exit__(kind, error, trace) and error is not None:
                return True
        except BaseException as rest:  # noqa: BLE001 - what else went wrong while it was cancelled
            error = rest
        return await self.settle(error)


def _find_snooze(error: BaseException) -> Snooze | None:
    """A snooze may come out of a nursery, in a group."""
    if isinstance(error, BaseExceptionGroup):
        return next(filter(None, map(_find_snooze, error.exceptions)), None)
    return error if isinstance(error, Snooze) else None


class Work:
    """An asynchronous iterator of tasks, each of which is claimed when it is handed out."""

    def __init__(
        self,
        session: Session,
        *,
        under: Named | None,
        skills: Iterable[str] | None,
        until_empty: bool,
    ) -> None:
        self._session = session
        self._chosen = {"under": name_of(under), "skills": joined(skills)}
        self._until_empty = until_empty

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Task:
        found = await self.take()
        if found is None:
            raise StopAsyncIteration
        return Task(found, self._session)

    async def take(self) -> dict[str, Any] | None:
        """Claim the next; None when there will be none."""
        session = self._session
        while True:
            news = session.desk.news()
            task = await session.claim_best(**self._chosen, waits=True)
            if task is not None:
                return task
            if self._until_empty and await self._is_empty():
                return None
            with anyio.move_on_after(LOOK_S):
                await news.wait()
            await anyio.sleep(random.uniform(0, _SPREAD_S))  # noqa: S311 - no secret

    async def _is_empty(self) -> bool:
        left = await self._session.ask("backlog", **self._chosen)
        return not (left["ready"] or left["claimed"] or left["later"])
