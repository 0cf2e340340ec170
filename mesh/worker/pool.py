"""Running functions side by side, in threads of the worker's clock."""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import Future

from mesh.worker.clock import Clock


class Pool:
    """Gives each function a thread, which then calls *on_end*. The caller limits their number."""

    def __init__(self, clock: Clock, on_end: Callable[[], None]) -> None:
        self._clock = clock
        self._on_end = on_end
        self._threads: list[threading.Thread] = []

    def submit[T](self, function: Callable[[], T]) -> Future[T]:
        future = Future[T]()

        def run() -> None:
            try:
                future.set_result(function())
            except BaseException as error:  # noqa: BLE001 - the future raises it
                future.set_exception(error)
            self._on_end()

        self._threads = [*filter(lambda it: it.is_alive(), self._threads), self._clock.start(run)]
        return future

    def close(self) -> None:
        """Wait for all functions."""
        for thread in self._threads:
            thread.join()
