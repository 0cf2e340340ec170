"""
One event loop for all synchronous runs.

The SDK's own `run_sync` gives each thread an event loop, but all threads one HTTP client. A job
would then send its request over another loop's connection, and lose the reply that it has paid for.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Any

from mesh.api.sdk.process.helpers import process_wide
from mesh.api.sdk.runs.serving import JOBS_MAX


def run_in_shared_loop[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Run *coroutine* with the caller's context variables, and wait for its result."""
    future = asyncio.run_coroutine_threadsafe(coroutine, process_wide(_running_loop))
    try:
        return future.result()
    finally:
        future.cancel()


@contextmanager
def _running_loop() -> Iterator[asyncio.AbstractEventLoop]:
    loop = asyncio.new_event_loop()
    # The synchronous tools of all jobs run there, and the default has only a few threads.
    loop.set_default_executor(ThreadPoolExecutor(JOBS_MAX))
    over = loop.create_future()
    threading.Thread(
        target=_keep_running, args=[loop, over], name="mesh agents", daemon=True
    ).start()
    yield loop
    loop.call_soon_threadsafe(over.set_result, None)


def _keep_running(loop: asyncio.AbstractEventLoop, over: asyncio.Future[None]) -> None:
    # At its end, the runner cancels the remaining tasks and closes the loop.
    with asyncio.Runner(loop_factory=lambda: loop):
        while not over.done():
            # A tool's `sys.exit()` stops the loop, but must fail only its own run.
            with suppress(SystemExit, KeyboardInterrupt):
                loop.run_until_complete(over)
