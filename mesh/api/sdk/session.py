"""SDK sessions: the client through which one agent calls operations and claims tasks."""

from __future__ import annotations

import os
import time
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
from mesh.api.sdk.events import Checkpoint, Events, Stream
from mesh.api.sdk.verbs import Aliases
from mesh.api.sdk.work import RELEASE_S_MAX, ClaimedTask, Task, Work
from mesh.core import sessions
from mesh.core.errors import Conflict, MeshError, NotFound, Unavailable
from mesh.observe.processes import inspect_process
from mesh.operations.specs import OPERATIONS

if TYPE_CHECKING:
    from anyio.abc import TaskGroup

#: Operations that end this session's claim on a task.
_ENDING_OPERATIONS: Final = frozenset({"ask", "done", "fail", "release"})
#: Events that may make work available.
_NODE_EVENTS: Final = ("node.created", "node.updated", "node.moved", "node.archived")
_TASK_EVENTS: Final = ("task.claimed", "task.released", "task.completed", "task.failed")
#: The delay before resubscribing to events.
_RETRY_S: Final = 1.0
#: How often the claim of a running block is checked.
CHECK_S: Final = 1.0
_numbers: Final = count(1)


@frozen
class Caller:
    """The identity of an SDK agent: a persistent name, or one tied to this OS process."""

    named: str
    anonymous: str
    process: str

    @classmethod
    def of(cls, session: str) -> Caller:
        """Return the agent identity named *session*, or a new anonymous one if that is empty."""
        info = inspect_process(os.getpid())
        if session or info is None:
            return cls(session, "", "")
        name = sessions.of_process(f"{info.program}-{next(_numbers)}", info.process)
        return cls("", name, info.process.text())

    def arguments(self, operation: str, args: dict[str, Any]) -> dict[str, Any]:
        """Return *args* without None values, and with the agent's identity where it is needed."""
        spec = OPERATIONS.get(operation)
        present = {name: value for name, value in args.items() if value is not None}
        if self.named:
            return {"session": self.named, **present}
        if spec is None or not spec.acts:
            return present
        takes_process = any(argument.name == "process" for argument in spec.arguments)
        process = {"process": self.process} if takes_process and self.process else {}
        return {"session": self.anonymous, **process, **present}


class Session(Aliases):
    """The SDK client of one agent: claiming, the work loop and events, over any transport."""

    state: SessionState
    caller: Caller

    @abstractmethod
    async def perform(self, operation: str, arguments: dict[str, Any]) -> Any:
        """Send one API operation over this client's transport, and return its result."""

    @abstractmethod
    async def follow(self, arguments: dict[str, Any]) -> Stream:
        """Open an event stream, filtered by the *arguments* of the `watch` operation."""

    async def ask(self, operation: str, /, **arguments: Any) -> Any:
        args = self.caller.arguments(operation, arguments)
        if operation not in _ENDING_OPERATIONS:
            return await self.perform(operation, args)
        with self.state.ending(str(args.get("node"))):
            return await self.perform(operation, args)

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
        checkpoint = Checkpoint(cursor)
        stream = _LazyStream(self, name_of(under), [*types], checkpoint)
        return Events(stream, checkpoint, self.state.abandoned.append)

    async def claim(self, node: Named) -> Task:
        """Claim a task. Raises Conflict if another agent has it, or Precondition if not ready."""
        self.state.has_claimed = True
        return Task(await self.ask("claim", node=name_of(node)), self)

    async def claim_best(self, **chosen: Any) -> dict[str, Any] | None:
        """Claim the most urgent available task, if there is one."""
        self.state.has_claimed = True
        # Without the lock, two loops in one session could claim the same task.
        async with self.state.claim_lock:
            task: dict[str, Any] | None = await self.ask("ready", claim=True, **chosen)
        return task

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
        result = await self.ask("sync", wait=True, timeout=timeout_s)
        if result["in_sync"]:
            return
        behind = [
            peer["name"] or peer["node"][:8] for peer in result["peers"] if not peer["in_sync"]
        ]
        problem = f"not in sync with {', '.join(behind)}" if behind else "no peer is connected"
        raise Unavailable(
            f"timed out waiting for peers to sync: {problem} after {timeout_s:g} s",
            hint="syncing continues in the background",
        )

    def agent(self, session: str = "") -> Agent:
        """
        Return a client that acts as another agent, named *session*, over this connection.

        Without a name, the agent is temporary: its task claims are released when this program ends.
        """
        other = Agent(self, session)
        self.state.others.add(other)
        return other

    async def leave(self) -> None:
        """
        Close this client and those created with `agent()`, ending their event streams.

        A client that was opened without a session name also releases the tasks that it has claimed.
        A named one keeps them, so that it can continue after reconnecting.
        """
        for other in list(self.state.others):
            await other.leave()
        self.state.abandoned += self.state.streams
        await self.state.close_abandoned()
        await self._release_claims()

    async def _release_claims(self) -> None:
        if not self.state.has_claimed or not self.caller.anonymous:
            return
        with anyio.move_on_after(RELEASE_S_MAX, shield=True), suppress(MeshError):
            for claim in await self.agents():
                if claim["session"] == self.caller.anonymous:
                    await self.release(claim["task"])


