"""How a loop waits for a node that runs, but cannot take or store work for the time being."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from typing import Final

import anyio

from crdt.classes import define
from mesh.api.sdk.errors import log_warning
from mesh.api.sdk.process.helpers import RETRY_S
from mesh.core.errors import MeshError, Unavailable
from mesh.core.transient import is_transient, lacks_room_for_files

#: How long a loop with `until_empty` waits. Its user expects such a program to end.
UNTIL_EMPTY_WAIT_S: Final = 60.0


def is_passing(error: MeshError) -> bool:
    """Whether a loop waits *error* out. Unlike `mesh work`, a loop ends with its node."""
    has_stopped = isinstance(error, Unavailable) and error.has_node_stopped
    return (is_transient(error) or lacks_room_for_files(error)) and not has_stopped


@define(eq=False)
class NodeWaits:
    """
    The calls of one loop that wait for its node. However many wait, the pause is logged once.

    Attributes:
        has_node: False for a SQLite file, whose errors are raised at once.
    """

    has_node: bool
    _waiting: int = 0

    @property
    def is_waiting(self) -> bool:
        return self._waiting > 0

    async def outlast[T](self, call: Callable[[], Awaitable[T]], *, until_empty: bool) -> T:
        """Repeat *call*, which must be safe to repeat, for as long as its error `is_passing`."""
        try:
            return await call()
        except MeshError as error:
            if not (self.has_node and is_passing(error)):
                raise
            if not self._waiting:
                remedy = f"; {error.hint}" if error.hint else ""
                log_warning(f"this worker waits for its node: {error.message}{remedy}")
        self._waiting += 1
        try:
            result = await _repeat(call, UNTIL_EMPTY_WAIT_S if until_empty else math.inf)
        finally:
            self._waiting -= 1
        if not self._waiting:
            log_warning("this worker no longer waits for its node")
        return result


async def _repeat[T](call: Callable[[], Awaitable[T]], limit_s: float) -> T:
    deadline_s = anyio.current_time() + limit_s
    while True:
        await anyio.sleep(RETRY_S)
        # Decide before the call, so that a process that has stood still during it tries again.
        is_last = anyio.current_time() >= deadline_s
        try:
            return await call()
        except MeshError as error:
            if is_last or not is_passing(error):
                raise
