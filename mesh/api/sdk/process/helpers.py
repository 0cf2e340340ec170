"""What the parts of the SDK share: background tasks, and how calls are masked."""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Callable, Coroutine, Mapping
from contextlib import AbstractContextManager, ExitStack
from typing import Any, Final, Self

import anyio
from anyio.from_thread import BlockingPortal

from mesh.api.sdk.errors import log_warning
from mesh.core.errors import Precondition
lazy from mesh.observe.prose import masked_arguments

#: The delay before a call is repeated after a temporary failure.
RETRY_S: Final = 0.5
_shared: Final[dict[tuple[int, object], Any]] = {}
#: Keeps the blocks of `process_wide` open.
_never_closed: Final = ExitStack()
_sharing: Final = threading.Lock()


def masked(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Hide the secrets in a call's *arguments*, if `mesh work` runs this program."""
    if "MESH_TASK_ID" in os.environ:
        return masked_arguments(arguments, log_warning)
    return dict(arguments)


def process_wide[T](opening: Callable[[], AbstractContextManager[T]]) -> T:
    """
    Return what *opening* has yielded in this process. The first call enters it.

    Virtual time replaces this function, since each of its programs stands for a process.
    """
    key = (os.getpid(), opening)
    with _sharing:
        if key not in _shared:
            _shared[key] = _never_closed.enter_context(opening())
        value: T = _shared[key]
    return value


def require_process(pid: int) -> None:
    """Raise Precondition in a fork, which lacks the thread that would answer a session's calls."""
    if os.getpid() != pid:
        raise Precondition(
            "this session belongs to the process that this one was forked from",
            hint="return values to that process, or open a session here: mesh.connect(home=…)",
        )


def asyncio_task() -> asyncio.Task[Any] | None:
    """Return the calling task under asyncio, and None under trio."""
    is_asyncio = anyio.get_cancelled_exc_class() is asyncio.CancelledError
    return asyncio.current_task() if is_asyncio else None


class BackgroundTasks:
    """
    A task group that is cancelled when the block ends.

    An ordinary task group would wrap the block's exception in an exception group, which the
    caller's `except Conflict` would not catch. A task group must also be exited by the async task
    that entered it, while asyncio programs may close a session from any task. So under asyncio, a
    dedicated task holds the group.

    Attributes:
        portal: Lets other threads start such tasks.
    """

    portal: BlockingPortal

    def __init__(self) -> None:
        self.group = anyio.create_task_group()
        self._holder: asyncio.Task[None] | None = None

    def is_program_ending(self) -> bool:
        """Whether `asyncio.run` has cancelled each task directly, as it does at its end."""
        return self._holder is not None and self._holder.cancelling() > 0

    def is_ending(self) -> bool:
        """Whether the tasks have been cancelled, through their group or by the program's end."""
        return self.group.cancel_scope.cancel_called or self.is_program_ending()

    def start(self, function: Callable[..., Coroutine[Any, Any, None]], *args: Any) -> bool:
        """Start a task; return False if the block is ending."""
        if self.group.cancel_scope.cancel_called:
            return False
        self.group.start_soon(function, *args)
        return True

    async def __aenter__(self) -> Self:
        if asyncio_task() is None:
            await self.group.__aenter__()
            self.group.start_soon(self._serve_portal)
            return self
        is_open = asyncio.Event()
        self._holder = asyncio.create_task(self._hold(is_open), name="mesh session")
        try:
            await is_open.wait()
        except BaseException:
            self._holder.cancel()
            raise
        return self

    async def _hold(self, is_open: asyncio.Event) -> None:
        async with self.group:
            is_open.set()
            await self._serve_portal()

    async def _serve_portal(self) -> None:
        async with BlockingPortal() as self.portal:
            await anyio.sleep_forever()

    async def __aexit__(self, *_: object) -> None:
        self.group.cancel_scope.cancel()
        if self._holder is None:
            await self.group.__aexit__(None, None, None)
            return
        with anyio.CancelScope(shield=True):
            await asyncio.wait([self._holder])
        # At its end, `asyncio.run` cancels each task directly.
        if not self._holder.cancelled():
            self._holder.result()


def call_soon_from_anywhere() -> Callable[[Callable[[], object]], object]:
    """Return a `call_soon` of the caller's event loop, for other threads and signal handlers."""
    if (task := asyncio_task()) is not None:
        return task.get_loop().call_soon_threadsafe
    from trio.lowlevel import current_trio_token  # noqa: PLC0415 - slow to import

    return current_trio_token().run_sync_soon
