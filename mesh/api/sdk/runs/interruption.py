"""
Cancels an async handler or block in the way that is usual for its event loop.

Under trio, every `await` in a cancelled scope raises. asyncio cancels a task once, and programs
rely on that to clean up in a `finally`. So under asyncio the code is first cancelled once. If it is
still running after `CLEAN_UP_S`, every `await` raises, as under trio. Either cancellation waits
while the code is in a shielded scope of anyio.

Finding such a scope takes anyio's private state: `Task.cancel` ignores the shield, and cancelling
through anyio would also cancel each `await` of a `finally`. If anyio renames that state, a test
fails, and shields are ignored.
"""

from __future__ import annotations

import asyncio
import sys
import weakref
from collections.abc import Callable
from types import TracebackType
from typing import Any, Final, Self

import anyio

from mesh.api.sdk.process.helpers import asyncio_task
from mesh.api.sdk.raised.failures import contexts

#: How long interrupted code may go on to clean up.
CLEAN_UP_S: Final = 10.0
#: Tells this module's cancellation of a task from any other.
_MESSAGE: Final = "the mesh has stopped this run"


class Interruption:
    """
    A block that can be cancelled from another task, and then ends without an exception.

    Args:
        is_due: Whether the run must still end. Under asyncio, it is checked just before the block
            is cancelled.
        is_program_ending: Whether `asyncio.run` has cancelled each task already.
        on_long_shield: Is called if a shielded scope holds the cancellation off for `CLEAN_UP_S`.
        shield: Keep the cancel scopes around the block from reaching it.

    Attributes:
        was_felt: The block has been cancelled.
        has_overrun: It was still running when its time to clean up had passed.
    """

    def __init__(
        self,
        is_due: Callable[[], bool],
        *,
        is_program_ending: Callable[[], bool],
        on_long_shield: Callable[[], None],
        shield: bool,
    ) -> None:
        self.was_felt = False
        self.has_overrun = False
        self._is_due = is_due
        self._is_program_ending = is_program_ending
        self._on_long_shield = on_long_shield
        self._scope = anyio.CancelScope(shield=shield)
        self._task = asyncio_task()
        #: The cancellations of the task that were pending before the block began.
        self._earlier = self._task.cancelling() if self._task else 0
        #: How many cancellations were pending when this object cancelled the task; None until then.
        self._before_ours: int | None = None
        self._call: asyncio.Handle | None = None
        self._shield_warning: asyncio.Handle | None = None
        self._is_given_time = False
        self._is_waiting_for_shield = False
        self._has_ended = False
        #: The exceptions that were raised to end the block, and that still exist.
        self._raised: set[weakref.ref[BaseException]] = set()

    @property
    def has_begun(self) -> bool:
        """Whether the cancellation can no longer be withdrawn."""
        return self.was_felt or self._scope.cancel_called

    def cancel(self) -> None:
        if self._task is None:
            self._scope.cancel()
        elif not self._is_given_time:
            # Cancel from a callback, since the caller may be the block itself. A direct
            # cancellation would hit the block's next `await`, which could be its clean-up.
            self._cancel_task_in(0)

    def cancel_later(self) -> None:
        """Give the block `CLEAN_UP_S` to end by itself, as by an exception; then cancel it."""
        if not self._is_given_time:
            self.cancel_in(CLEAN_UP_S)

    def cancel_in(self, delay_s: float) -> None:
        """Like `cancel_later`, but replace any time that the block has been given."""
        if self.has_begun:
            return
        self._is_given_time = True
        if self._task is None:
            self._scope.deadline = anyio.current_time() + delay_s
        else:
            self._cancel_task_in(delay_s)

    def cancel_after(self, raised: BaseException) -> None:
        """
        Shorten the delay of `cancel_later` if the block swallows the exception *raised*.

        Under asyncio, the block is cancelled once all such exceptions have been freed. Under trio,
        it is cancelled at once.
        """
        if self._task is None:
            self._scope.cancel()
            return
        # Only the exception's lifetime shows from outside whether clean-up is still going on.
        loop = self._task.get_loop()
        self._raised.add(
            weakref.ref(raised, lambda it: loop.call_soon_threadsafe(self._note_dropped, it))
        )

    def _note_dropped(self, raised: weakref.ref[BaseException]) -> None:
        self._raised.discard(raised)
        if not self._raised and not self._has_ended:
            self._is_given_time = False
            self.cancel()

    def _cancel_task_in(self, delay_s: float) -> None:
        assert self._task is not None
        if self._call is not None:
            self._call.cancel()
        self._is_waiting_for_shield = False
        self._call = self._task.get_loop().call_later(delay_s, self._cancel_task)

    def _is_pending(self) -> bool:
        """Whether the task is still to be cancelled."""
        return not self.was_felt and (self._is_given_time or self._is_due())

    def _cancel_task(self) -> None:
        assert self._task is not None
        if not self._is_pending():
            return
        if _is_shielded(self._task, inside=self._scope):
            self._wait_for_shield(self._task)
            return
        self.was_felt = True
        self.has_overrun = self._is_given_time
        self._scope.deadline = self._task.get_loop().time() + CLEAN_UP_S
        # A higher `cancelling()` count does not prove that the task is being cancelled. A timeout
        # increases the count while it unwinds.
        pending = self._task.cancelling()
        is_cancelled_already = pending > self._earlier and self._is_program_ending()
        if self._is_given_time or not is_cancelled_already:
            self._before_ours = pending
            self._task.cancel(_MESSAGE)

    def _wait_for_shield(self, task: asyncio.Task[Any]) -> None:
        if self._shield_warning is None:
            remaining_s = 0 if self._is_given_time else CLEAN_UP_S
            self._shield_warning = task.get_loop().call_later(remaining_s, self._warn_of_shield)
        self._is_waiting_for_shield = True
        # Polling could miss each gap between two shielded scopes.
        _after_next_step(task, self._retry_after_shield)

    def _retry_after_shield(self) -> None:
        if self._is_waiting_for_shield and not self._has_ended:
            self._cancel_task()

    def _warn_of_shield(self) -> None:
        assert self._task is not None
        if self._is_pending() and _is_shielded(self._task, inside=self._scope):
            self._on_long_shield()

    def __enter__(self) -> Self:
        self._scope.__enter__()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        self._has_ended = True
        self._raised.clear()
        for call in (self._call, self._shield_warning):
            if call is not None:
                call.cancel()
        self.has_overrun |= self._scope.deadline <= anyio.current_time()
        try:
            is_caught = self._scope.__exit__(kind, error, trace)
        finally:
            self.was_felt |= self._scope.cancelled_caught
            is_only_ours = self._withdraw(error)
        return is_caught or (is_only_ours and isinstance(error, asyncio.CancelledError))

    def _withdraw(self, error: BaseException | None) -> bool:
        """Take back this block's cancellation of its task; return whether no other is pending."""
        if self._task is None or self._before_ours is None:
            return False
        pending = self._task.uncancel()
        if pending <= self._earlier:
            return True
        # The remaining count may be left over from a TaskGroup. In that case the only
        # `CancelledError` in the chain of exceptions is this module's.
        cancellations = (it for it in contexts(error) if isinstance(it, asyncio.CancelledError))
        return pending <= self._before_ours and all(it.args == (_MESSAGE,) for it in cancellations)


def _is_shielded(task: asyncio.Task[Any], *, inside: anyio.CancelScope) -> bool:
    """Whether *task* is in a shielded scope of anyio, which `Task.cancel` would ignore."""
    # anyio has no public way to ask that about another task. A test notices if these names change.
    states = getattr(sys.modules.get("anyio._backends._asyncio"), "_task_states", {})
    scope = getattr(states.get(task), "cancel_scope", None)
    while scope is not None and scope is not inside:
        if scope.shield:
            return True
        scope = getattr(scope, "_parent_scope", None)
    return False


def _after_next_step(task: asyncio.Task[Any], callback: Callable[[], None]) -> None:
    """Call *callback* when *task* has run again, up to its next `await` that suspends it."""
    awaited = getattr(task, "_fut_waiter", None)
    if awaited is None:
        task.get_loop().call_soon(callback)
    else:
        awaited.add_done_callback(lambda _: callback())
