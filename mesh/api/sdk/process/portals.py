"""The event loop behind a synchronous session: its own, or under gevent a shared one."""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from functools import cache

import anyio.from_thread
from anyio.abc import TaskStatus
from anyio.from_thread import BlockingPortal, start_blocking_portal

from mesh.core.errors import Precondition


def has_green_threads() -> bool:
    """Whether gevent has turned this program's threads into greenlets."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def open_portal() -> AbstractContextManager[BlockingPortal]:
    """Return a portal to an event loop. Stopping it cancels the calls of no other session."""
    if not has_green_threads():
        return start_blocking_portal()
    # If anyio has the unpatched `get_ident`, it mistakes every greenlet for the event loop's
    # thread, and then hangs.
    if getattr(anyio.from_thread, "get_ident", threading.get_ident) is not threading.get_ident:
        raise Precondition(
            "a session cannot work here, since anyio was imported before gevent patched threads",
            hint="call gevent.monkey.patch_all() before all other imports; with `gunicorn "
            "--preload`, do so at the top of your application",
        )
    return _shared_loop(os.getpid()).portal()


class _SharedLoop:
    """
    One event loop for all open sessions.

    All greenlets share one real thread, which can run only one event loop.
    """

    def __init__(self) -> None:
        self._changing = threading.Lock()
        self._running = ExitStack()
        self._users = 0
        self._loop: BlockingPortal

    @contextmanager
    def portal(self) -> Iterator[BlockingPortal]:
        with self._changing:
            if not self._users:
                self._loop = self._running.enter_context(start_blocking_portal())
            self._users += 1
        try:
            serving, own = self._loop.start_task(_serve_portal)
            try:
                yield own
            finally:
                # The session may have stopped it already.
                with suppress(RuntimeError):
                    own.call(own.stop, True)
                serving.result()
        finally:
            with self._changing:
                self._users -= 1
                if not self._users:
                    self._running.close()


async def _serve_portal(*, task_status: TaskStatus[BlockingPortal]) -> None:
    async with BlockingPortal() as portal:
        task_status.started(portal)
        await portal.sleep_until_stopped()


@cache
def _shared_loop(_pid: int) -> _SharedLoop:
    return _SharedLoop()
