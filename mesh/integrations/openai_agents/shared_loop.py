"""
One event loop for all synchronous runs.

The SDK's own `run_sync` gives each thread an event loop, but all threads one HTTP client. A job
would then send its request over another loop's connection, and lose the reply that it has paid for.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Coroutine
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache
from typing import Any, Final, TypeVar

from mesh.api.sdk.serving import JOBS_MAX

_T = TypeVar("_T")
_starting: Final = threading.Lock()


def run_in_shared_loop(coroutine: Coroutine[Any, Any, _T]) -> _T:
    """Run *coroutine* with the caller's context variables, and wait for its result."""
    with _starting:
        loop = _loop_of(os.getpid())
    future = asyncio.run_coroutine_threadsafe(coroutine, loop)
    try:
        return future.result()
    finally:
        future.cancel()


@cache
def _loop_of(_pid: int) -> asyncio.AbstractEventLoop:
    loop = asyncio.new_event_loop()
    # The synchronous tools of all jobs run there, and the default has only a few threads.
    loop.set_default_executor(ThreadPoolExecutor(JOBS_MAX))
    threading.Thread(target=_keep_running, args=[loop], name="mesh agents", daemon=True).start()
    return loop


def _keep_running(loop: asyncio.AbstractEventLoop) -> None:
    while True:
        # A tool's `sys.exit()` stops the loop, but must fail only its own run.
        with suppress(SystemExit, KeyboardInterrupt):
            loop.run_forever()
