"""The results that `serve` sends with its request for the next tasks; see `mesh.node.holding`."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

import anyio

from crdt.classes import define, field

#: With them, a request stays within the limit of an ordinary call.
_ENDS_MAX: Final = 100
_CHARACTERS_MAX: Final = 250_000


@define(eq=False)
class Ending:
    """One run's report. Without a `response`, it may or may not have been written."""

    run: list[Any]
    response: dict[str, Any] | None = None
    is_over: anyio.Event = field(factory=anyio.Event)


@define(eq=False)
class Endings:
    """
    Hands reports to a request that is about to be made. No report waits for a later one.

    Attributes:
        may_send: Whether a request can be made now.
        wake: Has that request made.
    """

    may_send: Callable[[], bool]
    wake: Callable[[], None]
    _waiting: list[Ending] = field(factory=list)
    _characters: int = 0

    def __bool__(self) -> bool:
        return bool(self._waiting)

    async def send(self, run: list[Any]) -> dict[str, Any] | None:
        """Return the node's response to a report. After None, the caller sends it by itself."""
        if len(self._waiting) == _ENDS_MAX or not self.may_send():
            return None
        characters = self._characters + len(json.dumps(run))
        if characters > _CHARACTERS_MAX:
            return None
        self._characters = characters
        self._waiting.append(ending := Ending(run))
        self.wake()
        await ending.is_over.wait()
        return ending.response

    @contextmanager
    def taken(self) -> Iterator[list[Ending]]:
        """Yield the waiting reports. Their runs go on when the block ends, in whichever way."""
        endings = self._waiting
        self._waiting = []
        self._characters = 0
        try:
            yield endings
        finally:
            for ending in endings:
                ending.is_over.set()

    def turn_back(self) -> None:
        with self.taken():
            return
