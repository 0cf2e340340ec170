"""
Provisional readings, by which synchronous rules avoid long work on the event loop.

A rule that cannot get a figure quickly, such as a budget's spending during a rebuild of the index,
uses a safe substitute and calls `note`. A caller that needs the exact answer then does the missing
work in time slices and repeats its computation. All other callers keep the substitute.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

import trio

from mesh.core.errors import NotHereYet
from mesh.node.first_sync import CatchingUp, receive_log
from mesh.operations.context import Context

#: By what the node is still doing: the function that finishes it.
Missing = dict[str, Callable[[], Awaitable[None]]]

#: How long a call waits for a new member's log, or a write for a reading; less than its client.
WAIT_S_MAX: Final = 20.0
_MISSING: Final[ContextVar[Missing | None]] = ContextVar("missing", default=None)


def note(missing: Missing) -> None:
    """Tell the innermost `readings` block, if any, that a reading was provisional."""
    if (known := _MISSING.get()) is not None:
        known.update(missing)


@contextmanager
def readings() -> Iterator[Missing]:
    """Collect what the readings of a block were missing. Outer blocks do not learn of it."""
    missing: Missing = {}
    token = _MISSING.set(missing)
    try:
        yield missing
    finally:
        _MISSING.reset(token)


async def finish(missing: Missing) -> None:
    for work in missing.values():
        await work()


async def exactly[Result](
    context: Context, compute: Callable[[], Result | Awaitable[Result]], *, only_reads: bool = False
) -> Result:
    """
    Repeat *compute* until none of its readings is provisional, for up to `WAIT_S_MAX` in all.

    If the caller *only_reads*, the missing work takes as long as it needs.

    Raises:
        CatchingUp: The missing work takes too long. It continues in the background.
        NotHereYet: *compute* reads the log, and a new member does not receive that in time.
    """
    deadline_s = trio.current_time() + WAIT_S_MAX
    warnings = len(context.warnings)
    while True:
        may_lack_log = context.node.replica.entry_store.is_behind
        with readings() as missing:
            try:
                result = compute()
                if isinstance(result, Awaitable):
                    result = await result
                if not missing:
                    return result
            except NotHereYet:
                if not may_lack_log or not await receive_log(context.node, deadline_s):
                    raise
        del context.warnings[warnings:]
        with trio.CancelScope() as scope:
            if context.is_running and not only_reads:
                scope.deadline = deadline_s
            await trio.lowlevel.checkpoint()
            await finish(missing)
        if scope.cancelled_caught:
            raise CatchingUp(
                f"the node is still {' and '.join(missing)}", hint="try again in a minute"
            )
        await context.node.settled()
