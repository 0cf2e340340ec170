"""
One event loop for the model requests of all synchronous handlers.

A framework's `run_sync` gives each thread an event loop, but all threads one HTTP client. A job
would then send its request over another loop's connection, and lose the reply that it has paid for.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

from mesh.api.sdk.process.helpers import process_wide
from mesh.api.sdk.runs.serving import JOBS_MAX


def shared_loop() -> asyncio.AbstractEventLoop:
    return process_wide(_running_loop)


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
