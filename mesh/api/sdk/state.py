"""What one session keeps in memory: the tasks that it holds, its loops and its event streams."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakSet, WeakValueDictionary

import anyio

from mesh.api.sdk.errors import log_warning
from mesh.api.sdk.helpers import RETRY_S
from mesh.api.sdk.queues import NodeQueue, PolledQueue
from mesh.core import sessions
from mesh.core.errors import BackPressure, MeshError, NotFound

if TYPE_CHECKING:
    from anyio.abc import TaskGroup

    from mesh.api.sdk.events import Stream
    from mesh.api.sdk.serving import Server
    from mesh.api.sdk.session import Agent, Session
    from mesh.api.sdk.work import ClaimedTask

#: A block is watched once it has run this long, so a short one needs no call for that.
WATCH_AFTER_S: Final = 0.5
#: Tasks in one watch, all of which the node reads again when one of them has ended.
_WATCHED_MAX: Final = 64
#: The connections of this process that have had a loop, by `id`. A node counts them as one worker.
_working: Final[WeakValueDictionary[int, SessionState]] = WeakValueDictionary()


class SessionState:
    """
    The in-memory state of one SDK client.

    Attributes:
        place: Identifies the node; None for a SQLite file.
        root: The state of the client that owns the connection.
        claim_lock: Keeps two polling loops from claiming the same task.
        claimed: The ids of the tasks that the program was given, and has not ended.
        has_claimed: Whether there may be claims to release.
        servers: The calls of `serve` in progress.
        others: The additional agents created from this client.
        streams: The open event streams.
        abandoned: Garbage-collected streams, to be closed at the next opportunity.
    """

    def __init__(
        self, session: Session, group: TaskGroup, place: object, root: SessionState | None = None
    ) -> None:
        self.session, self.group, self.place = session, group, place
        self.root: SessionState = root or self
        self.claim_lock = anyio.Lock()
        self.claimed: set[str] = set()
        self.has_claimed = False
        self.servers: set[Server] = set()
        self.others: WeakSet[Agent] = WeakSet()
        self.streams: set[Stream] = set()
        self.abandoned: list[Stream] = []
        self.polled, self._queue = PolledQueue(session), NodeQueue(session)
        self.is_node_current: bool | None = False if place is None else None
        # Tasks are dictionaries, so these are keyed by their `id()`.
        self._running: dict[int, ClaimedTask] = {}
        self._unwatched: dict[int, ClaimedTask] = {}
        self._is_watch_due = False

    def start(self, function: Callable[..., Coroutine[Any, Any, None]], *args: Any) -> None:
        """Run *function* in the background, unless the connection is closing."""
        if not self.group.cancel_scope.cancel_called:
            self.group.start_soon(function, *args)

    async def queue(self) -> NodeQueue | PolledQueue:
        """Return the node's queue, if it has one. The first call on a connection asks it."""
        root = self.root
        if root.is_node_current is None:
            try:
                # Only a node that knows the operation can be too busy for it.
                with suppress(BackPressure):
                    await self.session.ask("loop_watch")
                root.is_node_current = True
            except NotFound:
                if root.is_node_current is None:
                    log_warning(
                        "the node runs an older version, so results are stored as text, and "
                        "neither budgets nor the brake stop a run; restart it: mesh down, mesh up"
                    )
                root.is_node_current = False
        return self._queue if root.is_node_current else self.polled

    async def has_values(self) -> bool:
        """Whether inputs and the types of results can be stored."""
        return self.place is None or await self.queue() is self._queue

    def begin_work(self) -> None:
        self.has_claimed = True
        _working[id(self.root)] = self.root

    async def end_work(self) -> None:
        """Give back this process's shares of hard budgets, if no other connection needs them."""
        process = sessions.read_process(self.session.caller.owner)
        if _working.pop(id(self), None) is None or process is None:
            return
        others = [reference() for reference in _working.valuerefs()]
        if not any(other and other.place == self.place for other in others):
            await self.session.ask("worker_leave", session=sessions.of_process("sdk", process))

    def begin(self, task: ClaimedTask) -> None:
        """Have *task* told if its claim is lost or its run must stop, until `end`."""
        self._running[id(task)] = task
        self._watch_soon(task)

    def end(self, task: ClaimedTask) -> None:
        self._running.pop(id(task), None)
        self._unwatched.pop(id(task), None)

    @contextmanager
    def ending(self, node: str) -> Iterator[None]:
        """Mark a task as ended while the program itself ends its claim, so that it is not lost."""
        tasks = [task for task in self._running.values() if task.id == node and not task.is_ended]
        for task in tasks:
            task.is_ended = True
        try:
            yield
        except MeshError:
            for task in tasks:
                task.is_ended = False
                self._watch_soon(task)
            raise
        self.forget(node)

    def forget(self, node: str) -> None:
        """Note that a claim on the task *node* has ended. A later one may be running by now."""
        if not any(task["id"] == node and not task.is_ended for task in self._running.values()):
            self.claimed.discard(node)

    def _watch_soon(self, task: ClaimedTask) -> None:
        if id(task) not in self._running or task.is_lost or task.is_ended:
            return
        self._unwatched[id(task)] = task
        if not self._is_watch_due:
            self._is_watch_due = True
            self.start(self._start_watches)

    async def _start_watches(self) -> None:
        await anyio.sleep(WATCH_AFTER_S)
        tasks, self._unwatched, self._is_watch_due = list(self._unwatched.values()), {}, False
        for at in range(0, len(tasks), _WATCHED_MAX):
            self.start(self._watch, tasks[at : at + _WATCHED_MAX])

    async def _watch(self, tasks: list[ClaimedTask]) -> None:
        try:
            await (await self.queue()).watch(tasks)
        except MeshError:
            # That is no evidence that a claim is lost.
            await anyio.sleep(RETRY_S)
        for task in tasks:
            self._watch_soon(task)

    async def close_abandoned(self) -> None:
        """Close the event streams whose iterators were garbage collected or left open."""
        while self.abandoned:
            await self.abandoned.pop().aclose()
