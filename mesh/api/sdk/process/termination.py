"""
SIGTERM as an orderly end of every `serve`. `test_signal_table.py` has the rule as a table.

The SDK *borrows* the signal while it needs to handle it, and then gives back the action that it has
found. At any other time the signal acts as it would without the SDK, even during a long call of C
code, which would delay a handler in Python.

Only the main thread can *enter* a handler, which means to put it into Python's table, while any
thread can borrow. So the main thread enters `_Termination._handle` in advance: for its own `serve`,
and for a synchronous session, since another thread may serve with that session. The SDK never
replaces a handler that the program has in Python.
"""

from __future__ import annotations

import _thread
import asyncio
import atexit
import inspect
import math
import os
import signal
import sys
import threading
import time
import traceback
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from functools import partial
from types import FrameType
from typing import Final, NoReturn

import anyio

from mesh.api.sdk.errors import log_warning
from mesh.api.sdk.process.helpers import call_soon_from_anywhere
from mesh.api.sdk.process.portals import has_green_threads
from mesh.api.sdk.process.signal_actions import Action, own_interrupter
from mesh.core.limits import SIGNAL_ECHO_S

#: How long other threads may outlive the main one, if SIGTERM has come while that was in no
#: `serve`. A guess.
EXIT_S_MAX: Final = 30.0
_EXIT_CODE: Final = 128 + signal.SIGTERM
_POLL_S: Final = 0.05
_TURN_POLL_S: Final = 0.001


class _Loan:
    """SIGTERM's entry in Python's table of handlers, and its action in the system."""

    def __init__(self, handler: Callable[[int, FrameType | None], None]) -> None:
        self._handler = handler
        #: The action that calls Python's handler, and the one that the signal has without the SDK.
        self._own = Action()
        self.found = Action()
        self._is_borrowed = False
        #: Whether C code has set a handler during a loan. That handler may call `_own` at any later
        #: time, so the SDK's handler must stay entered.
        self._is_called_from_c = False

    @property
    def is_entered(self) -> bool:
        return signal.getsignal(signal.SIGTERM) == self._handler

    def enter(self) -> None:
        """On the main thread, enter the handler and borrow, unless the program has a handler."""
        if signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
            return
        found = Action.current()
        # A subinterpreter, as under mod_wsgi, has no signals.
        with suppress(ValueError):
            signal.signal(signal.SIGTERM, self._handler)
            self.found = found
            self._own = Action.current()
            self._is_borrowed = True

    def withdraw(self) -> None:
        """Undo `enter`, if this is the main thread."""
        self.give_back()
        if self.is_entered and is_main_thread() and not self._is_called_from_c:
            action = Action.current()
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            action.restore()

    def borrow(self) -> None:
        if self.is_entered and not self._is_borrowed:
            self.read_found()
            self._own.restore()
            self._is_borrowed = True

    def give_back(self) -> None:
        if not self.is_entered:
            return
        # The action is also ours if the program has saved our handler, and has entered it again.
        if Action.current().function == self._own.function:
            self.found.restore()
        elif self._is_borrowed:
            self._is_called_from_c = True
        self._is_borrowed = False

    def read_found(self) -> None:
        """Note a handler that C code has set since the last loan."""
        action = Action.current()
        if not self._is_borrowed and action.function != self._own.function:
            self.found = action


