"""SIGTERM as an orderly end of every `serve`."""

from __future__ import annotations

import asyncio
import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final


class _Termination:
    """Turns SIGTERM into an orderly end of every `serve`, unless the program handles it itself."""

    def __init__(self) -> None:
        self.is_requested = False
        self._users = 0
        # A process pool ends its workers with SIGTERM.
        os.register_at_fork(after_in_child=self._restore)

    def _request(self, *_: object) -> None:
        self.is_requested = True
        self._restore()

    def _restore(self) -> None:
        if signal.getsignal(signal.SIGTERM) == self._request:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)

    @contextmanager
    def handled(self) -> Iterator[None]:
        """After the signal, the block raises SystemExit, so that the enclosing ones end too."""
        if threading.current_thread() is not threading.main_thread():
            yield
            return
        if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
            signal.signal(signal.SIGTERM, self._request)
        self._users += 1
        must_exit = False
        try:
            yield
        finally:
            self._users -= 1
            if not self._users:
                self._restore()
                must_exit, self.is_requested = self.is_requested, False
        if must_exit:
            # asyncio would log the exit as an error that nobody has retrieved.
            with suppress(RuntimeError):
                if task := asyncio.current_task():
                    task.add_done_callback(lambda it: it.cancelled() or it.exception())
            raise SystemExit(128 + signal.SIGTERM)


TERMINATION: Final = _Termination()
