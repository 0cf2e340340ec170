"""Sessions: one agent's operations, claimed tasks and event streams."""

from __future__ import annotations

import os
from abc import abstractmethod
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakSet

import anyio

from crdt.classes import define, field, frozen
from mesh.api.sdk.documents import Named, name_of
from mesh.api.sdk.events import Events, Mark, Stream
from mesh.api.sdk.verbs import OtherWords
from mesh.api.sdk.work import GIVE_BACK_S, Held, Task, Work
from mesh.core import sessions
from mesh.core.errors import Conflict, MeshError, NotFound, Unavailable
from mesh.observe.processes import look
from mesh.operations.specs import OPERATIONS

if TYPE_CHECKING:
    from anyio.abc import TaskGroup

#: Operations that end this session's claim on a task.
_ENDINGS: Final = frozenset({"ask", "done", "fail", "release"})
#: Events that may make work available or end a claim.
_EVENTS: Final = ("node.created", "node.updated", "node.moved", "node.archived")
_STEPS: Final = ("task.claimed", "task.released", "task.completed", "task.failed")
#: The delay before resubscribing to events.
_AGAIN_S: Final = 1.0
_numbers: Final = count(1)


@frozen
class Caller:
    """The caller's identity: a named session, or an anonymous one that ends with this process."""

    named: str
    found: str
    process: str

    @classmethod
    def of(cls, session: str) -> Caller:
        """Return the caller named *session*, or a new anonymous caller if the name is empty."""
        here = look(os.getpid())
        if session or here is None:
            return cls(session, "", "")
        name = sessions.of_process(f"{here.program}-{next(_numbers)}", here.process)
        return cls("", name, here.process.text())

    def arguments(self, operation: str, given: dict[str, Any]) -> dict[str, Any]:
        """Return the arguments *given*, with the caller's identity added."""
        row = OPERATIONS.get(operation)
        found = {name: value for name, value in given.items() if value is not None}
        if self.named:
            return {"session": self.named, **found}
        if row is None or not row.acts:
            return found
        takes_process = any(argument.name == "process" for argument in row.arguments)
        process = {"process": self.process} if takes_process and self.process else {}
        return {"session": self.found, **process, **found}


class Session(OtherWords):
    """The methods that take more than one operation, independent of the transport."""

    desk: Desk
    caller: Caller

    @abstractmethod
    async def perform(self, operation: str, arguments: dict[str, Any]) -> Any:
        """Perform one operation."""

    @abstractmethod
    async def follow(self, arguments: dict[str, Any]) -> Stream:
        """Start the `watch` operation."""

    async def ask(self, operation: str, /, **arguments: Any) -> Any:
        given = self.caller.arguments(operation, arguments)
        if operation not in _ENDINGS:
            return await self.perform(operation, given)
        with self.desk.ending(str(given.get("node"))):
            return await self.perform(operation, given)

    def events(
        self,
        *,
        under: Named | None = None,
        types: Iterable[str] = (),
        cursor: int | str | Path | None = None,
    ) -> Events:
        """
        Iterate over events as they happen.

        Args:
            under: Only events in this subtree.
            types: Only events of these types, such as `task.failed`.
            cursor: The event after which to resume, or a file in which to persist the position.
        """
        mark = Mark(cursor)
        late = _Late(self, name_of(under), [*types], mark)
        return Events(late, mark, self.desk.left.append)

    async def claim(self, node: Named) -> Task:
        """Claim a task. Raises Conflict if it is claimed, or Precondition if it is not ready."""
        self.desk.has_claimed = True
        return Task(await self.ask("claim", node=name_of(node)), self)

    async def claim_best(self, **chosen: Any) -> dict[str, Any] | None:
        """Claim the most urgent available task, if there is one."""
        self.desk.has_claimed = True
        # Without the lock, two loops in one session could claim the same task.
        async with self.desk.choosing:
            found: dict[str, Any] | None = await self.ask("ready", claim=True, **chosen)
        return found

    def work(
        self,
        *,
        under: Named | None = None,
        skills: Iterable[str] | None = None,
        until_empty: bool = False,
    ) -> Work:
        """
        Claim and yield tasks, most urgent first, waiting whenever none is ready.

        Args:
            under: Only tasks in this subtree.
            skills: Only tasks that require no skills beyond these.
            until_empty: Stop when no task is ready, claimed or deferred.
        """
        return Work(self, under=under, skills=skills, until_empty=until_empty)

    async def wait_synced(self, timeout_s: float = 30.0) -> None:
        """Wait until all connected peers are in sync. Raises Unavailable after the timeout."""
        found = await self.ask("sync", wait=True, timeout=timeout_s)
        if found["in_sync"]:
            return
        late = [peer["name"] or peer["node"][:8] for peer in found["peers"] if not peer["in_sync"]]
        about = f"not in sync with {', '.join(late)}" if late else "no peer is connected"
        raise Unavailable(
            f"{about} after {timeout_s:g} s", hint="syncing continues in the background"
        )

    def agent(self, session: str = "") -> Agent:
        """Return another agent on this connection; an unnamed one ends with this program."""
        other = Agent(self, session)
        self.desk.others.add(other)
        return other

    async def leave(self) -> None:
        """Release the claims of anonymous agents, because the program is finished."""
        for other in list(self.desk.others):
            await other.leave()
        self.desk.left += self.desk.streams
        await self.desk.sweep()
        await self._give_back()

    async def _give_back(self) -> None:
        if not self.desk.has_claimed or not self.caller.found:
            return
        with anyio.move_on_after(GIVE_BACK_S, shield=True), suppress(MeshError):
            for held in await self.agents():
                if held["session"] == self.caller.found:
                    await self.release(held["task"])


