"""
`serve(linger=…)`: a `receive` keeps its run for a while, so a message needs no claim or replay.

Meanwhile the run lends its job, and its slot in the swarm or tenant. It goes on only if the node
would also let a new run start. Otherwise it ends, and the task waits for its turn like any other.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

import anyio

from mesh.api.sdk.process.context_managers import contextmanager
from mesh.api.sdk.runs.doorbell import Listener

#: How long a `serve` that is ending waits for its lingering runs to suspend their tasks.
_SUSPENDING_S_MAX: Final = 2.0


class Linger:
    """
    The lingering runs of one `serve`.

    *is_awaited* says whether the loop needs the outcome of a task's run, for example to end a
    pause. Such a run does not linger.
    """

    def __init__(self, duration_s: float, is_awaited: Callable[[str], bool]) -> None:
        self.duration_s = duration_s
        self._is_awaited = is_awaited
        self._is_ending = False
        self._listeners: set[Listener] = set()
        self._emptied: anyio.Event | None = None

    def allows(self, task: str) -> bool:
        return self.duration_s > 0 and not self._is_ending and not self._is_awaited(task)

    @contextmanager
    def during(self, listener: Listener) -> Iterator[None]:
        self._listeners.add(listener)
        try:
            yield
        finally:
            self._listeners.discard(listener)
            if not self._listeners and self._emptied is not None:
                self._emptied.set()

    async def end(self) -> None:
        """Have the lingering runs suspend their tasks, and let no further run linger."""
        self._is_ending = True
        if not self._listeners:
            return
        self._emptied = self._emptied or anyio.Event()
        for listener in self._listeners:
            listener.nudge()
        with anyio.move_on_after(_SUSPENDING_S_MAX):
            await self._emptied.wait()
