"""
Where the SDK meets the simulated world: its process, its node's socket, its threads and its log.

A program talks to its node over a real Unix socket. Each process has one of its own, so that a kill
can cut its connections before any of its clean-up runs.
"""

from __future__ import annotations

import logging
import os
import socket
import tempfile
import time
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import partial
from itertools import count
from pathlib import Path

import anyio.from_thread
import outcome
import trio

from mesh.api.sdk import link
from mesh.api.sdk.loops import loop
from mesh.api.sdk.process import job_threads
from mesh.observe import processes
from mesh.storage.home import Home
from tests.nights.seams import replacing

#: The process to which a trio task belongs; None for the nodes and the people.
_PROCESS = ContextVar("process", default=None)


class Seams:
    def __init__(self, night):
        self.night, self.clock = night, night.clock
        self._real_pid, self._sockets = os.getpid(), None
        self._real_stat, self._real_read = processes._stat, processes._read

    @contextmanager
    def installed(self):
        clock = self.clock

        class VirtualFuture(Future):
            def result(self, timeout=None):
                done = clock.event()
                self.add_done_callback(lambda _: done.set())
                done.wait(timeout)
                return super().result(0)

        replaced = [
            (time, "monotonic", clock.now),
            # Processes.
            (os, "getpid", self._getpid),
            (processes, "_has_proc", lambda: True),
            (processes, "_stat", self._stat),
            (processes, "_read", self._read),
            # A night must not depend on how many sessions and loops earlier nights have had.
            *((module, "_numbers", count(1)) for module in (link, loop)),
            (Home, "find_socket", lambda _: self._find_socket()),
            # The threads of plain handlers, and their calls into the event loop.
            (trio.lowlevel, "start_thread_soon", self._start_thread),
            (anyio.from_thread, "run_sync", lambda *call, **_: clock.in_loop(*call)),
            (anyio.from_thread, "Future", VirtualFuture),
            (job_threads, "call_soon_from_anywhere", lambda: clock.in_loop),
            (job_threads, "Future", VirtualFuture),
            (logging.getLogger("mesh"), "handlers", [_Log(self.night)]),
            (logging.getLogger("mesh"), "propagate", False),
        ]
        # The night's own folder may be too long a path for a socket.
        with tempfile.TemporaryDirectory() as sockets, replacing(self.night, replaced):
            self._sockets = Path(sockets)
            yield

    # -- processes ------------------------------------------------------------------------------

    def enter(self, process):
        """Make the current trio task the main task of *process*."""
        _PROCESS.set(process)

    def _getpid(self):
        process = self.clock.process or _PROCESS.get()
        return process.identity.pid if process else self._real_pid

    def _stat(self, pid):
        if (process := self.night.processes.get(pid)) is None:
            return self._real_stat(pid)
        # The state, the parent, and in the twentieth place the start time.
        return [] if process.is_dead else ["S", *["1"] * 40]

    def _read(self, pid, name):
        return b"python\0" if pid in self.night.processes else self._real_read(pid, name)

    def _start_thread(self, function, deliver, name=None):
        self.clock.start(lambda: deliver(outcome.capture(function)), _PROCESS.get())

    # -- the node's socket ----------------------------------------------------------------------

    def _path(self, process):
        return self._sockets / str(process.identity.pid)

    def _find_socket(self):
        process = _PROCESS.get()
        is_connected = process and not process.is_dead and process.machine.host.calls
        return self._path(process) if is_connected else None

    async def connect(self, process, task_status):
        """Pass the connections of *process* on to its node, until it ends."""
        accepted = []
        with trio.socket.socket(socket.AF_UNIX) as listener, trio.CancelScope() as scope:
            process.scopes.append(scope)
            await listener.bind(str(self._path(process)))
            listener.listen(1_024)
            task_status.started()
            while True:
                connection, _ = await listener.accept()
                accepted = [*(it for it in accepted if it.fileno() >= 0), connection]
                self.clock.nursery.start_soon(partial(self._pass_on, process, connection))
        for connection in accepted:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    async def _pass_on(self, process, connection):
        host, is_passed = process.machine.host, False
        try:
            await self.night.pause(0.001, 0.01)
            if is_passed := host.calls is not None:
                host.accept(trio.SocketStream(connection))
                await self.night.pause(0, 0.01)
                self.night.step("a call to its node", process)
        finally:
            if not is_passed:
                connection.close()


class _Log(logging.Handler):
    def __init__(self, night):
        super().__init__(logging.WARNING)
        self._night = night

    def emit(self, record):
        for program in self._night.ledger.programs:
            if program.process.identity.pid == record.process and not program.process.is_dead:
                program.logged.append(record.getMessage())
                self._night.log(program.process.name, f"| {record.getMessage()}")
