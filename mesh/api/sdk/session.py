"""One agent's view of the mesh: what it asks, the tasks that it holds, and what it is told."""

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

#: Operations after which a task is nobody's business here any more.
_ENDINGS: Final = frozenset({"ask", "done", "fail", "release"})
#: Events after which there may be work, or a task may be lost.
_EVENTS: Final = ("node.created", "node.updated", "node.moved", "node.archived")
_STEPS: Final = ("task.claimed", "task.released", "task.completed", "task.failed")
#: How long is waited before events are asked for again.
_AGAIN_S: Final = 1.0
_numbers: Final = count(1)


@frozen
class Caller:
    """Who asks: a session that somebody has named, or one that ends with this process."""

    named: str
    found: str
    process: str

    @classmethod
    def of(cls, session: str) -> Caller:
        """The caller called *session*; without a name each is somebody of its own."""
        here = look(os.getpid())
        if session or here is None:
            return cls(session, "", "")
        name = sessions.of_process(f"{here.program}-{next(_numbers)}", here.process)
        return cls("", name, here.process.text())

    def arguments(self, operation: str, given: dict[str, Any]) -> dict[str, Any]:
        """What is *given*, and who asks."""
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
    """The methods that need more than one question, over whatever door."""

    desk: Desk
    caller: Caller

    @abstractmethod
    async def perform(self, operation: str, arguments: dict[str, Any]) -> Any:
        """Do one operation."""

    @abstractmethod
    async def follow(self, arguments: dict[str, Any]) -> Stream:
        """Begin the operation `watch`."""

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
        What happens, as it happens.

        Args:
            under: Only what happens there and below.
            types: Only of these types: `task.failed`, …
            cursor: Go on after this event; or a file in which the program's place is kept.
        """
        mark = Mark(cursor)
        late = _Late(self, name_of(under), [*types], mark)
        return Events(late, mark, self.desk.left.append)

    async def claim(self, node: Named) -> Task:
        """Take a task. Raises Conflict if it is held, Precondition if it is not ready."""
        self.desk.has_claimed = True
        return Task(await self.ask("claim", node=name_of(node)), self)

    async def claim_best(self, **chosen: Any) -> dict[str, Any] | None:
        """Take the most urgent task that is to be had."""
        self.desk.has_claimed = True
        # Two loops of one session would else take the same.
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
        Tasks one after the other, the most urgent first; waits while there are none.

        Args:
            under: Only from below this.
            skills: Only what asks for no others.
            until_empty: End when nothing is ready, claimed or put off.
        """
        return Work(self, under=under, skills=skills, until_empty=until_empty)

    async def wait_synced(self, timeout_s: float = 30.0) -> None:
        """Return when all connected peers hold the same. Raises Unavailable if they do not."""
        found = await self.ask("sync", wait=True, timeout=timeout_s)
        if found["in_sync"]:
            return
        late = [peer["name"] or peer["node"][:8] for peer in found["peers"] if not peer["in_sync"]]
        about = f"not in sync with {', '.join(late)}" if late else "no peer is connected"
        raise Unavailable(f"{about} after {timeout_s:g} s", hint="it goes on in the background")

    def agent(self, session: str = "") -> Agent:
        """Another agent over the same door; without a name one that ends with this program."""
        other = Agent(self, session)
        self.desk.others.add(other)
        return other

    async def leave(self) -> None:
        """The program is done: what agents hold that nobody has named is free now."""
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
    """One of several that share a node or a connection."""

    def __init__(self, door: Session, session: str) -> None:
        self._door = door
        self.caller = Caller.of(session)
        self.desk = Desk(self, door.desk.group)

    async def perform(self, operation: str, arguments: dict[str, Any]) -> Any:
        return await self._door.perform(operation, arguments)

    async def follow(self, arguments: dict[str, Any]) -> Stream:
        return await self._door.follow(arguments)


@define(eq=False)
class _Late:
    """A stream that begins when its first event is asked for."""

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
    What a session has under way in this program.

    Attributes:
        choosing: Held while a task is looked for.
        running: By its id each task whose block is entered.
        has_claimed: Whether there may be something to give back.
        others: Agents that came of it.
        streams: Events that somebody follows.
        left: Those that nobody has any more; they are closed when there is time.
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
        """Set when something has changed that may be work."""
        self._listen()
        return self._news

    def begin(self, task: Held) -> None:
        """Cancel the block of *task* when that is lost."""
        self._listen()
        self.running[task.id] = task
        # It may have been lost before anybody listened.
        self.group.start_soon(self._doubt, task)

    def end(self, task: Held) -> None:
        self.running.pop(task.id, None)

    @contextmanager
    def ending(self, node: str) -> Iterator[None]:
        """Within the block of a task its own end is no loss."""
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
        """Close what nobody follows any more."""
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
        """Look whether *task* is held still."""
        try:
            await self.session.ask("renew", node=task.id)
        except (Conflict, NotFound):
            if not task.is_ended and self.running.get(task.id) is task:
                task.lose()
        except MeshError:
            return  # Nobody has said that it is lost.


class Opened(Session):
    """A session over whatever `connect` was given."""

    @abstractmethod
    async def greet(self) -> None:
        """Raise Precondition if nobody is there."""
