"""
The table of requests that wait for a `Reply` from the engine.

Until the engine takes a request, a timeout is definite: nothing happened. After that, only a
`Reply` gives the outcome, and every other ending raises `Unknown`.
"""

from __future__ import annotations

import itertools
from collections.abc import Awaitable, Callable, Iterator
from copy import copy
from typing import Final

import trio

from crdt.classes import define, field
from mesh.core.effects import Reply
from mesh.core.errors import BackPressure, MeshError, Unknown, node_stopped
from mesh.core.inputs import Input
from mesh.node.stalls import ends_within

#: Maximum number of waiting requests; each holds one task of an interface.
REQUESTS_MAX: Final = 4_096
#: The request timeout: longer than a slow disk needs, and shorter than a person will wait.
REQUEST_S_MAX: Final = 30.0


@define(eq=False)
class _Waiter:
    done: trio.Event = field(factory=trio.Event)
    is_accepted: bool = False
    value: object = None
    error: MeshError | None = None


@define(eq=False)
class Requests:
    """Tracks requests to the node's state machine that await a reply, by request number."""

    _numbers: Iterator[int] = field(factory=lambda: itertools.count(1))
    _waiting: dict[int, _Waiter] = field(factory=dict)
    _stopped: MeshError | None = None

    def __len__(self) -> int:
        return len(self._waiting)

    @property
    def is_open(self) -> bool:
        """Whether requests are still taken, because the node is not stopping."""
        return self._stopped is None

    async def ask(
        self,
        put: Callable[[Input], Awaitable[None]],
        make: Callable[[int], Input],
        *,
        timeout_s: float = REQUEST_S_MAX,
    ) -> object:
        """
        Queue a request for the node's state machine, and wait for the value of its reply.

        *make* builds the request from a new request number, and *put* queues it.

        Raises:
            BackPressure: Too many requests are waiting, or this one was not started in time. It had
                no effect.
            Unknown: The request was started, but there was no reply in time.
            MeshError: The state machine rejected the request, or the disk failed.
        """
        if self._stopped is not None:
            raise copy(self._stopped)
        if len(self._waiting) >= REQUESTS_MAX:
            raise BackPressure(
                f"the node is too busy: {REQUESTS_MAX} requests are already waiting",
                hint="try again later",
            )
        number = next(self._numbers)
        waiter = self._waiting[number] = _Waiter()
        is_queued = False

        async def reply() -> None:
            nonlocal is_queued
            if not is_queued:
                await put(item)
                is_queued = True
            await waiter.done.wait()

        try:
            item = make(number)
            await ends_within(timeout_s, reply)
        finally:
            del self._waiting[number]
        if waiter.done.is_set():
            if waiter.error is not None:
                # Copy it: one error may answer a whole batch, and each caller needs its own
                # traceback.
                raise copy(waiter.error) from waiter.error.__cause__
            return waiter.value
        if waiter.is_accepted:
            raise Unknown(
                f"no response within {timeout_s:g} s, so the operation may or may not have "
                "happened",
                hint="check whether it took effect before you try again",
            )
        raise BackPressure(
            f"the node is too busy: it accepted no request within {timeout_s:g} s",
            hint="nothing happened; try again later",
        )

    def mark_accepted(self, item: Input) -> bool:
        """
        Record that the node's state machine is about to process the input *item*.

        Returns:
            False if *item* is a request whose caller has stopped waiting. It must then be skipped,
                because the caller may have been told that it was not performed.
        """
        number = number_of(item)
        if number is None:
            return True
        waiter = self._waiting.get(number)
        if waiter is None:
            return False
        waiter.is_accepted = True
        return True

    def answer(self, reply: Reply) -> None:
        """Pass a reply to the task that made the request, unless that task has stopped waiting."""
        waiter = self._waiting.get(reply.request)
        if waiter is not None and not waiter.done.is_set():
            waiter.value, waiter.error = reply.value, reply.error
            waiter.done.set()

    def fail(self, item: Input, error: MeshError) -> None:
        """If the input *item* is a request, make the task that waits for it raise *error*."""
        number = number_of(item)
        if number is not None:
            self.answer(Reply(number, error=error))

    def fail_accepted(self, error: MeshError) -> None:
        """Fail with *error* all requests that the state machine has started but not answered."""
        for number, waiter in list(self._waiting.items()):
            if waiter.is_accepted:
                self.answer(Reply(number, error=error))

    def stop(self) -> None:
        """Fail all waiting and future requests, because the node is stopping."""
        self._stopped = node_stopped("the node is stopping")
        self.fail_accepted(
            Unknown("the node stopped before it responded, so the operation's outcome is unknown")
        )
        for number in list(self._waiting):
            self.answer(Reply(number, error=self._stopped))


def number_of(item: Input) -> int | None:
    """Return the request number of *item*, or None if it expects no reply."""
    number = getattr(item, "request", None)
    return number if isinstance(number, int) else None
