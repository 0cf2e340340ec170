"""Per-node services: state that a feature keeps for as long as the node is open."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from typing import Any


class Services:
    """
    A registry, by class, of a node's long-lived helper objects, such as its search index.

    They belong to features, which are layered above the node and imported on first use, so the node
    cannot refer to their classes. Operation handlers receive this as `context.services`.
    """

    def __init__(self) -> None:
        self._by_class: dict[type, Any] = {}
        self._closing = ExitStack()

    def on_close(self, callback: Callable[[], None]) -> None:
        """Register *callback* to run as the node closes, before its home is unlocked."""
        self._closing.callback(callback)

    def close(self) -> None:
        """Run the registered shutdown callbacks, in reverse order of registration."""
        self._closing.close()

    def add[Service](self, service: Service) -> Service:
        """Register *service*, replacing any other of its class, and return it."""
        self._by_class[type(service)] = service
        return service

    def remove(self, cls: type) -> None:
        """Unregister the node's service object of class *cls*, if there is one."""
        self._by_class.pop(cls, None)

    def find[Service](self, cls: type[Service]) -> Service | None:
        """Return the service of this class, or None if it has not been started."""
        return self._by_class.get(cls)

    def get[Service](
        self, cls: type[Service], create: Callable[[], Service] | None = None
    ) -> Service:
        """Return the service of this class, created on first use by *create* or by `cls()`."""
        service: Service | None = self._by_class.get(cls)
        return self.add((create or cls)()) if service is None else service
