"""
The write window, in which a handler's consecutive writes become one entry and one commit.

Normally `submit` returns once its writes are durable, so a handler that must read its own writes
before the next step pays for an entry at each step. Inside `Driver.one_entry`, the handler instead
runs at the start of a batch, behind the read barrier. Each `submit` is applied to the engine's open
group and returns at once, and the end of the block waits for the commit.

The driver never waits for a handler. If one suspends, for a thread or a peer, the window closes and
its writes so far are committed; later ones join another window. The block thus saves entries, but
it is no transaction: what was submitted stays, even if the block raises.
"""

from __future__ import annotations

from collections.abc import Callable
from copy import copy
from typing import Final

import trio

from crdt.classes import define, field
from mesh.core.effects import Effect, Reply
from mesh.core.errors import MeshError
from mesh.core.inputs import Consult, Input, Submit
from mesh.node.requests import REQUEST_S_MAX
from mesh.node.step import BatchFailed

#: The request number of a write in a window. Nobody waits for its reply.
UNAWAITED: Final = 0
#: Checkpoints needed until woken handlers have run; in the first, the driver may run before them.
_ROUNDS: Final = 2


@define(eq=False)
class Window:
    """The writes at the start of one batch; `error` is set if that batch fails."""

    handle: Callable[[Input], list[Effect]]
    inputs: list[Input] = field(factory=list)
    effects: list[Effect] = field(factory=list)
    error: MeshError | None = None
    is_extended: bool = False

    def apply(self, item: Submit | Consult) -> object:
        """Pass *item* to the engine, and return any immediate answer to it. Raises a refusal."""
        self.check()
        self.inputs.append(item)
        try:
            effects = self.handle(item)
        except BatchFailed as failed:
            self.error = failed.error
            raise copy(failed.error) from failed.__cause__
        self.effects += effects
        answer = None
        for effect in effects:
            if isinstance(effect, Reply):
                if effect.error is not None:
                    raise effect.error
                answer = effect.value
        return answer

    def check(self) -> None:
        if self.error is not None:
            raise copy(self.error) from self.error.__cause__


@define(eq=False)
class Windows:
    """Opens a window before a batch if a handler waits for one."""

    #: The tasks inside `one_entry`, with the windows whose state each has seen.
    members: dict[trio.lowlevel.Task, set[Window]] = field(factory=dict)
    _open: Window | None = None
    _waiters: trio.lowlevel.ParkingLot = field(factory=trio.lowlevel.ParkingLot)

    @property
    def is_wanted(self) -> bool:
        return bool(self._waiters)

    async def open(self, handle: Callable[[Input], list[Effect]]) -> Window:
        """Let the waiting handlers run until they suspend. The read barrier must be closed."""
        window = self._open = Window(handle)
        try:
            self._waiters.unpark_all()
            for _ in range(_ROUNDS):
                await trio.lowlevel.checkpoint()
            if window.is_extended:
                await trio.lowlevel.checkpoint()
        finally:
            self._open = None
        return window

    def extend(self) -> None:
        """Keep the open window for one more round, in which newly woken tasks can join it."""
        if self._open is not None:
            self._open.is_extended = True

    def current(self) -> Window | None:
        """Return the open window if the calling task may use it; raise if one has failed."""
        seen = self.members.get(trio.lowlevel.current_task()) if self.members else None
        if seen is None:
            return None
        if self._open is not None:
            seen.add(self._open)
        for window in seen:
            window.check()
        return self._open

    async def wait(self) -> None:
        """Wait for the next window, or for as long as a request would."""
        with trio.move_on_after(REQUEST_S_MAX):
            await self._waiters.park()

    def dismiss(self) -> None:
        """Wake the waiting handlers without a window, because the driver cannot write."""
        self._waiters.unpark_all()
