"""Tells the running `receive` calls of a connection at once that their tasks have a message."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Final

import anyio

from mesh.api.sdk.link import Link
from mesh.api.sdk.process.context_managers import contextmanager
from mesh.core.errors import MeshError

#: How long one request waits in the node. The request may outlast the last `receive`, so that the
#: next `receive` need not start another.
_LISTEN_S: Final = 10.0
#: While the requests to the node fail, each `receive` looks at its mailbox this often.
_RETRY_S: Final = 1.0


class Listener:
    """One call of `receive`. It has to look at its mailbox again once `has_rung` is set."""

    def __init__(self) -> None:
        self.has_rung = False
        self._scope: anyio.CancelScope | None = None

    def ring(self) -> None:
        self.has_rung = True
        self.nudge()

    def nudge(self) -> None:
        """End the block of `until_rung`, although there may be no message."""
        if self._scope is not None:
            self._scope.cancel()

    @contextmanager
    def until_rung(self) -> Iterator[None]:
        self._scope = anyio.CancelScope()
        with self._scope:
            if self.has_rung:
                self._scope.cancel()
            try:
                yield
            finally:
                self._scope = None


class Doorbell:
    """Listens for all `receive` calls with one request, so a thousand calls need one connection."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._listeners: dict[str, set[Listener]] = {}
        self._is_listening = False

    @contextmanager
    def listening(self, address: str) -> Iterator[Listener]:
        """Return a listener for the messages to a task. It hears them from `start` onwards."""
        listener = Listener()
        self._listeners.setdefault(address, set()).add(listener)
        try:
            yield listener
        finally:
            self._listeners[address].discard(listener)
            if not self._listeners[address]:
                del self._listeners[address]

    def start(self) -> None:
        if not self._is_listening:
            self._is_listening = self._link.start(self._listen)

    async def _listen(self) -> None:
        cursor = None
        try:
            while self._listeners and self._link.has_node:
                try:
                    news = await self._link.ask("steps_listen", after=cursor, seconds=_LISTEN_S)
                except MeshError:
                    await anyio.sleep(_RETRY_S)
                    news = {"tasks": None, "cursor": None}
                cursor = news["cursor"]
                self._ring(self._listeners if news["tasks"] is None else news["tasks"])
        finally:
            self._is_listening = False

    def _ring(self, addresses: Iterable[str]) -> None:
        for listener in chain.from_iterable(self._listeners.get(it, ()) for it in addresses):
            listener.ring()
