"""SIGTERM as an orderly end of every `serve`, also if the program has its own handler for it."""

from __future__ import annotations

import asyncio
import inspect
import os
import signal
import threading
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Final, NoReturn


class _Termination:
    """Turns SIGTERM into an orderly end of every `serve`, unless the program handles it itself."""

    def __init__(self) -> None:
        self.is_requested = False
        self._users = 0
        # A process pool ends its forked workers with SIGTERM, so they need the default action.
        os.register_at_fork(after_in_child=self._restore)

    def _request(self, *_: object) -> None:
        self.is_requested = True
        self._restore()

    def _restore(self) -> None:
        if signal.getsignal(signal.SIGTERM) == self._request:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)

    @contextmanager
    def handled(self) -> Iterator[None]:
        """
        Handle SIGTERM during the block, if this is the main thread and the program has no handler.

        After the signal, the last such block to end raises SystemExit, so that the program leaves
        its enclosing `with` statements too.
        """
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
            raise_exit(SystemExit(128 + signal.SIGTERM))


TERMINATION: Final = _Termination()


def raise_exit(error: SystemExit) -> NoReturn:
    """End the program from a `serve`, which may run as a background task."""
    # asyncio would log the exit as an error that nobody has retrieved.
    with suppress(RuntimeError):
        if task := asyncio.current_task():
            task.add_done_callback(lambda it: it.cancelled() or it.exception())
    raise error


def is_exit_by_signal(error: BaseException) -> bool:
    """
    Whether a signal handler has raised *error* to end the program.

    Python runs a signal handler inside whatever code the main thread is in. So only the traceback
    tells its `sys.exit` from one that a task's handler has called.
    """
    frames = (frame for frame, _ in traceback.walk_tb(error.__traceback__))
    return isinstance(error, SystemExit) and any(map(_is_signal_handler, frames))


def _is_signal_handler(frame: FrameType) -> bool:
    if frame.f_code is getattr(signal.getsignal(signal.SIGTERM), "__code__", None):
        return True
    # Any other signal handler is recognized by an argument: the frame that it has interrupted.
    names, rest, _, values = inspect.getargvalues(frame)
    arguments = [values.get(name) for name in names]
    if rest is not None and isinstance(values.get(rest), tuple):
        arguments += values[rest]
    return any(isinstance(it, FrameType) and it is frame.f_back for it in arguments)
