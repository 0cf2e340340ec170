"""Per-node services: state that a feature keeps for as long as the node is open."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from typing import TypeVar, cast

_Service = TypeVar("_Service")


class Services:
    """
    The services of one node, by class: the process supervisor, the search index, and so on.

    Features are layered above the node and imported on first use, so the node cannot name their
    classes. Handlers receive this object as `context.services`.
    """

    def __init__(self) -> None:
        self._by_class: dict[type, object] = {}
        self._closing = ExitStack()

    def on_close(self, callback: Callable[[], None]) -> None:
        """Call *callback* when the node closes, before its home is unlocked."""
        self._closing.callback(callback)

    def close(self) -> None:
        """Run the callbacks of `on_close`, the latest first."""
        self._closing.close()

    def add(self, service: _Service) -> _Service:
        """Register *service*, replacing any other of its class, and return it."""
        self._by_class[type(service)] = service
        return service

    def remove(self, cls: type) -> None:
        """Unregister a service that has stopped."""
        self._by_class.pop(cls, None)

    def find(self, cls: type[_Service]) -> _Service | None:
        """Return the service of this class, or None if it has not been started."""
        return cast("_Service | None", self._by_class.get(cls))

    def get(self, cls: type[_Service], create: Callable[[], _Service] | None = None) -> _Service:
        """Return the service of this class, created on first use by *create* or by `cls()`."""
        service = self.find(cls)
        return self.add((create or cls)()) if service is None else service
