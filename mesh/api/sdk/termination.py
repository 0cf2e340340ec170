"""SIGTERM as an orderly end of every `serve`, also if the program has its own handler for it."""

from __future__ import annotations

import asyncio
import inspect
import os
import signal
import threading
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from types import FrameType
from typing import Final, NoReturn

import anyio

from mesh.api.sdk.helpers import asyncio_task

_POLL_S: Final = 0.05


class _Termination:
    """
    Turns SIGTERM into an orderly end of every `serve`, unless the program handles it itself.

    Only the main thread can set a signal's handler. It does so for its own `serve`, and for a
    synchronous session, which the `serve` of other threads may use. While no `serve` needs that
    handler, it is disarmed, so that SIGTERM ends the process at once. Python would run the handler
    only after a long call of C code had returned.
    """

    def __init__(self) -> None:
        self.is_requested = False
        #: The main thread's calls of `serve`, and its synchronous sessions.
        self._users = 0
        self._sessions = 0
        #: The grace of each `serve` that may hold tasks, on any thread.
        self._graces_s: dict[object, float] = {}
        #: For each such `serve`, the function that wakes it. It must be safe in a signal handler.
        self._wakers: dict[object, Callable[[], object]] = {}
        #: While the handler is disarmed, the function in C that would call it.
        self._disarmed: int | None = None
        #: Whether the signal has come while only other threads were serving.
        self._is_exit_owed = False
        #: Ensures that only one thread finds its `serve` to be the last, or arms the handler.
        self._changing = threading.Lock()
        os.register_at_fork(after_in_child=self._forget_parent)

    def _forget_parent(self) -> None:
        self._changing = threading.Lock()
        self._sessions = 0
        self._graces_s = {}
        self._wakers = {}
        # A process pool ends its forked workers with SIGTERM, so they need the default action.
        self._restore()

    @property
    def is_handled(self) -> bool:
        """Whether SIGTERM would begin a grace, or has begun one."""
        return self.is_requested or self._has_signal

    @property
    def has_other_handler(self) -> bool:
        return not self.is_handled and signal.getsignal(signal.SIGTERM) != signal.SIG_DFL

    @property
    def is_serving(self) -> bool:
        return bool(self._graces_s)

    @property
    def _has_signal(self) -> bool:
        return signal.getsignal(signal.SIGTERM) == self._request

    def _request(self, *_: object) -> None:
        if self._users:
            self._announce()
            self._restore()
        elif self._is_exit_owed and not self.is_serving:
            self._is_exit_owed = False
            self.is_requested = False
            self._restore()
            raise SystemExit(128 + signal.SIGTERM)
        elif not self.is_requested and any([*self._graces_s.values()]):
            self._is_exit_owed = True
            self._announce()
        elif self._has_signal:
            self._restore()
            signal.raise_signal(signal.SIGTERM)

    def _announce(self) -> None:
        self.is_requested = True
        for wake in [*self._wakers.values()]:
            with suppress(RuntimeError):  # Its event loop has ended.
                wake()

    def _install(self) -> None:
        if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
            # A subinterpreter, as under mod_wsgi, has no signals.
            with self._changing, suppress(ValueError):
                signal.signal(signal.SIGTERM, self._request)
                self._disarmed = None

    def _arm_if_needed(self) -> None:
        """Have the system call the handler only while it has something to do. For any thread."""
        with self._changing:
            is_needed = self._users or self.is_requested or any([*self._graces_s.values()])
            if not self._has_signal:
                self._disarmed = None
            elif is_needed and self._disarmed is not None:
                _set_action(self._disarmed)
                self._disarmed = None
            elif not is_needed and self._disarmed is None:
                self._disarmed = _set_action(None)

    def _restore(self) -> None:
        if self._has_signal and _is_main_thread():
            signal.signal(signal.SIGTERM, signal.SIG_DFL)

    @contextmanager
    def handled(self) -> Iterator[bool]:
        """
        Handle SIGTERM during the block, if this is the main thread and the program has no handler.

        After the signal, the last such block to end raises SystemExit, so that the program leaves
        its enclosing `with` statements too. Yield whether this is the main thread, whose block
        must therefore end with `wait_for_graces`.
        """
        if not _is_main_thread():
            yield False
            return
        self._install()
        self._users += 1
        self._arm_if_needed()
        must_exit = False
        try:
            yield True
        finally:
            self._users -= 1
            if not self._users:
                if not self._sessions:
                    self._restore()
                must_exit, self.is_requested = self.is_requested, False
                self._is_exit_owed = False
                self._arm_if_needed()
        if must_exit:
            raise_exit(SystemExit(128 + signal.SIGTERM))

    async def wait_for_graces(self) -> None:
        """After SIGTERM, wait until every `serve` of the process has ended."""
        while self.is_requested and self.is_serving:  # noqa: ASYNC110 - they are on other threads
            await anyio.sleep(_POLL_S)

    @contextmanager
    def handled_for_threads(self) -> Iterator[None]:
        """
        Like `handled`, but only for a `serve` with a grace on another thread.

        SystemExit is raised in the main thread when the last `serve` has ended. Without such a
        `serve`, the signal has its default action.
        """
        if not _is_main_thread():
            yield
            return
        self._install()
        self._sessions += 1
        self._arm_if_needed()
        try:
            yield
        finally:
            self._sessions = max(self._sessions - 1, 0)
            if not (self._sessions or self._users or self.is_serving):
                self._restore()

    @contextmanager
    def serving(self, grace_s: float, wake: Callable[[], object]) -> Iterator[None]:
        """
        Keep the process from exiting at SIGTERM until the block has ended, on any thread.

        At the signal, *wake* is called in the calling task's event loop.
        """
        key = object()
        self._wakers[key] = partial(_call_soon_from_anywhere(), wake)
        self._graces_s[key] = grace_s
        self._arm_if_needed()
        try:
            yield
        finally:
            self._wakers.pop(key, None)
            with self._changing:
                self._graces_s.pop(key, None)
                if self._is_exit_owed and not self.is_serving:
                    # Only a signal interrupts whatever the main thread is waiting for.
                    os.kill(os.getpid(), signal.SIGTERM)
            self._arm_if_needed()


def _call_soon_from_anywhere() -> Callable[[Callable[[], object]], object]:
    """Return a `call_soon` of the caller's event loop that is safe in a signal handler."""
    if (task := asyncio_task()) is not None:
        return task.get_loop().call_soon_threadsafe
    from trio.lowlevel import current_trio_token  # noqa: PLC0415 - slow to import

    return current_trio_token().run_sync_soon


def _set_action(function: int | None) -> int | None:
    """
    Have SIGTERM call a *function* in C, or take its default action; return the previous function.

    Unlike `signal.signal`, this works on any thread, and leaves the handler in Python in place.
    Where Python lacks `ctypes`, it does nothing.
    """
    try:
        import ctypes  # noqa: PLC0415 - only a synchronous session needs it

        prototype = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.c_int, ctypes.c_void_p)
        set_signal = prototype(("PyOS_setsig", ctypes.pythonapi))
    except (ImportError, AttributeError):
        return None
    previous: int | None = set_signal(signal.SIGTERM, function)
    return previous


def _is_main_thread() -> bool:
    return threading.current_thread() is threading.main_thread()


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
