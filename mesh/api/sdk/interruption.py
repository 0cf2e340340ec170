"""
How asynchronous code is made to end, by the custom of its event loop.

Trio cancels every `await` from then on. asyncio cancels a task once, and programs rely on that to
clean up in a `finally`. So under asyncio the code is cancelled once, and only after `CLEAN_UP_S` as
trio would do it.
"""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import Callable
from types import TracebackType
from typing import Final, Self

import anyio

from mesh.api.sdk.helpers import asyncio_task

#: How long stopped code may go on to clean up.
CLEAN_UP_S: Final = 10.0


class Interruption:
    """
    A block that can be cancelled from another task, and then ends without an exception.

    Args:
        is_due: Asked again just before the block is cancelled under asyncio.
        shield: Keep the cancel scopes around the block from reaching it.

    Attributes:
        was_felt: The block has been cancelled.
        has_overrun: It was still running when its time to clean up had passed.
    """

    def __init__(self, is_due: Callable[[], bool], *, shield: bool) -> None:
        self.was_felt = self.has_overrun = False
        self._is_due, self._scope = is_due, anyio.CancelScope(shield=shield)
        self._task = asyncio_task()
        #: The cancellations of the task that were pending before the block began.
        self._earlier = self._task.cancelling() if self._task else 0
        self._call: asyncio.Handle | None = None
        self._has_cancelled_task = self._is_given_time = False
        self._raised: weakref.ref[BaseException] | None = None

    @property
    def has_begun(self) -> bool:
        """Whether the cancellation can no longer be withdrawn."""
        return self.was_felt or self._scope.cancel_called

    def cancel(self) -> None:
        if self._task is None:
            self._scope.cancel()
        elif not self._is_given_time:
            # The block itself may be calling. Its next `await` could then be its clean-up.
            self._cancel_task_in(0)

    def cancel_later(self) -> None:
        """Let an exception that was just raised end the block, and cancel it if that fails."""
        if self._is_given_time or self.has_begun:
            return
        self._is_given_time = True
        if self._task is None:
            self._scope.deadline = anyio.current_time() + CLEAN_UP_S
        else:
            self._cancel_task_in(CLEAN_UP_S)

    def cancel_after(self, raised: BaseException) -> None:
        """Follow `cancel_later`: cancel the block as soon as it has swallowed *raised*."""
        if self._task is None:
            self._scope.cancel()
            return
        # Only the exception's lifetime shows from outside whether clean-up is still going on.
        loop = self._task.get_loop()
        self._raised = weakref.ref(raised, lambda it: loop.call_soon_threadsafe(self._end_time, it))

    def _end_time(self, dropped: weakref.ref[BaseException]) -> None:
        if dropped is self._raised:
            self._is_given_time = False
            self.cancel()

    def _cancel_task_in(self, delay_s: float) -> None:
        assert self._task is not None
        if self._call is not None:
            self._call.cancel()
        self._call = self._task.get_loop().call_later(delay_s, self._cancel_task)

    def _cancel_task(self) -> None:
        assert self._task is not None
        if self.was_felt or not (self._is_given_time or self._is_due()):
            return
        self.was_felt, self.has_overrun = True, self._is_given_time
        self._scope.deadline = self._task.get_loop().time() + CLEAN_UP_S
        # At its end, `asyncio.run` has cancelled each task already.
        if self._is_given_time or self._task.cancelling() == self._earlier:
            self._has_cancelled_task = self._task.cancel()

    def __enter__(self) -> Self:
        self._scope.__enter__()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        self._raised = None
        if self._call is not None:
            self._call.cancel()
        self.has_overrun |= self._scope.deadline <= anyio.current_time()
        try:
            is_caught = self._scope.__exit__(kind, error, trace)
        finally:
            self.was_felt |= self._scope.cancelled_caught
            is_only_ours = self._withdraw()
        return is_caught or (is_only_ours and isinstance(error, asyncio.CancelledError))

    def _withdraw(self) -> bool:
        """Take back this block's cancellation of its task; return whether no other is pending."""
        if self._task is None or not self._has_cancelled_task:
            return False
        return self._task.uncancel() <= self._earlier
