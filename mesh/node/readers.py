"""
The read barrier, which keeps readers from seeing state that is not yet durable.

The engine applies a write before it is committed. A reader that saw it then could act on a write
that a crash or a disk error later undoes. So readers wait for the current commit, and the next
batch waits until they have read.
"""

from __future__ import annotations

from copy import copy
from typing import Final

import trio

from crdt.classes import define, field
from mesh.core.errors import MeshError, Unavailable
from mesh.node.requests import REQUEST_S_MAX
from mesh.node.stalls import ends_within

#: Checkpoints needed until woken readers have run; in the first, we may be scheduled before them.
_ROUNDS: Final = 2


@define(eq=False)
class Readers:
    """A barrier that blocks reads of the node's state while it has changes not yet on disk."""

    _is_closed: bool = False
    _refusal: MeshError | None = None
    _waiters: trio.lowlevel.ParkingLot = field(factory=trio.lowlevel.ParkingLot)

    def close_barrier(self) -> None:
        """Make readers of the node's state wait, as it is about to get uncommitted changes."""
        self._is_closed = True

    async def open_barrier(self, *, is_answered: bool = False) -> None:
        """
        Let readers access the node's state after a commit, and yield so that waiting ones run.

        Args:
            is_answered: Requests have just been answered, so yield even if no reader is waiting
                yet: their callers will read the result.
        """
        self._is_closed = False
        self._refusal = None
        if self._waiters or is_answered:
            self._waiters.unpark_all()
            for _ in range(_ROUNDS):
                await trio.lowlevel.checkpoint()

    def reject_readers(self, error: MeshError) -> None:
        """
        Make waiting and new reads of the node's state fail with *error*, until it is usable again.

        This is used when the node is stopping, or its state could not be reloaded from disk. A
        later successful commit or reload lets reads through again.
        """
        self._refusal = error
        self._waiters.unpark_all()

    async def settled(self) -> None:
        """
        Wait until the node's in-memory state has no uncommitted changes, so it is safe to read.

        That remains true until the caller's next `await`.

        Raises:
            Unavailable: The database commit is taking too long.
            MeshError: The commit failed, and the state could not be reloaded.
        """
        if self._must_wait and not await ends_within(REQUEST_S_MAX, self._wait):
            raise Unavailable(
                f"the disk has not responded for {REQUEST_S_MAX:g} s",
                hint="check the system log, then try again",
            )
        if self._refusal is not None:
            raise copy(self._refusal) from self._refusal.__cause__

    @property
    def _must_wait(self) -> bool:
        return self._is_closed and self._refusal is None

    async def _wait(self) -> None:
        if self._must_wait:
            await self._waiters.park()