class Agent(Session):
    """One of several agents that share a node or a connection."""

    def __init__(self, parent: Session, session: str) -> None:
        self._parent = parent
        self.caller = Caller.of(session)
        self.desk = Desk(self, parent.desk.group)

    async def perform(self, operation: str, arguments: dict[str, Any]) -> Any:
        return await self._parent.perform(operation, arguments)

    async def follow(self, arguments: dict[str, Any]) -> Stream:
        return await self._parent.follow(arguments)


@define(eq=False)
class _Late:
    """An event stream that starts when its first event is requested."""

    session: Session
    under: str | None
    types: list[str]
    mark: Mark
    _stream: Stream | None = None

    async def next(self) -> dict[str, Any]:
        if self._stream is None:
            await self.session.desk.sweep()
            wanted = {"node": self.under, "types": self.types, "cursor": self.mark.cursor}
            self._stream = await self.session.follow(self.session.caller.arguments("watch", wanted))
            self.session.desk.streams.add(self)
        return await self._stream.next()

    async def aclose(self) -> None:
        self.session.desk.streams.discard(self)
        if self._stream is not None:
            await self._stream.aclose()


@define(eq=False)
class Desk:
    """
    The in-process state of a session.

    Attributes:
        choosing: The lock that is held while choosing a task.
        running: The tasks whose blocks are active, by id.
        has_claimed: Whether there may be claims to release.
        others: The agents created from this session.
        streams: The open event streams.
        left: Abandoned streams, to be closed at the next opportunity.
    """

    session: Session
    group: TaskGroup
    choosing: anyio.Lock = field(factory=anyio.Lock)
    running: dict[str, Held] = field(factory=dict)
    has_claimed: bool = False
    others: WeakSet[Agent] = field(factory=WeakSet)
    streams: set[Stream] = field(factory=set)
    left: list[Stream] = field(factory=list)
    _news: anyio.Event = field(factory=anyio.Event)
    _is_listening: bool = False

    def news(self) -> anyio.Event:
        """An event that is set by the next change that may make work available."""
        self._listen()
        return self._news

    def begin(self, task: Held) -> None:
        """Watch *task*, and cancel its block if the claim is lost."""
        self._listen()
        self.running[task.id] = task
        # The claim may have been lost before the subscription started.
        self.group.start_soon(self._doubt, task)

    def end(self, task: Held) -> None:
        self.running.pop(task.id, None)

    @contextmanager
    def ending(self, node: str) -> Iterator[None]:
        """Keep the session's own ending of a task from being treated as a lost claim."""
        task = self.running.get(node)
        if task is not None:
            task.is_ended = True
        try:
            yield
        except MeshError:
            if task is not None:
                task.is_ended = False
            raise

    async def sweep(self) -> None:
        """Close abandoned event streams."""
        while self.left:
            await self.left.pop().aclose()

    def _listen(self) -> None:
        if not self._is_listening:
            self._is_listening = True
            self.group.start_soon(self._hear)

    async def _hear(self) -> None:
        while True:
            with suppress(MeshError):
                async with self.session.events(types=[*_EVENTS, *_STEPS]) as events:
                    async for event in events:
                        self._news.set()
                        self._news = anyio.Event()
                        task = self.running.get(event.node)
                        if task is not None and event.type in {*_STEPS, "node.updated"}:
                            self.group.start_soon(self._doubt, task)
            await anyio.sleep(_AGAIN_S)

    async def _doubt(self, task: Held) -> None:
        """Check whether this session still holds *task*."""
        try:
            await self.session.ask("renew", node=task.id)
        except (Conflict, NotFound):
            if not task.is_ended and self.running.get(task.id) is task:
                task.lose()
        except MeshError:
            return  # There is no evidence that the claim is lost.


class Opened(Session):
    """A session on the target that was passed to `connect`."""

    @abstractmethod
    async def greet(self) -> None:
        """Raise Precondition if the target is unavailable."""
