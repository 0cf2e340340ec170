"""
Process trees: finding and ending everything that a command has started.

`mesh work` and `mesh spawn` start a command in a new session, with a marker variable in its
environment. A process belongs to the tree if it is in that session, carries the marker, or descends
from a process that does. Only one that leaves the session, drops the marker and outlives its parent
escapes. macOS hides the marker of its own programs, so there the tree remembers its members.

Unlike a cgroup, this needs no privileges, and also serves macOS.
"""

from __future__ import annotations

import os
import signal
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NamedTuple

from mesh.core.sessions import Process
from mesh.observe.processes import has_variable, inspect_process, is_running, process_table

#: The time between SIGTERM and SIGKILL.
GRACE_S: Final = 5.0
#: How long to wait after SIGKILL. A process in uninterruptible sleep may take longer.
_KILL_WAIT_S: Final = 5.0
_POLL_S: Final = 0.05
#: The marker variable of a worker's commands. Its value is the job's session.
WORKER_MARKER: Final = "MESH_WORKER"


class ProcessTree(NamedTuple):
    """
    The OS process of a command, and all processes that it started.

    Attributes:
        marker: An environment variable that identifies them by inheritance, as `NAME=VALUE`.
        leader: The command's own process, if known. It may have exited.
        known: Processes that were members earlier.
        since: No process that began earlier has the marker, so its environment need not be read.
    """

    marker: str
    leader: Process | None = None
    known: frozenset[Process] = frozenset()
    since: float = 0

    @classmethod
    def of_worker(cls, session: str, leader: Process | None = None) -> ProcessTree:
        return cls(f"{WORKER_MARKER}={session}", leader)

    def remembering(self) -> ProcessTree:
        """Return this tree with its present members as `known`, leaving out a search by marker."""
        found = map(inspect_process, self._replace(marker="").members())
        return self._replace(known=frozenset(info.process for info in found if info))

    def members(self) -> list[int]:
        """
        Return the PIDs of the tree's live processes, except the caller's.

        Cost: O(processes on the machine).
        """
        session = self._session()
        children: defaultdict[int, list[int]] = defaultdict(list)
        pids = [process.pid for process in self.known if is_running(process)]
        for entry in process_table():
            children[entry.parent].append(entry.pid)
            may_be_marked = self.marker and entry.began >= self.since
            if entry.session == session or (may_be_marked and has_variable(entry.pid, self.marker)):
                pids.append(entry.pid)
        for pid in pids:
            pids.extend(children.pop(pid, ()))
        return sorted(set(pids) - {os.getpid()})

    def _session(self) -> int | None:
        """Return the Unix session id of the tree's first process; None if unknown or reused."""
        if self.leader is None:
            return None
        current = inspect_process(self.leader.pid)
        return self.leader.pid if current is None or current.process == self.leader else None

    def send(self, number: int) -> bool:
        """Send signal *number* to every process in the tree; return whether there was any."""
        members = self.members()
        for pid in members:
            with suppress(ProcessLookupError, PermissionError):
                os.kill(pid, number)
        return bool(members)

    def terminate(
        self, grace_s: float = GRACE_S, *, wait: Callable[[float], object] = time.sleep
    ) -> bool:
        """
        Stop all processes in the tree with SIGTERM, and SIGKILL after *grace_s* seconds.

        Blocks, and returns whether all have exited. *wait* is called to sleep between checks, so
        that the caller can keep reading output.
        """
        if grace_s:
            deadline_s = time.monotonic() + grace_s
            is_alive = self.send(signal.SIGTERM)
            while is_alive and time.monotonic() < deadline_s:
                wait(_POLL_S)
                is_alive = bool(self.members())
            if not is_alive:
                return True
        deadline_s = time.monotonic() + _KILL_WAIT_S
        # Repeated, because a member may fork between the scan and the signal.
        while self.send(signal.SIGKILL):
            if time.monotonic() > deadline_s:
                return False
            wait(_POLL_S)
        return True
