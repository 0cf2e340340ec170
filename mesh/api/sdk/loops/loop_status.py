"""
What a loop tells its node about its jobs and running steps; see `mesh.storage.worker_status`.

A task of the session's event loop writes the status. So if that event loop is blocked, the node
finds the loop frozen, just as if the process had been stopped.
"""

from __future__ import annotations

from typing import Protocol

import anyio

from mesh.storage.loop_registry import LoopRegistration
from mesh.storage.worker_status import (
    CHANGE_S,
    PAUSED_GROUPS_MAX,
    STEPS_MAX,
    RunningStep,
    StatusWriter,
    WorkerStatus,
)


class ShownRun(Protocol):
    """A run whose handler or block has begun."""

    #: Whether it waits in `task.map`, while another run may use its job.
    has_lent_job: bool

    def running_step(self) -> RunningStep | None: ...


class LoopStatus:
    """
    Keeps one loop's status file up to date.

    It must hold no reference to the loop, or an unused loop would never be garbage collected.

    Attributes:
        held: How many jobs have a stopped handler that has not returned.
        paused_groups: The keys of the groups that the loop has paused.
        takes_other_groups: Whether it has paused some groups, and goes on with the others.
    """

    def __init__(self, registration: LoopRegistration | None, constant: WorkerStatus) -> None:
        self.held = 0
        self.paused_groups: tuple[str, ...] = ()
        self.takes_other_groups = False
        self._registration = registration
        self._constant = constant
        self._writer = StatusWriter(self._write)
        self._runs: set[ShownRun] = set()
        self._has_runs = anyio.Event()
        self._is_closed = False
        self._update()

    def begin(self, run: ShownRun) -> None:
        self._runs.add(run)
        self._has_runs.set()

    def end(self, run: ShownRun) -> None:
        self._runs.discard(run)

    def close(self) -> None:
        """Stop writing, and remove the loop's files. This is safe in any thread."""
        self._is_closed = True
        if self._registration is not None:
            self._registration.remove()

    async def keep_written(self) -> None:
        """Write until `close`. An idle loop wakes only for its beats."""
        while not self._is_closed:
            is_idle = not self._runs and self._writer.written == self._without_runs()
            if not is_idle or await self._wait_for_run():
                # A run that ends within this time costs no write.
                await anyio.sleep(CHANGE_S)
            if not self._is_closed:
                self._update()

    async def _wait_for_run(self) -> bool:
        """Return whether a run has begun before the next beat is due."""
        self._has_runs = anyio.Event()
        with anyio.CancelScope(deadline=self._writer.beat_due_s):
            await self._has_runs.wait()
        return self._has_runs.is_set()

    def _without_runs(self) -> WorkerStatus:
        listed = self.paused_groups[:PAUSED_GROUPS_MAX]
        return self._constant._replace(
            paused_groups=listed,
            takes_other_groups=self.takes_other_groups and listed == self.paused_groups,
        )

    def _update(self) -> None:
        steps = filter(None, (run.running_step() for run in self._runs))
        status = self._without_runs()._replace(
            busy=sum(not run.has_lent_job for run in self._runs),
            held=self.held,
            steps=tuple(sorted(steps, key=lambda step: step.since_ms)[:STEPS_MAX]),
        )
        now_s = anyio.current_time()
        if self._writer.is_due(now_s, has_changed=status != self._writer.written):
            self._writer.write(status, now_s)

    def _write(self, text: str) -> None:
        if self._registration is not None:
            self._registration.write_status(text)
        if self._is_closed:
            # Another thread has closed the loop during the write.
            self.close()
