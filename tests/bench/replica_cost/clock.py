"""
A clock that gives a node a core of its own, and the process that runs `node.py` on it.

The clock advances with the CPU time of the process, and skips waits. Other load on the machine
therefore changes neither the node's batches nor its lag. The peers run in the same event loop, and
their time is left out.
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any, Final

import trio

#: The real time to wait for a thread at once, and the most time that is skipped at once.
_THREAD_S: Final = 0.05
_SKIPPED_S_MAX: Final = 1.0


class CpuClock(trio.abc.Clock, trio.abc.Instrument):
    """
    It must be both the clock and an instrument of `trio.run`.

    Attributes:
        slow: The node's seconds per second of CPU time.
        is_outside: Set in the trio tasks that are not the node's.
    """

    def __init__(self) -> None:
        self.slow, self.is_outside = 1.0, ContextVar("is_outside", default=False)
        # Other threads read this clock too, so `time.thread_time` will not do.
        loop = time.pthread_getcpuclockid(threading.get_ident())
        self._loop_cpu_s = partial(time.clock_gettime, loop)
        self._now_s = self._skipped_s = 0.0
        self._excluded_s = time.process_time()
        self._threads = 0
        #: The loop's CPU time when the running step of an outside task began.
        self._step_s: float | None = None
        #: The loop's CPU time and the excluded time when this pass of the event loop began.
        self._pass = self._loop_cpu_s(), self._excluded_s
        self._has_node_run, self._is_idle = True, False

    def replace_system_clocks(self) -> None:
        """Call this before importing the node, which binds some of these functions."""
        wall_s = time.time()
        time.perf_counter = time.monotonic = self.current_time
        time.time = lambda: wall_s + self.current_time()
        time.time_ns = lambda: int(1e9 * time.time())

    def cpu_s(self) -> float:
        """Return the node's CPU time so far."""
        began_s, excluded_s = self._step_s, self._excluded_s
        step_s = 0.0 if began_s is None else self._loop_cpu_s() - began_s
        return time.process_time() - excluded_s - step_s

    def waiting_for(self, function: Callable[..., Awaitable[Any]], takes_s: float = 0.0) -> Any:
        """Wrap a *function* that waits for a thread, so that no time is skipped meanwhile."""

        async def wrapped(*arguments: Any, **options: Any) -> Any:
            self._threads += 1
            self._skipped_s += takes_s
            try:
                return await function(*arguments, **options)
            finally:
                self._threads -= 1

        return wrapped

    def start_clock(self) -> None:
        """Do nothing, since the clock already runs."""

    def current_time(self) -> float:
        self._now_s = max(self._now_s, self._skipped_s + self.slow * self.cpu_s())
        return self._now_s

    def deadline_to_sleep_time(self, deadline: float) -> float:
        if deadline <= self.current_time():
            return 0
        if self._threads:
            return _THREAD_S
        # Time is skipped only after a look at the sockets has woken no task.
        if self._is_idle:
            self._now_s = min(deadline, self._now_s + _SKIPPED_S_MAX)
            self._skipped_s = self._now_s - self.slow * self.cpu_s()
        self._is_idle = True
        return 0

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self._is_idle = False
        if task.context.get(self.is_outside):
            self._step_s = self._loop_cpu_s()
        else:
            self._has_node_run = True

    def after_task_step(self, _: trio.lowlevel.Task) -> None:
        if self._step_s is not None:
            self._excluded_s += self._loop_cpu_s() - self._step_s
            self._step_s = None

    def before_io_wait(self, _: float) -> None:
        (began_s, excluded_s), now_s = self._pass, self._loop_cpu_s()
        if not self._has_node_run:
            self._excluded_s = excluded_s + now_s - began_s
        self._pass, self._has_node_run = (now_s, self._excluded_s), False


if __name__ == "__main__":
    clock = CpuClock()
    clock.replace_system_clocks()
    import_module("tests.bench.replica_cost.node").main(clock, Path(sys.argv[1]))