class Termination:
    """
    One program's request to end, and the calls of `serve` that it concerns.

    The process has `TERMINATION`. A test's cluster gives each of its programs another.

    Attributes:
        is_requested: Whether SIGTERM has come, and the main thread has yet to raise SystemExit.
    """

    def __init__(self, is_on_main_thread: Callable[[], bool]) -> None:
        self._is_on_main_thread = is_on_main_thread
        self._reset()

    def _reset(self) -> None:
        self.is_requested = False
        #: From this time on, an error is no longer taken for an effect of the signal.
        self._quiet_at_s = math.inf
        #: The main thread's calls of `serve`.
        self._main_serves: set[object] = set()
        #: The grace of each `serve` that may hold tasks, on any thread.
        self._graces_s: dict[object, float] = {}
        #: What is called at the signal. Each must be safe in a signal handler.
        self._wakers: dict[object, Callable[[], object]] = {}

    @property
    def is_serving(self) -> bool:
        return bool(self._graces_s)

    @property
    def _has_grace(self) -> bool:
        return any([*self._graces_s.values()])

    @property
    def is_orderly(self) -> bool:
        """Whether SIGTERM would let a `serve` end first. If not, the program dies at once."""
        return bool(self._main_serves) or self._has_grace

    @property
    def may_cause_errors(self) -> bool:
        """Whether the request may just have ended a handler's program, or closed its client."""
        return self.is_requested and time.monotonic() < self._quiet_at_s

    def request(self) -> None:
        self._quiet_at_s = time.monotonic() + SIGNAL_ECHO_S
        self.is_requested = True
        for wake in [*self._wakers.values()]:
            with suppress(RuntimeError):  # Its event loop has ended.
                wake()

    def exit(self) -> NoReturn:
        """Raise SystemExit on the main thread, so that the program leaves its `with` blocks."""
        raise_exit(SystemExit(_EXIT_CODE))

    @contextmanager
    def handled(self) -> Iterator[bool]:
        """
        Wrap a call of `serve`. After SIGTERM, the main thread's last one raises SystemExit.

        Yield whether this is the main thread, whose block must end with `wait_for_graces`.
        """
        if not self._is_on_main_thread():
            yield False
            return
        try:
            with self._serve_on_main_thread():
                yield True
        except BaseException:
            # The program gets this error in place of SystemExit.
            if not self._main_serves:
                self.is_requested = False
            raise
        if self.is_requested and not self._main_serves:
            self.exit()

    @contextmanager
    def _serve_on_main_thread(self) -> Iterator[None]:
        key = object()
        self._main_serves.add(key)
        try:
            yield
        finally:
            self._main_serves.discard(key)

    def wait_on_main_thread(self, serve: Future[None]) -> None:
        """Wait for a synchronous `serve`."""
        serve.result()

    async def wait_for_graces(self) -> None:
        """After SIGTERM, wait until every `serve` of the process has ended."""
        while self.is_requested and self.is_serving:  # noqa: ASYNC110 - they are on other threads
            await anyio.sleep(_POLL_S)

    @contextmanager
    def _waking(self, wake: Callable[[], object]) -> Iterator[None]:
        key = object()
        self._wakers[key] = partial(call_soon_from_anywhere(), wake)
        try:
            yield
        finally:
            self._wakers.pop(key, None)

    async def until_requested[T](self, call: Callable[[], Awaitable[T]]) -> T | None:
        """Return the result of *call*. At SIGTERM, cancel it and return None."""
        with anyio.CancelScope() as scope, self._waking(scope.cancel):
            if not self.is_requested:
                return await call()
        return None

    @contextmanager
    def serving(self, grace_s: float, wake: Callable[[], object]) -> Iterator[None]:
        """
        Keep the process from exiting at SIGTERM until the block has ended.

        At the signal, *wake* is called in the calling task's event loop.
        """
        key = object()
        with self._waking(wake):
            try:
                self._begin_serve(key, grace_s)
                yield
            finally:
                self._end_serve(key)

    def _begin_serve(self, key: object, grace_s: float) -> None:
        self._graces_s[key] = grace_s

    def _end_serve(self, key: object) -> None:
        self._graces_s.pop(key, None)