class Agent(Session):
    """A client for an additional agent, which shares another client's node or connection."""

    def __init__(self, parent: Session, session: str) -> None:
        self._parent = parent
        self.caller = Caller.of(session)
        self.state = SessionState(self, parent.state.group)

    async def perform(self, operation: str, arguments: dict[str, Any]) -> Any:
        return await self._parent.perform(operation, arguments)

    async def follow(self, arguments: dict[str, Any]) -> Stream:
        return await self._parent.follow(arguments)


@define(eq=False)
class _LazyStream:
    """An event stream that subscribes when it is opened, or else at its first read."""

    session: Session
    under: str | None
    types: list[str]
    checkpoint: Checkpoint
    _stream: Stream | None = None

    async def next(self) -> dict[str, Any]:
        return await (await self.open()).next()

    async def open(self) -> Stream:
        if self._stream is None:
            await self.session.state.close_abandoned()
            args = {"node": self.under, "types": self.types, "cursor": self.checkpoint.cursor}
            self._stream = await self.session.follow(self.session.caller.arguments("watch", args))
            self.session.state.streams.add(self)
        return self._stream

    async def aclose(self) -> None:
        self.session.state.streams.discard(self)
        if self._stream is not None:
            await self._stream.aclose()


@define(eq=False)
class SessionState:
    """
    The in-memory state of one SDK client: its running tasks and its event streams.

    Attributes:
        claim_lock: The lock that is held while choosing a task.
        running: The claimed tasks whose `with` blocks are active, by id.
        has_claimed: Whether there may be claims to release.
        others: The additional agents created from this client.
        streams: The open event streams.
        abandoned: Garbage-collected streams, to be closed at the next opportunity.
    """

    session: Session
    group: TaskGroup
    claim_lock: anyio.Lock = field(factory=anyio.Lock)
    running: dict[str, ClaimedTask] = field(factory=dict)
    has_claimed: bool = False
    others: WeakSet[Agent] = field(factory=WeakSet)
    streams: set[Stream] = field(factory=set)
    abandoned: list[Stream] = field(factory=list)
    _changed: anyio.Event = field(factory=anyio.Event)
    _is_listening: bool = False
    _seekers: int = 0

    @contextmanager
    def seeking(self) -> Iterator[None]:
        """Mark this agent as waiting for a task; its event subscription stays open meanwhile."""
        self._seekers += 1
        try:
            yield
        finally:
            self._seekers -= 1

    def listen(self) -> bool:
        """Subscribe to events that may make a task ready; return whether already subscribed."""
        was_listening, self._is_listening = self._is_listening, True
        if not was_listening:
            self.group.start_soon(self._watch_events)
        return was_listening

    def next_change(self) -> anyio.Event:
        """Return an `anyio.Event` that is set by the next change that may make a task ready."""
        return self._changed

    def begin(self, task: ClaimedTask) -> None:
        """Start monitoring the claim on *task*, to cancel its `with` block if the claim is lost."""
        self.running[task.id] = task
        self.group.start_soon(self._watch_claim, task)

    def end(self, task: ClaimedTask) -> None:
        self.running.pop(task.id, None)

    @contextmanager
    def ending(self, node: str) -> Iterator[None]:
        """
        Mark the task *node* as ended while this agent finishes, fails or releases it.

        This keeps the claim monitor from reporting a lost claim. If the call fails, the mark is
        removed.
        """
        task = self.running.get(node)
        if task is not None:
            task.is_ended = True
        try:
            yield
        except MeshError:
            if task is not None:
                task.is_ended = False
            raise

    async def close_abandoned(self) -> None:
        """Close the event streams whose iterators were garbage collected or left open."""
        while self.abandoned:
            await self.abandoned.pop().aclose()

    async def _watch_events(self) -> None:
        while True:
            with suppress(MeshError):
                async with self.session.events(types=[*_NODE_EVENTS, *_TASK_EVENTS]) as events:
                    async for _ in events:
                        self._changed.set()
                        self._changed = anyio.Event()
                        if not self._seekers:
                            self._is_listening = False
                            return
            await anyio.sleep(_RETRY_S)

    async def _watch_claim(self, task: ClaimedTask) -> None:
        """
        Check the claim on *task* periodically for as long as its `with` block runs.

        Polling is cheaper than following events, which would cost O(size of the mesh).
        """
        while True:
            await anyio.sleep(CHECK_S)
            if self.running.get(task.id) is not task or task.is_lost:
                return
            # A progress report also notices a lost claim.
            if time.monotonic() >= task.reported_s + CHECK_S:
                await self._verify_claim(task)

    async def _verify_claim(self, task: ClaimedTask) -> None:
        """Renew this agent's claim on *task*, and mark the claim as lost if that is refused."""
        try:
            await self.session.ask("renew", node=task.id, answer="short")
        except (Conflict, NotFound):
            if not task.is_ended and self.running.get(task.id) is task:
                task.lose()
        except MeshError:
            return  # There is no evidence that the claim is lost.


class ConnectedSession(Session):
    """The base class of the clients that `connect` opens: on a node's socket or a SQLite file."""

    @abstractmethod
    async def check_available(self) -> None:
        """Raise Precondition if the node or SQLite file to connect to cannot be used."""
