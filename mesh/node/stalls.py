"""
The stalls of this process, as in a paused container or a migrated virtual machine.

The monotonic clock goes on during a stall. A timer that ran out then is no evidence against the
disk or a peer, which have had no chance to be heard.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, NoReturn

import trio

from crdt.classes import define

#: A timeout is counted in this many parts. A stall of any length uses up only one of them.
_PARTS: Final = 30
#: How often `Stalls` reads the clock. A gap of twice that between two readings is a stall.
READING_S: Final = 5.0


async def ends_within(timeout_s: float, wait: Callable[[], Awaitable[object]]) -> bool:
    """
    Whether *wait* returns within *timeout_s*, not counting a stall.

    *wait* is cancelled and called again several times meanwhile.
    """
    for _ in range(_PARTS):
        with trio.move_on_after(timeout_s / _PARTS):
            await wait()
            return True
    return False


@define(eq=False)
class Stalls:
    """Notices the stalls of this process, for as long as `watch` runs."""

    _read_s: float | None = None
    #: When the latest stall began and ended, on trio's clock.
    _latest: tuple[float, float] | None = None

    async def watch(self) -> NoReturn:
        try:
            while True:
                self._read_clock()
                await trio.sleep(READING_S)
        finally:
            self._read_s = None

    def _read_clock(self) -> None:
        now_s = trio.current_time()
        if self._read_s is not None and now_s - self._read_s > 2 * READING_S:
            self._latest = self._read_s, now_s
        self._read_s = now_s

    def has_witnessed(self, period_s: float, *, within_s: float) -> bool:
        """Whether, in the last *within_s*, this process has run for *period_s* without a stall."""
        # After a stall, the caller may run before `watch` does.
        if self._read_s is not None:
            self._read_clock()
        now_s = trio.current_time()
        if self._latest is None:
            return within_s >= period_s
        began_s, ended_s = self._latest
        since_s = now_s - within_s
        return max(began_s - since_s, now_s - max(ended_s, since_s)) >= period_s