class _Termination(Termination):
    """The process's own request to end, which the signal makes."""

    def __init__(self) -> None:
        self._loan = _Loan(self._handle)
        self._forking = threading.local()
        super().__init__(is_main_thread)
        os.register_at_fork(
            before=self._hold_signal,
            after_in_parent=self._release_signal,
            after_in_child=self._forget_parent,
        )

    def _reset(self) -> None:
        super()._reset()
        #: Until this time, a further signal belongs to the same request.
        self._echo_until_s = -math.inf
        #: SIGTERM came while the main thread was in no `serve`, so the last `serve` to end must
        #: interrupt that thread.
        self._is_exit_owed = False
        self._interrupt_main_thread: Callable[[], None] = lambda: None
        #: The main thread's sessions.
        self._sessions: set[object] = set()
        #: Wakes the main thread while it waits for a synchronous `serve`. `_main_turns` counts how
        #: often the thread has woken.
        self._main_waker: threading.Event | None = None
        self._main_turns = 0
        #: Guards the loan, and lets only one `serve` find itself to be the last. It is reentrant,
        #: since a signal's handler runs inside whatever the main thread is doing.
        self._changing = threading.RLock()

    @property
    def _is_echo(self) -> bool:
        return time.monotonic() < self._echo_until_s

    # -- the signal -----------------------------------------------------------------------------

    def _handle(self, _number: int = 0, _frame: FrameType | None = None) -> None:
        if self._is_exit_owed and not self.is_serving:
            self.exit()
        elif self._is_echo:
            return
        elif self.is_requested:
            self._end_process()
        elif self._main_serves:
            self._request()
        elif not self._loan.is_entered:
            # The program's own handler has called this one, so the program may be ending in its own
            # way. An exit would cut that clean-up short.
            self._request()
        elif self._has_grace:
            self._request()
            self._is_exit_owed = True
            self._exit_if_owed()  # The last one may have ended just now.
        else:
            self._end_process()

    def _request(self) -> None:
        self._expect_echo()
        self.request()
        if not self._loan.is_entered:
            # The program's own handler has run, and may have closed anything.
            self._quiet_at_s = math.inf

    def _expect_echo(self) -> None:
        self._echo_until_s = time.monotonic() + SIGNAL_ECHO_S
        _call_later(SIGNAL_ECHO_S + _POLL_S, self._update_loan)

    def exit(self) -> NoReturn:
        if self._is_exit_owed:
            # The signal of `_exit_if_owed` may still be on its way.
            self._expect_echo()
        self._is_exit_owed = False
        self.is_requested = False
        if not self._loan.found.is_default:
            atexit.register(bool, _ActionAtExit(self._loan.found))
        super().exit()

    def _end_process(self) -> NoReturn:
        """End at once, after any handler in C."""
        self._loan.found.take()
        Action().take()
        # The system drops a signal with the default action if it is for process 1.
        os._exit(_EXIT_CODE)

    def _limit_other_threads(self) -> None:
        while threading.main_thread().is_alive():
            time.sleep(_POLL_S)
        time.sleep(EXIT_S_MAX)
        log_warning(
            f"SIGTERM: the program has not exited within {EXIT_S_MAX:g} s, so it is ended now; "
            "have it stop its other threads, and see: mesh help --page failures"
        )
        self._end_process()

    def _update_loan(self) -> None:
        """Borrow the signal, or give it back. For any thread."""
        with self._changing:
            if self._needs_signal():
                self._loan.borrow()
            elif self._main_serves or self._sessions or self.is_serving:
                self._loan.give_back()
            else:
                self._loan.withdraw()

    def _needs_signal(self) -> bool:
        if self._is_echo or self._is_exit_owed:
            return True
        if not self.is_requested and self.is_orderly:
            return True
        if _is_first_process() and (self._main_serves or self._sessions):
            self._loan.read_found()
            return self._loan.found.is_default
        return False

    # -- forks ----------------------------------------------------------------------------------

    def _hold_signal(self) -> None:
        """Keep a signal for a new child pending. Python discards one that arrives in a fork."""
        self._forking.is_holding = False
        if self._loan.is_entered:
            blocked = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
            self._forking.is_holding = signal.SIGTERM not in blocked

    def _release_signal(self) -> None:
        if getattr(self._forking, "is_holding", False):
            signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])

    def _forget_parent(self) -> None:
        """Give the signal back, since a process pool ends its forked workers with it."""
        self._reset()
        self._update_loan()
        self._release_signal()

    # -- the main thread ------------------------------------------------------------------------

    @contextmanager
    def _counted(self, among: set[object]) -> Iterator[None]:
        key = object()
        try:
            with self._changing:
                among.add(key)
                self._interrupt_main_thread = own_interrupter()
                self._loan.enter()
                self._update_loan()
            yield
        finally:
            among.discard(key)
            self._update_loan()

    def session(self, *, is_synchronous: bool = False) -> AbstractContextManager[None]:
        """
        Return the block of a session. On the main thread, it may enter the SDK's handler.

        A synchronous session enters the handler, since other threads may call `serve`. In process 1
        every session does, since the signal would otherwise be dropped.
        """
        if is_main_thread() and (is_synchronous or _is_first_process()):
            return self._counted(self._sessions)
        return nullcontext()

    @contextmanager
    def _serve_on_main_thread(self) -> Iterator[None]:
        with self._counted(self._main_serves):
            self._is_exit_owed = False
            yield

    def wait_on_main_thread(self, serve: Future[None]) -> None:
        """Wait for a synchronous `serve`, and meanwhile answer `let_signal_arrive`."""
        self._main_waker = waker = threading.Event()
        try:
            serve.add_done_callback(lambda _: waker.set())
            while not serve.done():
                waker.wait()
                waker.clear()
                self._main_turns += 1
        finally:
            self._main_waker = None
        serve.result()

    # -- any thread -----------------------------------------------------------------------------

    async def let_signal_arrive(self) -> None:
        """
        Wait until the main thread, if it waits in a `serve`, has handled any pending signal.

        On a busy machine, another thread may see the death of a child process first.
        """
        turns = self._main_turns
        if (waker := self._main_waker) is not None:
            waker.set()
            while self._main_waker is waker and self._main_turns == turns:  # noqa: ASYNC110 - as above
                await anyio.sleep(_TURN_POLL_S)

    def _begin_serve(self, key: object, grace_s: float) -> None:
        super()._begin_serve(key, grace_s)
        self._update_loan()

    def _end_serve(self, key: object) -> None:
        with self._changing:
            super()._end_serve(key)
            self._exit_if_owed()
        self._update_loan()

    def _exit_if_owed(self) -> None:
        with self._changing:
            if self._is_exit_owed and not self.is_serving:
                # After SystemExit, Python would wait without limit for the other threads.
                _call_later(0, self._limit_other_threads)
                # Only a signal interrupts whatever the main thread is waiting for.
                if has_green_threads():
                    # SystemExit is raised in the greenlet that sends the signal. So send it from a
                    # new greenlet, which passes the exception on to the main one.
                    _call_later(0, self._interrupt_main_thread)
                else:
                    self._interrupt_main_thread()


class _ActionAtExit:
    """
    Passes the signal to a handler in C, which usually ends the process and so must come last.

    As the argument of a function of `atexit`, it is freed once all such functions have run.
    """

    def __init__(self, action: Action) -> None:
        self._action = action
        self._pid = os.getpid()

    def __del__(self) -> None:
        if os.getpid() != self._pid:
            return
        for stream in (sys.stdout, sys.stderr):
            with suppress(Exception):  # It may be closed or missing.
                stream.flush()
        self._action.take()


def _call_later(delay_s: float, function: Callable[[], object]) -> None:
    """Call *function* on a daemon thread. Unlike `threading`, this is safe in a signal handler."""

    def call() -> None:
        time.sleep(delay_s)
        function()

    with suppress(RuntimeError):  # Python is exiting.
        _thread.start_new_thread(call, ())


def is_main_thread() -> bool:
    return threading.get_ident() == threading.main_thread().ident


def _is_first_process() -> bool:
    return os.getpid() == 1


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
