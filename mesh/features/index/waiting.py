"""How a caller waits for the index: it hears of the progress, and tries again after a reset."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import trio

from mesh.core.progress import is_progress_wanted, report_progress
from mesh.core.status_texts import INDEXING
from mesh.features.index.connection import Connection
from mesh.storage.index_file import IndexReset

#: How often a query that waits for a rebuild tells its caller how much is left.
PROGRESS_S: Final = 1.0
#: How often a query starts again because of writes that arrived while it waited.
ROUNDS_MAX: Final = 3


class Progress:
    """Tells the caller of one query how much of the index is left to build."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._due_s = trio.current_time() + PROGRESS_S

    def report_if_due(self) -> None:
        if is_progress_wanted() and trio.current_time() >= self._due_s:
            left = self._connection.queue_length()
            report_progress(f"{INDEXING}: {left:,} items left")
            self._due_s = trio.current_time() + PROGRESS_S


async def acquire_with_progress(lock: trio.Lock) -> None:
    while True:
        with trio.move_on_after(PROGRESS_S):
            await lock.acquire()
            return
        report_progress(INDEXING)


async def retried[Result](work: Callable[[], Awaitable[Result]]) -> Result:
    # The index may reset for a pruning, for the redactions that this has erased, for a damaged
    # file, and then if the new file is unwritable.
    for _ in range(4):
        with suppress(IndexReset):
            return await work()
    return await work()
