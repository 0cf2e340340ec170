"""Progress reports for a caller that waits while the keeper rewrites its log."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Final

import trio

from mesh.operations.context import Context

_PROGRESS_S: Final = 0.5


async def with_progress[T](context: Context, work: Awaitable[T], before: str, during: str) -> T:
    """Await *work*. The reports say *before* until the rewrite begins, and then *during*."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_report, context, before, during)
        try:
            outcome: T | Exception = await work
        except Exception as error:  # noqa: BLE001 - raised below, outside of the group
            outcome = error
        nursery.cancel_scope.cancel()
    if isinstance(outcome, Exception):
        raise outcome
    return outcome


async def _report(context: Context, text: str, during: str) -> None:
    while True:
        await trio.sleep(_PROGRESS_S)
        if (rewrite := context.node.pruner.rewrite) is not None:
            total = rewrite.pruning.manifest.count
            text = f"{during}: {min(rewrite.new.table.last, total):,} of {total:,} entries"
        await context.emit({"progress": text})
