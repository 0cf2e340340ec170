"""
Event subscriptions, which deliver every event after a cursor once and in order, at any pace.

Each subscriber has a bounded buffer of new events. If it overflows, it is cleared and the
subscriber reads from the store, which has every published event, until it has caught up. A slow
subscriber therefore neither uses more memory nor delays anyone else.
"""

from __future__ import annotations

import weakref
from collections import deque
from collections.abc import Sequence
from typing import Final, Self

import trio

from crdt.classes import define, field, frozen
from mesh.core.errors import BackPressure
from mesh.core.events import Event
from mesh.node.ports import EventReader

#: Maximum number of buffered events per subscriber.
BUFFER_EVENTS_MAX: Final = 1_024
#: Events per read from the store.
PAGE_EVENTS: Final = 256
#: Maximum number of subscribers; each holds one task of an interface.
SUBSCRIBERS_MAX: Final = 256


@frozen
class Reset:
    """
    A notice to a subscriber that the events after its last position cannot be delivered.

    They are no longer retained, or the position comes from another database. A subscriber that
    derives state from events must reload that state, and continue from position *cursor*.
    """

    cursor: int


@define(eq=False)
class Subscription:
    """
    An endless asynchronous iterator over a node's change events, with a `Reset` for any gap.

    Attributes:
        cursor: The position of the last event delivered; persist it to resume from there.
    """

    cursor: int
    _hub: Subscriptions = field(repr=False)
    _buffer: deque[Event] = field(factory=deque, repr=False)
    _page: deque[Event] = field(factory=deque, repr=False)
    _wake: trio.Event = field(factory=trio.Event, repr=False)

    def __aiter__(self) -> Subscription:
        return self

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def is_at_end(self) -> bool:
        """Whether all events so far have been delivered."""
        return self.cursor >= self._hub.last_cursor

    def skip(self, *, but: int = 0) -> None:
        """Drop the events that have not been delivered, *but* for the latest ones."""
        self.cursor = max(self.cursor, self._hub.last_cursor - but)

    def close(self) -> None:
        """End the subscription."""
        self._hub.forget(self)

    async def __anext__(self) -> Event | Reset:
        await trio.lowlevel.checkpoint()
        while True:
            self._wake = trio.Event()
            item = self._next()
            if item is not None:
                self.cursor = item.cursor
                return item
            await self._wake.wait()

    def offer(self, event: Event) -> None:
        """
        Buffer a new event for this subscriber and wake it.

        A full buffer is emptied first; the subscriber then reads those events from the database.
        """
        if len(self._buffer) >= BUFFER_EVENTS_MAX:
            self._buffer.clear()
        self._buffer.append(event)
        self._wake.set()

    def _next(self) -> Event | Reset | None:
        if self.cursor > self._hub.last_cursor:
            # This home has not issued that cursor yet, so it is from before a restore.
            self._page.clear()
            return Reset(self._hub.last_cursor)
        for source in (self._page, self._buffer):
            while source and source[0].cursor <= self.cursor:
                source.popleft()
            if source and source[0].cursor == self.cursor + 1:
                return source.popleft()
        if self.cursor >= self._hub.last_cursor:
            return None
        self._page = deque(self._hub.read(self.cursor))
        if self._page and self._page[0].cursor == self.cursor + 1:
            return self._page.popleft()
        first = self._page[0].cursor if self._page else self._hub.last_cursor + 1
        return Reset(first - 1)


@define(eq=False)
class Subscriptions:
    """Distributes a node's change events to all of its subscribers."""

    _reader: EventReader
    last_cursor: int = field(init=False)
    _all: weakref.WeakSet[Subscription] = field(factory=weakref.WeakSet, repr=False)

    def __attrs_post_init__(self) -> None:
        self.last_cursor = self._reader.last_cursor()

    def __len__(self) -> int:
        return len(self._all)

    def subscribe(self, after: int | None = None) -> Subscription:
        """
        Subscribe to the node's change events, from now on or after the event position *after*.

        Use the result in a `with` block or close it: it takes one of `SUBSCRIBERS_MAX` slots.

        Raises:
            BackPressure: All slots are in use.
        """
        if len(self._all) >= SUBSCRIBERS_MAX:
            raise BackPressure(
                f"this node's limit of {SUBSCRIBERS_MAX} event subscribers is reached"
            )
        subscription = Subscription(self.last_cursor if after is None else after, self)
        self._all.add(subscription)
        return subscription

    def forget(self, subscription: Subscription) -> None:
        """Stop delivering events to *subscription*, and stop counting it towards the limit."""
        self._all.discard(subscription)

    def publish(self, events: Sequence[Event]) -> None:
        """Deliver newly committed events to all subscribers. Cost: O(events × subscribers)."""
        if events:
            self.last_cursor = max(self.last_cursor, events[-1].cursor)
        for subscription in self._all:
            for event in events:
                subscription.offer(event)

    def read(self, after: int) -> list[Event]:
        """Read the next stored events after position *after*, omitting any not yet published."""
        page = self._reader.events(after, PAGE_EVENTS)
        return [event for event in page if event.cursor <= self.last_cursor]
