"""
Makes a run's parallel steps end in the order in which the line has stored them.

A handler sees that order through `asyncio.as_completed`, a race, or a list to which its branches
append. Stored steps take no time, so they would otherwise end in the order of their calls.

A call queues at its *place* in the line, and waits only for the calls that are queued before it. So
a step that the handler never awaits holds up no other. Threads do not queue.
"""

from __future__ import annotations

import heapq
import threading
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from enum import IntEnum
from typing import Final, NamedTuple

import anyio
import anyio.lowlevel

from mesh.api.sdk.replay.branches import task_or_thread
from mesh.api.sdk.replay.line import Line
from mesh.api.sdk.replay.scopes import Scope

#: The iterations of the event loop between the ends of two parallel steps. In that time, the first
#: result reaches the handler, and its branch awaits its next step. Each `gather`, `wait` or
#: `wait_for` on the way takes up to three iterations. A guess.
_ITERATIONS_BETWEEN_STEPS: Final = 12


class _Rank(IntEnum):
    """Orders the calls that come after the same number of steps."""

    ERROR = 0
    NEW_CALL = 1
    RESULT = 2


class _Place(NamedTuple):
    steps_before: int
    rank: _Rank


class Order:
    """The queue of one run's calls. It is used in the event loop."""

    def __init__(self, line: Line) -> None:
        self._line = line
        self._positions = {key: position for position, key in enumerate(line.results)}
        self._after_stored = _Place(len(line.results), _Rank.NEW_CALL)
        #: A heap of places. The first always has a queued call. A later one may have none left, and
        #: is removed when it becomes the first.
        self._places: list[_Place] = []
        self._calls = Counter[_Place]()
        self._wakers: dict[_Place, anyio.Event] = {}
        self._has_replayed = False

    @property
    def steps_ended(self) -> int:
        """The number of the line's steps that count as ended at this point of the run."""
        return self._places[0].steps_before if self._places else len(self._line.results)

    async def turn_to_begin(self, call: Scope) -> None:
        """
        Wait until *call* may get its stored outcome or, if it has none, may start.

        This always yields to the event loop, so that parallel branches overlap as they did when
        their steps took time, and `check_order` notices them.
        """
        place = self._stored_place(call)
        if place is None or _is_from_thread(call):
            await anyio.lowlevel.checkpoint()
            if self._must_follow_stored_steps(call):
                async with self._queued(self._after_stored, has_rivals=True):
                    pass
            return
        branch = call.called_at.branch
        is_awaited_by_handler = branch.is_handler and branch.owner is task_or_thread()
        # Before the first stored step, other calls may still be waiting for the line to load.
        has_rivals = not (is_awaited_by_handler and self._has_replayed)
        self._has_replayed = True
        async with self._queued(place, has_rivals=has_rivals):
            await anyio.lowlevel.checkpoint()

    @asynccontextmanager
    async def storing(self, call: Scope) -> AsyncIterator[None]:
        """Queue *call* while the block adds it to the line, and then wait for the earlier steps."""
        place = _Place(len(self._line.results), _Rank.RESULT)
        async with nullcontext() if _is_from_thread(call) else self._queued(place):
            yield

    def _stored_place(self, call: Scope) -> _Place | None:
        if note := self._line.kept_error(call.key):
            if "error" not in note:
                return None  # The call waits to be cancelled again.
            # A worker of 0.8.0 has not recorded the place.
            return _Place(note.get("steps_before", len(self._positions)), _Rank.ERROR)
        if call.key in self._positions and call.key not in self._line.given_back:
            return _Place(self._positions[call.key], _Rank.RESULT)
        return None

    def _must_follow_stored_steps(self, call: Scope) -> bool:
        # An unfinished step starts at once, so that the stored steps inside it can queue.
        is_unfinished = call.key in self._line.members
        if is_unfinished or _is_from_thread(call) or self._line.kept_error(call.key):
            return False
        return bool(self._places) and self._places[0] <= self._after_stored

    @asynccontextmanager
    async def _queued(self, place: _Place, *, has_rivals: bool = False) -> AsyncIterator[None]:
        """Hold *place* during the block, and then until no earlier place is held."""
        has_rivals = has_rivals or bool(self._places)
        if place not in self._calls:
            heapq.heappush(self._places, place)
        self._calls[place] += 1
        try:
            yield
            if has_rivals or self._places[0] != place:
                await self._until_first(place)
        finally:
            self._leave(place)

    async def _until_first(self, place: _Place) -> None:
        iterations = 0
        while iterations < _ITERATIONS_BETWEEN_STEPS or self._places[0] != place:
            if self._places[0] == place:
                await anyio.lowlevel.checkpoint()
                iterations += 1
            else:
                await self._wakers.setdefault(place, anyio.Event()).wait()
                iterations = 0

    def _leave(self, place: _Place) -> None:
        self._calls[place] -= 1
        while self._places and not self._calls[self._places[0]]:
            left = heapq.heappop(self._places)
            del self._calls[left]
            self._wakers.pop(left, None)
        if self._places and (waker := self._wakers.pop(self._places[0], None)):
            waker.set()


def _is_from_thread(call: Scope) -> bool:
    return isinstance(call.called_at.branch.owner, threading.Thread)
