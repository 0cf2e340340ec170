"""
The driver, the only place where a running node's effects are executed.

Each batch takes the queued inputs, passes them to the engine, commits all resulting records in one
transaction on a worker thread, and then executes the other effects in order. No effect is visible
before the records that it depends on are durable, and none is executed after a failed commit.

After a failed commit, or a bug in the engine that makes its state untrustworthy, every request in
the batch fails, all links are closed, and the engine is rebuilt from disk. If failures repeat,
writes fail immediately with the same error, reads continue from the state on disk, and rebuilds
back off exponentially.
"""

from __future__ import annotations

import gc
import math
import sys
from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, suppress
from copy import copy
from typing import Any, Final, Protocol, assert_never

import trio

from capability.ids import NodeKey
from crdt.classes import define, field
from mesh.core.effects import (
    Connect,
    Disconnect,
    Effect,
    Emit,
    FileJob,
    Log,
    Persist,
    ReadRange,
    Reply,
    Send,
    StoreRange,
)
from mesh.core.errors import UNREADABLE, MeshError, StorageError, Unknown, node_stopped
from mesh.core.events import Event
from mesh.core.inputs import (
    MDNS,
    Address,
    Consult,
    Found,
    Input,
    LinkClosed,
    Now,
    OutboxDrained,
    OutboxFull,
    Received,
    Submit,
    Tick,
)
from mesh.core.limits import BATCH_INPUTS_MAX, TICK_MS_MIN
from mesh.core.records import PutMeta, PutSnapshot, Record
from mesh.gossip.bursts import BURST_MS
from mesh.node import step
from mesh.node.clock import Clock, system_now
from mesh.node.commit_thread import Worker
from mesh.node.crashpoints import is_armed, reach
from mesh.node.inbox import Inbox
from mesh.node.ports import EnginePort, StorePort
from mesh.node.readers import Readers
from mesh.node.requests import REQUEST_S_MAX, Requests
from mesh.node.step import BatchFailed
from mesh.node.write_window import UNAWAITED, Window, Windows

#: A batch ends after this much engine time, so that links and interfaces can run.
BATCH_MS_MAX: Final = 50
#: The least time between two commits of peers' entries. Gossip waits until then, because an entry
#: that is committed alone costs several times as much. Any other input ends the wait. A busy node
#: waits for `BURST_MS` instead.
GATHER_S: Final = 0.02
#: After a quiet time, this many commits skip that wait. One task's entries come close together, and
#: should not each be delayed.
_UNGATHERED: Final = 5
#: The delay before a rebuild after a second consecutive failure; it doubles up to the maximum.
RECOVER_S_MIN: Final = 0.5
RECOVER_S_MAX: Final = 15.0
#: By this share the process may grow between reloads before its garbage is collected, which stops
#: the whole of it.
PILED_UP_MAX: Final = 0.1
#: After a failed commit, the node makes a trial write this often, of about the size of a large
#: write. An idle node would otherwise never learn that it can write again. Guesses.
TRIAL_S: Final = 5.0
_TRIAL_BYTES: Final = 64 * 1024
_TRIAL_KEY: Final = "trial"
#: Maximum number of discovered addresses kept for replaying to a rebuilt engine.
HINTS_MAX: Final = 256


class LinkTable(Protocol):
    """The operations on peer connections (links) that the node's main loop needs."""

    is_paused: bool

    @property
    def next_number(self) -> int:
        """The id that the next peer connection will get; all earlier connections have lower ids."""

    def connect(self, address: Address, node: NodeKey | None) -> None: ...

    def send(self, number: int, data: bytes) -> bool: ...

    def flush(self) -> None: ...

    def disconnect(self, number: int, reason: str) -> None: ...

    def reset(self, reason: str) -> None: ...


