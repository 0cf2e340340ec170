"""The synchronous API: a session that runs on its own event loop in a background thread."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterable
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, TypeVar

from mesh.api.sdk.blocking_verbs import BlockingAliases
from mesh.api.sdk.documents import Event, Named, name_of
from mesh.api.sdk.work import ClaimedTask

if TYPE_CHECKING:
    from anyio.from_thread import BlockingPortal

    from mesh.api.sdk.events import Events
    from mesh.api.sdk.session import Session
    from mesh.api.sdk.work import Work

_T = TypeVar("_T")


class Blocking(BlockingAliases):
    """The synchronous client from `with connect()`: the methods of `Session`, without `await`."""

    def __init__(self, session: Session, portal: BlockingPortal) -> None:
        self.session = session
        self._portal = portal

    def call(self, function: Callable[..., Coroutine[Any, Any, _T]], *args: Any, **more: Any) -> _T:
        """
        Run an async *function* on the client's event loop thread, and wait for its result.

        An interrupt, such as Ctrl-C, cancels it.
        """
        future: Future[_T] = self._portal.start_task_soon(partial(function, *args, **more))
        try:
            return future.result()
        except BaseException:
            future.cancel()
            raise

    def ask(self, operation: str, /, **arguments: Any) -> Any:
        return self.call(self.session.ask, operation, **arguments)

    def claim(self, node: Named) -> BlockingTask:
        """Claim a task. Raises Conflict if another agent has it, or Precondition if not ready."""
        self.session.state.has_claimed = True
        return BlockingTask(self.ask("claim", node=name_of(node)), self)

    def work(
        self,
        *,
        under: Named | None = None,
        skills: Iterable[str] | None = None,
        until_empty: bool = False,
    ) -> BlockingWork:
        """Claim and yield tasks, most urgent first; the synchronous form of `Session.work`."""
        work = self.session.work(under=under, skills=skills, until_empty=until_empty)
        return BlockingWork(self, work)

    def events(
        self,
        *,
        under: Named | None = None,
        types: Iterable[str] = (),
        cursor: int | str | Path | None = None,
    ) -> BlockingEvents:
        """Iterate over events as they happen; the synchronous form of `Session.events`."""
        return BlockingEvents(self, self.session.events(under=under, types=types, cursor=cursor))

    def wait_synced(self, timeout_s: float = 30.0) -> None:
        """Wait until all connected peers are in sync; see `Session.wait_synced`."""
        self.call(self.session.wait_synced, timeout_s)


class BlockingTask(ClaimedTask):
    """
    A claimed task for a plain `with` block, whose end completes or fails the task.

    The block cannot be cancelled from outside. If the claim is lost, `is_lost` is set and
    `progress` raises Conflict.
    """

    __slots__ = ("_mesh",)

    def __init__(self, view: dict[str, Any], mesh: Blocking) -> None:
        super().__init__(view, mesh.session)
        self._mesh = mesh

    def progress(self, percent: int, note: str | None = None) -> None:
        """Record the task's progress. Raises Conflict if this agent no longer has the claim."""
        self._mesh.progress(self, percent, note)

    def report(self, percent: int) -> None:
        """Report task progress, best effort: calls within a second of the last are dropped."""
        if self.is_report_due(percent):
            self._mesh.call(self.send_report, percent)

    def __enter__(self) -> Self:
        self._mesh.call(self._begin)
        return self

    async def _begin(self) -> None:
        self.session.state.begin(self)

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        return self._mesh.call(self._end, error)

    async def _end(self, error: BaseException | None) -> bool:
        self.session.state.end(self)
        return await self.settle(error)


class BlockingWork:
    """An iterator that claims each task before yielding it."""

    def __init__(self, mesh: Blocking, work: Work) -> None:
        self._mesh = mesh
        self._work = work

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> BlockingTask:
        view = self._mesh.call(self._work.take)
        if view is None:
            raise StopIteration
        return BlockingTask(view, self._mesh)


class BlockingEvents:
    """An endless synchronous iterator over changes to tasks and other items, as `Event`."""

    def __init__(self, mesh: Blocking, events: Events) -> None:
        self._mesh = mesh
        self._events = events

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Event:
        return self._mesh.call(self._events.__anext__)

    def __enter__(self) -> Self:
        self._mesh.call(self._events.__aenter__)
        return self

    def __exit__(self, *_: object) -> None:
        self._mesh.call(self._events.aclose)
