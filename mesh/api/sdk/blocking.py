"""The synchronous API: a session that runs on its own event loop in a background thread."""

from __future__ import annotations

import os
from collections.abc import Callable, Coroutine, Iterable, Iterator
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Never, Self, TypeVar

from mesh.api.sdk.blocking_verbs import BlockingAliases
from mesh.api.sdk.documents import Event, Named, name_of
from mesh.api.sdk.helpers import require_process
from mesh.api.sdk.mapping import Batch, Outcome, refuse_extra
from mesh.api.sdk.serving import TERMINATION
from mesh.api.sdk.work import BlockingTask, Origin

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
        self._portal, self._pid = portal, os.getpid()

    def call(self, function: Callable[..., Coroutine[Any, Any, _T]], *args: Any, **more: Any) -> _T:
        """
        Run an async *function* on the client's event loop thread, and wait for its result.

        An interrupt, such as Ctrl-C, cancels it.
        """
        require_process(self._pid)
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
        task = BlockingTask(self.ask("claim", node=name_of(node)), self.session, self.call)
        return self.call(task.prepare, Origin.CLAIM)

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

    def serve(
        self,
        handler: Callable[[Any], Any],
        *,
        under: Named | None = None,
        skills: Iterable[str] | None = None,
        jobs: int = 1,
        until_empty: bool = False,
    ) -> None:
        """Call *handler* for each task; the synchronous form of `Session.serve`."""
        with TERMINATION.handled():
            self.call(
                self.session.serve,
                handler,
                under=under,
                skills=skills,
                jobs=jobs,
                until_empty=until_empty,
            )

    def map(
        self,
        inputs: Iterable[Any],
        *extra: Never,
        under: Named | None = None,
        key: str | None = None,
    ) -> Iterator[Outcome]:
        """Create a task for each input, and yield each as it ends; see `Session.map`."""
        refuse_extra(extra)
        return self._outcomes(Batch(self.session, inputs, name_of(under), key), iter(inputs))

    def _outcomes(self, batch: Batch, inputs: Iterator[Any]) -> Iterator[Outcome]:
        while not batch.is_over:
            while batch.wants_input:
                try:
                    batch.add(next(inputs))
                except StopIteration:
                    batch.end_inputs()
            self.call(batch.step)
            while batch.outcomes:
                yield batch.outcomes.popleft()

    def result(self, task: Named, timeout_s: float | None = None) -> Any:
        """Wait until a task is done, and return its whole result; see `Session.result`."""
        return self.call(self.session.result, task, timeout_s)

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


class BlockingWork:
    """An iterator that claims each task before yielding it."""

    def __init__(self, mesh: Blocking, work: Work) -> None:
        self._mesh = mesh
        self._work = work

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> BlockingTask:
        task = self._mesh.call(self._take)
        if task is None:
            raise StopIteration
        return task

    async def _take(self) -> BlockingTask | None:
        for claim in await self._work.take(1):
            task = BlockingTask(claim.view, self._mesh.session, self._mesh.call)
            return await task.prepare(Origin.WORK, claim.input)
        return None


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