class Recorder(Protocol):
    """Records the inputs and outputs of the node's state machine, so that a run can be replayed."""

    def loaded(self, now: Now) -> None:
        """Record, for replay, that the node's state machine was loaded from the database."""

    def record_input(self, now: Now, item: Input | None) -> None:
        """Record one input to the node's state machine for replay; None means its start call."""

    def flushed(self, now: Now, effects: list[Effect]) -> None:
        """Record, for replay, the end of a batch of inputs and all the effects that it produced."""

    def committed(self, *, is_durable: bool) -> None:
        """Record, for replay, whether the database commit for a batch of inputs succeeded."""

    def stop(self, reason: str) -> None:
        """End the recording early."""


@define(eq=False)
class _Turn:
    """A call of `Driver.alone`."""

    prepare: Callable[[], None]
    change: Callable[[], Input]
    done: trio.Event = field(factory=trio.Event)
    began_s: float = 0.0
    error: Exception | None = None


@define(eq=False)
class Driver[E: EnginePort]:
    """
    The node's main loop, which runs its I/O-free state machine (engine) against real I/O.

    It feeds queued inputs to the engine in batches, commits each batch's writes to the database,
    and only then sends the batch's messages and replies.

    Attributes:
        engine: The current engine, for reading only; it is replaced after a failed commit.
        failure: The error because of which writes are currently refused, or None.
        commit_error: The error of the latest commit, or None if that has succeeded.
    """

    engine: E
    _load: Callable[[Now], E]
    _store: StorePort
    _links: LinkTable
    _emit: Callable[[tuple[Event, ...]], None]
    _log: Callable[[Log], None]
    _clock: Clock = system_now
    _recorder: Recorder | None = None
    # Replaced in tests that use a virtual clock, which does not wait for threads.
    _in_thread: Callable[..., Awaitable[Any]] = field(factory=Worker)
    _run_file_job: Callable[[FileJob], None] = lambda _: None
    failure: MeshError | None = None
    commit_error: MeshError | None = None
    inbox: Inbox = field(factory=Inbox)
    requests: Requests = field(factory=Requests)
    readers: Readers = field(factory=Readers)
    #: Set, and replaced, when records have been committed or the state has been reloaded.
    next_change: trio.Event = field(factory=trio.Event)
    #: Whether the last batch ended with inputs still waiting.
    is_overloaded: bool = False
    after_batch: Callable[[], None] = lambda: None
    is_busy: Callable[[Now], bool] = lambda _: False
    _alone: _Turn | None = None
    _windows: Windows = field(factory=Windows)
    _hints: OrderedDict[Address, Found] = field(factory=OrderedDict)
    _first_link: int = 0
    _failures: int = 0
    #: The process's blocks of memory at the first reload, or after the last collection.
    _blocks: int = 0
    _trial_at_s: float = math.inf
    _ticked_ms: int = 0
    _gather_until_s: float = -math.inf
    #: When the next `Tick` is due, as known before this batch.
    _due_ms: float = math.inf
    #: If set, the reason to rebuild the engine from the log rather than the snapshot.
    _rebuild_reason: MeshError | None = None
    #: Open links that the engine has been told are full.
    _full: set[int] = field(factory=set)

    async def request(
        self, make: Callable[[int], Input], *, timeout_s: float = REQUEST_S_MAX
    ) -> object:
        """
        Submit a request to the node's state machine, and return the value of its reply.

        *make* builds the request from a request number. `Requests.ask` lists the errors raised.
        """
        # Wait for the first rebuild, which is quick; after repeated failures, fail immediately.
        if self.failure is not None and self._failures > 1:
            raise copy(self.failure) from self.failure.__cause__
        return await self.requests.ask(self.inbox.put, make, timeout_s=timeout_s)

    async def submit(self, make: Callable[[int], Submit]) -> object:
        """Submit writes like any request; inside `one_entry`, only apply them and return None."""
        if trio.lowlevel.current_task() in self._windows.members and (
            window := await self._window()
        ):
            window.apply(make(UNAWAITED))
            return None
        return await self.request(make)

    @property
    def is_in_window(self) -> bool:
        """Whether the calling task is inside `one_entry`, and its entry is still open."""
        return self._windows.current() is not None

    def consult_in_window(self, make: Callable[[int], Consult]) -> object:
        """Return the answer of this node's own arbiter. `is_in_window` must hold."""
        window = self._windows.current()
        assert window is not None, "the caller has not suspended since it has checked"
        return window.apply(make(UNAWAITED))

    async def settled(self) -> None:
        """Wait until the state is durable, or inside `one_entry` will be when the block ends."""
        if self._windows.current() is None:
            await self.readers.settled()
            self._windows.current()

    @asynccontextmanager
    async def one_entry(self) -> AsyncIterator[None]:
        """Gather the calling task's writes in a write window. They are durable after the block."""
        task = trio.lowlevel.current_task()
        members = self._windows.members
        if task in members:
            yield
            return
        seen = members[task] = set()
        try:
            await self._window()
            yield
        finally:
            del members[task]
            # Also after an error, which may have been caused by state that is now lost.
            try:
                await self.readers.settled()
            except MeshError as error:
                raise Unknown(f"{error.message}, so the operation's outcome is unknown") from error
            for window in seen:
                window.check()

    def extend_window(self) -> None:
        self._windows.extend()

    async def alone(self, prepare: Callable[[], None], change: Callable[[], Input]) -> float:
        """
        Call *prepare* and *change* between two batches, and handle the resulting input as a batch.

        An error of either is raised here. *change* may replace the database, so after its error the
        engine is also reloaded. Return how many seconds the node stood still.
        """
        turn = self._alone = _Turn(prepare, change)
        self.inbox.put_back(())
        try:
            await turn.done.wait()
        finally:
            self._alone = None
        if turn.error is not None:
            raise turn.error
        return trio.current_time() - turn.began_s

    async def _run_alone(self, turn: _Turn) -> None:
        def collect(taken: list[Input], _: list[Effect]) -> list[Effect]:
            self.readers.close_barrier()
            if self._recorder is not None:
                self._recorder.stop("a recording cannot be replayed across a pruning")
                self._recorder = None
            try:
                taken.append(turn.change())
            except Exception as error:
                turn.error = error
                raise BatchFailed(StorageError(f"cannot replace the database: {error}")) from error
            return self._flush(self._handle(taken[0], self._clock()))

        self._alone, turn.began_s = None, trio.current_time()
        try:
            turn.prepare()
        except Exception as error:  # noqa: BLE001 - `alone` raises it
            turn.error = error
        else:
            await self._attempt(collect)
            self._note_change()
        turn.done.set()

    async def _window(self) -> Window | None:
        if self._windows.current() is None and self.failure is None and self.requests.is_open:
            self.inbox.put_back(())
            await self._windows.wait()
        return self._windows.current()

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Start the node's state machine, then feed it batches of inputs until cancelled."""
        try:
            if self._recorder is not None:
                self._recorder.loaded(self._clock())
            await self._attempt(None)
            task_status.started()
            while True:
                if self.failure is not None:
                    await self._recover()
                    continue
                if trio.current_time() >= self._trial_at_s:
                    await self._try_disk()
                until_s = min(self._wait_until_s(), self._trial_at_s)
                if self._may_wait:
                    await self.inbox.wait(until_s)
                if self._may_wait:
                    await self.inbox.gather(min(until_s, self._gather_until_s))
                if self._rebuild_reason is not None:
                    self._fail([], self._rebuild_reason)
                    continue
                if self._alone is not None:
                    await self._run_alone(self._alone)
                    continue
                window = None
                if self._windows.is_wanted:
                    self.readers.close_barrier()
                    window = await self._windows.open(
                        lambda item: self._handle(item, self._clock())
                    )
                await self._attempt(self._collect, window)
        finally:
            self.requests.stop()
            self._windows.dismiss()
            self.readers.reject_readers(node_stopped("the node is stopping"))

    def distrust(self, error: MeshError) -> None:
        """Schedule a rebuild of the node's state from its log, as a reader found it corrupt."""
        if self.failure is None:
            self._rebuild_reason = error
            self.readers.close_barrier()
            self.inbox.put_back(())

    @property
    def _may_wait(self) -> bool:
        # None is an input, so the inbox forgets a wake-up that came during the last batch.
        return not self._windows.is_wanted and self._rebuild_reason is None and not self._alone

    def _wait_until_s(self) -> float:
        due_ms = self.engine.deadline
        self._due_ms = math.inf if due_ms is None else max(due_ms, self._ticked_ms + TICK_MS_MIN)
        # Add 1 ms, so that the truncated clock has certainly reached the deadline.
        return (self._due_ms + 1) / 1000

    async def _attempt(
        self,
        collect: Callable[[list[Input], list[Effect]], list[Effect]] | None,
        window: Window | None = None,
    ) -> None:
        """
        Process one batch of inputs: run the state machine, commit, then send and reply.

        *collect* feeds the inputs to the state machine; if it is None, the batch is the state
        machine's start call. If the batch fails, so do its requests, and the state is reloaded.
        *window* has the inputs that the state machine has already handled.
        """
        taken, effects = ([], []) if window is None else (window.inputs, window.effects)
        began_s = trio.current_time()
        if window is not None and window.error is not None:
            self._fail(taken, window.error)
            return
        try:
            effects = self._begin() if collect is None else collect(taken, effects)
            if not effects and not taken and collect is not None:
                await self.readers.open_barrier()
                return
            await self._commit(effects)
        except BatchFailed as failed:
            if window is not None:
                window.error = failed.error
            self._fail(taken, failed.error)
            return
        if any(isinstance(item, Received) for item in taken) and any(
            isinstance(effect, Persist) for effect in effects
        ):
            self._note_gossip_commit(began_s)
        self._execute_all(effects)
        self.after_batch()
        reach("after_batch")
        await self.readers.open_barrier(
            is_answered=any(isinstance(each, Reply) for each in effects)
        )

    def _note_gossip_commit(self, began_s: float) -> None:
        if self.is_busy(self._clock()):
            self._gather_until_s = began_s + BURST_MS / 1_000
            return
        # Each commit moves `_gather_until_s` on by `GATHER_S`. That time may lag by `_UNGATHERED`
        # periods, so that many commits in a row need not wait.
        earliest_s = max(self._gather_until_s, began_s - _UNGATHERED * GATHER_S)
        self._gather_until_s = min(earliest_s, began_s) + GATHER_S

    def _begin(self) -> list[Effect]:
        self.readers.close_barrier()
        now = self._clock()
        if self._recorder is not None:
            self._recorder.record_input(now, None)
        return self._flush(step.start(self.engine, now))

    def _collect(self, taken: list[Input], effects: list[Effect]) -> list[Effect]:
        """
        Feed one batch of queued inputs to the node's state machine, and return its effects.

        They are appended to *taken* and *effects*. A batch is limited by count and by time.
        """
        self.readers.close_barrier()
        reach("before_engine")
        now = self._clock()
        started_ms = now.mono_ms
        worked_ms = 0
        while len(taken) < BATCH_INPUTS_MAX and (item := self.inbox.pop()) is not None:
            if self._is_stale(item) or not self.requests.mark_accepted(item):
                continue
            if isinstance(item, OutboxDrained | LinkClosed):
                self._full.discard(item.link)
            taken.append(item)
            if isinstance(item, Found):
                self._remember(item)
            effects += self._handle(item, now)
            now = self._clock()
            before_ms = worked_ms
            worked_ms = now.mono_ms - started_ms
            self.inbox.charge(item, worked_ms - before_ms)
            if worked_ms >= BATCH_MS_MAX:
                break
        self.is_overloaded = bool(self.inbox)
        # Tick last: after a stall, a message that seems overdue may have been queued all along.
        if now.mono_ms >= self._due_ms:
            self._ticked_ms = now.mono_ms
            taken.append(Tick())
            effects += self._handle(taken[-1], now)
        if taken:
            effects = self._flush(effects)
        reach("after_engine")
        return effects

    def _remember(self, found: Found) -> None:
        # Address hints from the user and the network are neither stored nor repeated.
        self._hints.pop(found.address, None)
        self._hints[found.address] = found
        if len(self._hints) > HINTS_MAX:
            # Evict announced addresses before those that a person or a ticket supplied.
            announced = (each for each, hint in self._hints.items() if hint.source == MDNS)
            del self._hints[next(announced, next(iter(self._hints)))]

    def _is_stale(self, item: Input) -> bool:
        # A rebuilt engine does not know the links of its predecessor.
        link = getattr(item, "link", None)
        return isinstance(link, int) and link < self._first_link

    def _handle(self, item: Input, now: Now) -> list[Effect]:
        if self._recorder is not None:
            self._recorder.record_input(now, item)
        return step.handle(self.engine, item, now)

    def _flush(self, effects: list[Effect]) -> list[Effect]:
        now = self._clock()
        effects = effects + step.flush(self.engine, now)
        if self._recorder is not None:
            self._recorder.flushed(now, effects)
        return effects

    async def _commit(self, effects: list[Effect]) -> None:
        records: list[Record] = [r for e in effects if isinstance(e, Persist) for r in e.records]
        for each in effects:
            if isinstance(each, Send) and each.is_ahead:
                self._send(each)
        self._links.flush()
        reach("before_commit")
        if is_armed:
            records = _CrashPointRecords(records)
        if records:
            try:
                await self._store_records(records)
            except Exception as error:
                if self._recorder is not None:
                    self._recorder.committed(is_durable=False)
                raise BatchFailed(step.storage_error(error)) from error
        reach("after_commit")
        if self._recorder is not None:
            self._recorder.committed(is_durable=True)
        try:
            self.engine.committed()
        except Exception as error:
            unknown = Unknown(
                "the write may be on disk, but the node had an internal error afterwards"
            )
            raise BatchFailed(unknown) from error
        if records:
            self._failures = 0
            self._note_change()
        reach("after_committed")

    async def _store_records(self, records: list[Record]) -> None:
        try:
            # Shielded, so that stopping the node does not leave the transaction's outcome unknown.
            with trio.CancelScope(shield=True):
                await self._in_thread(self._store.commit, records)
        except Exception as error:
            self.commit_error = step.storage_error(error)
            self._trial_at_s = trio.current_time() + TRIAL_S
            raise
        self.commit_error = None
        self._trial_at_s = math.inf

    async def _try_disk(self) -> None:
        """Commit a value that means nothing, and delete it again."""
        with suppress(Exception):  # `commit_error` has it.
            await self._store_records([PutMeta(_TRIAL_KEY, bytes(_TRIAL_BYTES))])
            await self._store_records([PutMeta(_TRIAL_KEY, b"")])

    def _note_change(self) -> None:
        changed, self.next_change = self.next_change, trio.Event()
        changed.set()

    def _execute_all(self, effects: list[Effect]) -> None:
        for effect in effects:
            try:
                self._execute(effect)
            except Exception as error:  # noqa: BLE001 - the other effects must still run
                self._note("driver.effect_failed", error, effect=type(effect).__name__)
        self._links.flush()

    def _execute(self, effect: Effect) -> None:
        match effect:
            case Persist() | Send(is_ahead=True):
                pass
            case Send():
                reach("before_send")
                self._send(effect)
                reach("after_send")
            case Connect(address, node):
                self._links.connect(address, node)
            case Disconnect(link, reason):
                self._links.disconnect(link, reason)
            case Emit(events):
                reach("before_emit")
                self._emit(events)
                reach("after_emit")
            case Reply():
                reach("before_reply")
                self.requests.answer(effect)
                reach("after_reply")
            case Log():
                self._log(effect)
            case ReadRange() | StoreRange():
                self._run_file_job(effect)
            case _:
                assert_never(effect)

    def _send(self, effect: Send) -> None:
        # Report a full link once until it drains; a closed link reports that itself.
        if not self._links.send(effect.link, effect.data) and effect.link not in self._full:
            self._full.add(effect.link)
            self.inbox.push(OutboxFull(effect.link))

    def _fail(self, taken: list[Input], error: MeshError) -> None:
        self._failures += 1
        self.failure = error
        if isinstance(error, UNREADABLE) or not isinstance(error, StorageError):
            # This is not a disk error, so the snapshot may have caused it.
            self._rebuild_reason = error
        for item in taken:
            self.requests.fail(item, error)
        # These were taken in an earlier, committed batch, so their outcome is unknown.
        self.requests.fail_accepted(
            Unknown("the node restarted after an internal error before it responded")
        )
        self._windows.dismiss()
        self._links.is_paused = True
        self._links.reset("the node is restarting after an internal error")
        self._note("driver.batch_failed", error, in_a_row=self._failures)

    async def _recover(self) -> None:
        """
        Reload the node's state from disk after a failed batch of inputs, and resume work.

        After repeated failures, resuming is delayed with exponential backoff.
        """
        is_loaded = await self._reload()
        if self._failures > 1:
            pause_s = RECOVER_S_MIN * 2 ** min(self._failures - 2, 10)
            if is_loaded:
                await self.readers.open_barrier()
            await self._refuse_for(min(pause_s, RECOVER_S_MAX))
        if not is_loaded:
            return
        self._first_link = self._links.next_number
        self._full.clear()
        self._ticked_ms = 0
        self.failure = None
        self._links.is_paused = False
        self.inbox.put_back(tuple(self._hints.values()))
        self._log(Log("info", "driver.rebuilt", (("after_failures", self._failures),)))
        await self._attempt(None)

    async def _reload(self) -> bool:
        # Rebuild before any delay: the old engine has uncommitted state that must not be read.
        self._free_replaced_engines()
        now = self._clock()
        try:
            with trio.CancelScope(shield=True):
                if self._rebuild_reason is not None:
                    await self._in_thread(self._store.commit, [PutSnapshot(0, b"")])
                    self._rebuild_reason = None
                engine: E = await self._in_thread(self._load, now)
        except Exception as error:  # noqa: BLE001 - loading is retried
            self._failures += 1
            self.failure = step.storage_error(error)
            self._note("driver.load_failed", self.failure, in_a_row=self._failures)
            # Only the old engine is available, and its state may not be durable.
            self.readers.reject_readers(self.failure)
            return False
        self.engine = engine
        self._note_change()
        if self._recorder is not None:
            self._recorder.loaded(now)
        return True

    def _free_replaced_engines(self) -> None:
        """Engines have cycles, so a full disk would pile them up until Python's rare collection."""
        if self._blocks and sys.getallocatedblocks() > self._blocks * (1 + PILED_UP_MAX):
            gc.collect()
            self._blocks = 0
        self._blocks = self._blocks or sys.getallocatedblocks()

    async def _refuse_for(self, pause_s: float) -> None:
        assert self.failure is not None
        until_s = trio.current_time() + pause_s
        while trio.current_time() < until_s:
            await self.inbox.wait(until_s)
            while (item := self.inbox.pop()) is not None:
                self.requests.fail(item, self.failure)
                if isinstance(item, Found):
                    self._remember(item)

    def _note(self, event: str, error: BaseException, **fields: object) -> None:
        cause = error.__cause__
        described = (("error", f"{type(error).__name__}: {error}"), ("cause", repr(cause or "")))
        self._log(Log("error", event, (*described, *fields.items())))


class _CrashPointRecords(list[Record]):
    """
    A list of database records that lets a crash test kill the process just before COMMIT.

    Iterating past the last record triggers the `in_commit` crash point.
    """

    def __iter__(self) -> Iterator[Record]:
        yield from super().__iter__()
        reach("in_commit")
