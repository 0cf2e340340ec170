"""The claims that one session holds, and the watch that tells their runs of any news."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, Final, Protocol

import anyio

from crdt.classes import define
from mesh.api.sdk.link import Link
from mesh.api.sdk.loops.queues import News, NodeQueue, PolledQueue, Watched
from mesh.api.sdk.process.helpers import RETRY_S
from mesh.core.errors import MeshError
from mesh.core.workers import ClaimState
from mesh.operations.arguments import ITEMS_MAX

#: A block is watched once it has run this long, so a short one needs no call for that.
WATCH_AFTER_S: Final = 0.5
#: How many tasks one watch request lists. The node reads them all at each new request.
_WATCHED_MAX: Final = 64
#: The operations by which a program ends its own claim.
_ENDED_BY: Final = {
    "ask": ClaimState.BLOCKED,
    "done": ClaimState.COMPLETED,
    "fail": ClaimState.FAILED,
    "release": ClaimState.RELEASED,
}
#: The claims that closed, named sessions of this process still hold: for each `Claims._agent`, the
#: attempt number by task id. The process is alive, so the node assumes that it still works on these
#: tasks until `disown_left` says otherwise.
_left: Final[dict[tuple[object, ...], dict[str, int]]] = {}


class Holder(Protocol):
    """Whatever holds one of the session's claims, and is told of its end."""

    id: str

    def watched(self) -> Watched | None:
        """Return what the node is to watch; None if no news can matter any more."""

    def note_news(self, news: News) -> None: ...


class Running(Holder, Protocol):
    """A claim whose block or handler is running."""

    def holding_news(self) -> ExitStack:
        """Return a context manager that delays news while the program itself changes the task."""

    def conclude(self, state: ClaimState) -> None: ...


@define(eq=False)
class _Idle:
    """A named session's claim outside any block. Watching it tells the node its owning process."""

    id: str
    attempt: int
    is_held: bool = True

    def watched(self) -> Watched | None:
        return Watched(self.id, self.attempt, can_be_stopped=False) if self.is_held else None

    def note_news(self, news: News) -> None:
        self.is_held &= news.state is ClaimState.HELD


class Claims:
    """
    One session's claims.

    Attributes:
        has_claimed: Whether there may be claims to release.
    """

    def __init__(self, link: Link) -> None:
        self.link = link
        self.has_claimed = False
        #: The ids of the tasks that the program was given, and has not ended.
        self._claimed: set[str] = set()
        self.polled = PolledQueue(link)
        self._queue = NodeQueue(link, self.polled, self._claimed)
        self._running: dict[str, list[Running]] = {}
        self._idle: dict[str, _Idle] = {}
        self._unwatched: dict[Holder, None] = {}
        self._is_watch_due = False

    async def queue(self) -> NodeQueue | PolledQueue:
        return self._queue if self.link.has_node else self.polled

    async def note_claimed(self, view: dict[str, Any]) -> None:
        """Record a claim made outside `NodeQueue`. If the session is named, report its process."""
        self._claimed.add(view["id"])
        if self.keep(view) and self.link.has_node:
            owner = self.link.caller.owner
            claim = [view["id"], view["claim"]["attempt"]]
            with suppress(MeshError):
                await self.link.ask("loop_watch", claims=[claim], owner=owner)

    def keep(self, view: dict[str, Any]) -> bool:
        """
        Watch a claim that has no run yet, so that the node knows that this process owns it.

        Otherwise another process with the same session name could release the claim, as if a dead
        process had left it. Return False if no other process can have this session's name.
        """
        if not (self.link.caller.named and self.link.home and view.get("claim")):
            return False
        self._drop_idle(view["id"])
        self._idle[view["id"]] = _Idle(view["id"], view["claim"]["attempt"])
        self._watch_soon(self._idle[view["id"]])
        return True

    def _drop_idle(self, task: str) -> None:
        if idle := self._idle.pop(task, None):
            idle.is_held = False
        _left.get(self._agent, {}).pop(task, None)

    @property
    def _agent(self) -> tuple[object, ...]:
        return self.link.home, self.link.caller.named, self.link.caller.owner

    def close(self) -> None:
        """Leave a named session's claims to this process's next loop of that name."""
        if kept := {it.id: it.attempt for it in self._idle.values() if it.is_held}:
            left = _left.pop(self._agent, {}) | kept
            _left[self._agent] = dict([*left.items()][-ITEMS_MAX:])

    async def disown_left(self) -> None:
        """Tell the node that nobody works on the claims left by `close`, so they can be freed."""
        if (left := _left.pop(self._agent, None)) and self.link.has_node:
            with suppress(MeshError):
                await self.link.repeated("loop_watch", claims=[[*it] for it in left.items()])

    def begin(self, run: Running) -> None:
        """Until `end`, tell *run* if its claim is lost or it must be interrupted."""
        self._drop_idle(run.id)
        self._running.setdefault(run.id, []).append(run)
        self._watch_soon(run)

    def end(self, run: Running) -> None:
        self._unwatched.pop(run, None)
        if others := [it for it in self._running.pop(run.id, ()) if it is not run]:
            self._running[run.id] = others

    def forget(self, task: str) -> None:
        """Note that a claim on *task* has ended. A newer claim on it may have a run by now."""
        self._drop_idle(task)
        if task not in self._running:
            self._claimed.discard(task)

    @contextmanager
    def performing(self, operation: str, task: str) -> Iterator[None]:
        """Wrap an operation, so that a claim that the program ends itself is not seen as lost."""
        if operation not in _ENDED_BY:
            yield
            return
        runs = self._running.get(task, [])[-1:]
        with ExitStack() as stack:
            for run in runs:
                stack.enter_context(run.holding_news())
            yield
            for run in runs:
                run.conclude(_ENDED_BY[operation])
        self.forget(task)

    def _watch_soon(self, holder: Holder) -> None:
        self._unwatched[holder] = None
        if not self._is_watch_due:
            self._is_watch_due = True
            self.link.start(self._start_watches)

    async def _start_watches(self) -> None:
        await anyio.sleep(WATCH_AFTER_S)
        holders = list(self._unwatched)
        self._unwatched = {}
        self._is_watch_due = False
        due = [(watched, holder) for holder in holders if (watched := holder.watched())]
        for at in range(0, len(due), _WATCHED_MAX):
            self.link.start(self._watch, due[at : at + _WATCHED_MAX])

    async def _watch(self, due: list[tuple[Watched, Holder]]) -> None:
        try:
            news = await (await self.queue()).watch([watched for watched, _ in due])
        except MeshError:
            # A failed request is no evidence that a claim is lost.
            await anyio.sleep(RETRY_S)
            news = {}
        for watched, holder in due:
            if found := news.get((watched.id, watched.attempt)):
                holder.note_news(found)
            if holder.watched():
                self._watch_soon(holder)
            elif self._idle.get(holder.id) is holder:
                self.forget(holder.id)
