"""
The engine's input queue, limited by both count and bytes.

A memory channel would limit only the count, and a thousand maximum-size messages are a gigabyte.
Putting into a full inbox blocks, which applies backpressure to links and interfaces.

Each link has its own queue, and the local interfaces share one. The source that has used the least
engine time is served first, and ties are served in turn. A flooding peer therefore delays mostly
itself, even with tiny requests that cost 40 ms each: a local write waits for one of them rather
than all, and a hundred writes do not wait for a hundred.

Source: start-time fair queueing, Goyal, Vin, Cheng, SIGCOMM 1996, §2, with equal weights.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable, Sequence
from time import perf_counter
from typing import Final

import trio

from crdt.classes import define, field
from mesh.core.inputs import Input, Received, Seal
from mesh.core.limits import INBOX_MAX

#: Maximum queued bytes from all links together. An estimate: eight maximum-size messages, so that
#: one busy link cannot starve another.
INBOX_BYTES_MAX: Final = 8 * 1024 * 1024
#: One link's share of the inbox, which it may exceed by one message. It is an eighth, because a
#: source that cannot enqueue cannot be served first. An estimate.
LINK_ITEMS_MAX: Final = INBOX_MAX // 8
LINK_BYTES_MAX: Final = INBOX_BYTES_MAX // 8


def _size(item: Input) -> int:
    return len(item.data) if isinstance(item, Received) else 0


def _source(item: Input) -> int | None:
    """Return the id of the peer connection that an input came from, or None if it is local."""
    link = getattr(item, "link", None)
    return link if isinstance(link, int) else None


@define(eq=False)
class _Queue:
    """The inputs waiting for the node's state machine from one peer, or from local clients."""

    items: deque[Input] = field(factory=deque)
    bytes: int = 0
    #: Tasks that wait for room in this queue.
    waiters: trio.lowlevel.ParkingLot = field(factory=trio.lowlevel.ParkingLot)

    @property
    def is_full(self) -> bool:
        return len(self.items) >= LINK_ITEMS_MAX or self.bytes >= LINK_BYTES_MAX


@define(eq=False)
class Inbox:
    """
    The input queue of the node's state machine, shared fairly among peers and local clients.

    It has many producers and one consumer. The inputs of each source stay in order.
    """

    items_max: int = INBOX_MAX
    bytes_max: int = INBOX_BYTES_MAX
    #: Whether a peer's message may be delayed by `gather`.
    may_wait: Callable[[bytes], bool] = lambda _: False
    #: The non-empty queues by source, in serving order.
    _queues: OrderedDict[int | None, _Queue] = field(factory=OrderedDict)
    #: Engine time in ms that each source has used under contention. It covers the waiting sources,
    #: those ahead of the last one served, and at most as many others.
    _used_ms: dict[int | None, int] = field(factory=dict)
    _served_ms: int = 0
    _count: int = 0
    _bytes: int = 0
    #: When the engine last had work, by `perf_counter`.
    served_s: float = 0.0
    _space_waiters: trio.lowlevel.ParkingLot = field(factory=trio.lowlevel.ParkingLot)
    _arrived: trio.Event = field(factory=trio.Event)
    #: Set once an item that `gather` must not delay has arrived, until the inbox is empty again.
    _urgent: trio.Event = field(factory=trio.Event)

    def __len__(self) -> int:
        return self._count

    @property
    def is_full(self) -> bool:
        """Whether producers must wait for room. One message may exceed the queue's byte limit."""
        return self._count >= self.items_max or self._bytes >= self.bytes_max

    async def put(self, item: Input) -> None:
        """Queue an input for the state machine, waiting for room; not queued if cancelled."""
        await trio.lowlevel.checkpoint_if_cancelled()
        source = _source(item)
        while source is not None and (queue := self._queues.get(source)) and queue.is_full:
            await queue.waiters.park()
        while self.is_full:
            await self._space_waiters.park()
        self.push(item)

    def put_back(self, items: Sequence[Input]) -> None:
        """
        Insert inputs at the front of the queue, ignoring its size limits, and wake the consumer.

        The caller must limit their number.
        """
        for item in reversed(items):
            source = _source(item)
            queue = self._queue(source)
            queue.items.appendleft(item)
            queue.bytes += _size(item)
            self._used_ms[source] = min(self._used_ms.values())
            self._queues.move_to_end(source, last=False)
            self._count += 1
            self._bytes += _size(item)
        self._urgent.set()
        self._arrived.set()

    def push(self, item: Input) -> None:
        """
        Queue an input immediately, without checking the queue's size limits.

        Other classes should use this only for inputs that occur at most once per peer connection.
        """
        queue = self._queue(_source(item))
        queue.items.append(item)
        queue.bytes += _size(item)
        self._count += 1
        self._bytes += _size(item)
        if queue.is_full or not (isinstance(item, Received) and self.may_wait(item.data)):
            self._urgent.set()
        self._arrived.set()

    def _queue(self, source: int | None) -> _Queue:
        queue = self._queues.get(source)
        if queue is None:
            queue = self._queues[source] = _Queue()
            # An idle source earns no credit, and one that is ahead keeps its debt.
            self._used_ms[source] = max(self._used_ms.get(source, 0), self._served_ms)
            if len(self._used_ms) > 2 * len(self._queues):
                self._prune_usage()
        return queue

    def _prune_usage(self) -> None:
        used_ms = self._used_ms.items()
        self._used_ms = {
            source: ms for source, ms in used_ms if source in self._queues or ms > self._served_ms
        }

    async def wait(self, until_s: float) -> None:
        """Wait until an input is queued, or until *until_s* on trio's clock (may be infinite)."""
        if self._count:
            # Let other tasks run between batches, however full the inbox is.
            await trio.lowlevel.checkpoint()
            return
        self._arrived = trio.Event()
        with trio.CancelScope(deadline=until_s):
            await self._arrived.wait()

    async def gather(self, until_s: float) -> None:
        """
        Wait until *until_s* for more inputs to arrive, so that they share one database commit.

        Return early as soon as any queued input is one that must not be delayed.
        """
        if self._count and not self._urgent.is_set() and trio.current_time() < until_s:
            with trio.CancelScope(deadline=until_s):
                await self._urgent.wait()

    def pop(self) -> Input | None:
        """
        Remove and return the next input to process, or None if the queue is empty.

        It is the oldest input of the source (a peer, or local clients) that has used the least
        processing time.
        """
        if not self._count:
            return None
        source = min(self._queues, key=self._used_ms.__getitem__)
        self._served_ms = self._used_ms[source]
        queue = self._queues[source]
        item = queue.items.popleft()
        queue.bytes -= _size(item)
        if queue.items:
            self._queues.move_to_end(source)
        else:
            del self._queues[source]
        # Wake all: a single task that is cancelled as it wakes would leave the others asleep.
        queue.waiters.unpark_all()
        self._count -= 1
        if not self._count and self._urgent.is_set():
            self._urgent = trio.Event()
        self._bytes -= _size(item)
        if not self.is_full:
            self._space_waiters.unpark()
        return item

    def charge(self, item: Input, cost_ms: int) -> None:
        """Add the time spent processing *item* to its source's total, for fair queueing."""
        self.served_s = perf_counter()
        if isinstance(item, Seal) and item.is_snapshot_only:
            # Local clients would otherwise wait until every peer has used as much.
            return
        if self._count:
            source = _source(item)
            self._used_ms[source] = self._used_ms.get(source, self._served_ms) + cost_ms
        else:
            # No other source was waiting.
            self._used_ms.clear()
            self._served_ms = 0
