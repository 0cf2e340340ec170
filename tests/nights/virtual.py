"""
Threads and processes in trio's virtual time.

Each thread of the product is a real thread, driven by a trio task. The event loop stands still
while the thread runs, and the thread stands still while its task awaits something for it. So only
one of them runs at a time, and trio's seeded scheduler decides the order.
"""

from __future__ import annotations

import fcntl
import gc
import math
import os
import sys
import threading
import traceback
from contextlib import suppress
from functools import partial
from unittest.mock import patch

import trio
from attrs import define, field

from mesh.core.sessions import Process
from mesh.worker.clock import Clock

#: Every night starts at this Unix time.
EPOCH_S = 1_750_000_000
#: A thread that keeps its turn for this many real seconds waits for something outside the clock.
TURN_S_MAX = 100


class Killed(BaseException):
    """Unwinds the threads that are left when the night is over."""


@define(eq=False)
class VirtualProcess:
    """A command's process. When it dies, its threads stop where they are and clean up nothing."""

    name: str
    identity: Process
    machine: object
    environment: dict
    began_among_faults: bool
    #: Whether the command has passed the tests at its start.
    has_begun: bool = False
    is_dead: bool = False
    #: Set by a termination signal, once the command handles those.
    stopping: Event | None = None
    #: The status of each file that it has locked, by descriptor. Most are closed by now.
    locked: dict = field(factory=dict)
    scopes: list = field(factory=list)
    ended: trio.Event = field(factory=trio.Event)

    def kill(self):
        self.is_dead = True
        for scope in self.scopes:
            scope.cancel()
        for descriptor, status in self.locked.items():
            with suppress(OSError):
                if os.path.samestat(os.fstat(descriptor), status):
                    fcntl.flock(descriptor, fcntl.LOCK_UN)
        self.ended.set()


class VirtualClock(Clock):
    """The clock of all simulated processes. Its methods work in their threads and in the loop."""

    def __init__(self, mock, on_crash):
        self._mock, self._on_crash = mock, on_crash
        self._threads, self._running, self._entered = [], None, None
        self._is_over = False
        self.nursery = None

    @property
    def process(self):
        """The process whose thread is running; None in the event loop."""
        return self._running and self._running.process

    def now(self):
        return self._mock.current_time()

    def wall(self):
        return EPOCH_S + self.now()

    def sleep(self, seconds):
        self.wait_for(trio.sleep, seconds)

    def event(self):
        return Event(self)

    def lock(self):
        return Lock(self)

    def start(self, target, process=None):
        thread = Thread(self, target, process or self.process)
        self._threads.append(thread)
        self.in_loop(self.nursery.start_soon, self._drive, thread)
        return thread

    def wait_for(self, function, *arguments):
        """Have the event loop await *function*, and let others run meanwhile."""
        if self._is_over:
            raise Killed
        return self._running.ask(partial(function, *arguments))

    def in_loop(self, function, *arguments):
        """Call *function* in the event loop, without giving up the turn."""

        async def call():
            return function(*arguments)

        return function(*arguments) if self._running is None else self.wait_for(call)

    async def _drive(self, thread):
        with trio.CancelScope() as scope:
            thread.process.scopes.append(scope)
            reply = None, None
            while not thread.process.is_dead and (request := self._give_turn(thread, reply)):
                try:
                    reply = await request(), None
                except Exception as error:  # noqa: BLE001 - raised in the thread
                    reply = None, error
            thread.process.scopes.remove(scope)
        if thread.has_returned:
            self._threads.remove(thread)
            thread.ended.set()
        if thread.error is not None:
            self._on_crash(thread.process, thread.error)

    def _give_turn(self, thread, reply):
        process, environment = thread.process, os.environ
        if self._entered is not process.machine:
            self._entered = process.machine
            os.chdir(process.machine.clone)
        self._running, os.environ = thread, process.environment
        try:
            return thread.resume(reply)
        finally:
            self._running, os.environ = None, environment

    def close(self):
        """End all threads, and finalize what they held, which would warn in some later test."""
        self._is_over = True
        with patch.object(sys, "unraisablehook", lambda _: None):
            while self._threads:
                if (thread := self._threads.pop(0)).has_started:
                    self._give_turn(thread, (None, Killed()))
                thread.forget()
            gc.collect()


class Thread:
    def __init__(self, clock, target, process):
        self.process, self.ended = process, Event(clock)
        self.has_started = self.has_returned = False
        self.error = self._request = self._reply = None
        self._real = threading.Thread(target=self._run, args=(target,), daemon=True)
        self._own_turn, self._loops_turn = threading.Lock(), threading.Lock()
        self._own_turn.acquire()
        self._loops_turn.acquire()

    def is_alive(self):
        return not self.ended.is_set()

    def join(self, timeout=None):
        # Any wait may last longer than asked. Shorter ones here would be most of a night's turns.
        self.ended.wait(timeout and max(timeout, 1))

    def _run(self, target):
        try:
            target()
        except Killed:
            pass
        except BaseException as error:  # noqa: BLE001 - reported by the event loop
            self.error = error
        self._request, self.has_returned = None, True
        self._loops_turn.release()

    def resume(self, reply):
        """Let the thread run; return what it waits for next, or None if it has ended."""
        self._reply = reply
        if self.has_started:
            self._own_turn.release()
        else:
            self.has_started = True
            self._real.start()
        if not self._loops_turn.acquire(timeout=TURN_S_MAX):
            stack = traceback.format_stack(sys._current_frames()[self._real.ident])
            raise TimeoutError(f"a thread blocks outside the clock:\n{''.join(stack)}")
        return self._request

    def forget(self):
        self._real = self._request = self._reply = self.error = None

    def ask(self, request):
        self._request = request
        self._loops_turn.release()
        self._own_turn.acquire()
        value, error = self._reply
        if error is not None:
            raise error
        return value


class Event:
    def __init__(self, clock):
        self._clock, self._is_set, self._waiting = clock, False, trio.lowlevel.ParkingLot()

    def is_set(self):
        return self._is_set

    def set(self):
        self._is_set = True
        if self._waiting:
            self._clock.in_loop(self._waiting.unpark_all)

    def clear(self):
        self._is_set = False

    def wait(self, timeout=None):
        return self._is_set or self._clock.wait_for(self._park, timeout)

    async def _park(self, timeout_s):
        with trio.move_on_after(math.inf if timeout_s is None else max(0, timeout_s)):
            await self._waiting.park()
            return True
        return False


class Lock:
    def __init__(self, clock):
        self._clock, self._is_free = clock, Event(clock)
        self._is_free.set()

    def acquire(self, blocking=True, timeout=-1):
        until_s = self._clock.now() + (0 if not blocking else math.inf if timeout < 0 else timeout)
        while not self._is_free.is_set():
            if self._clock.now() >= until_s or not self._is_free.wait(until_s - self._clock.now()):
                return False
        self._is_free.clear()
        return True

    def release(self):
        self._is_free.set()

    __enter__ = acquire

    def __exit__(self, *_):
        self.release()
