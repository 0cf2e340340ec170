"""
The sleeps in the code of programs, which follow the wall clock, so that a leap shortens them.

The mesh's own sleeps keep the monotonic clock, as do the timeouts that they are measured against.
"""

from __future__ import annotations

import asyncio
import math
import sys
from _thread import get_ident
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Final

import trio

from mesh.testing.virtual.turns import GROUP, MEMBERS, Alarm, Member

OWN_PACKAGES: Final = frozenset({"mesh", "capability", "crdt"})
#: A sleep up to this length is a poll, which comes again after a leap. Stopping at each would
#: prevent all leaps beside a library that polls, such as a web server.
_POLL_S_MAX: Final = 1.0


def sleep(real: Callable[[float], None], seconds: Any) -> None:
    me = MEMBERS.get(get_ident())
    # The original raises the errors for bad input.
    if me is None or not isinstance(seconds, int | float) or not 0 <= seconds < math.inf:
        real(seconds)
    elif _is_programs(seconds):
        _sleep_by_wall_clock(me, seconds)
    else:
        me.turns.wait(me, bool, seconds)


async def sleep_in_asyncio(real: Any, delay: Any, result: Any = None) -> Any:
    if _is_programs(delay):
        await _await_by_wall_clock(_nap_in_asyncio, delay)
    else:
        await real(delay)
    return result


async def sleep_in_trio(real: Any, seconds: Any) -> None:
    if _is_programs(seconds):
        await _await_by_wall_clock(partial(_nap_in_trio, real), seconds)
    else:
        await real(seconds)


def _is_programs(seconds: object) -> bool:
    """Whether the caller of a sleep belongs to a program, and not to the mesh that it uses."""
    if not isinstance(seconds, int | float) or not _POLL_S_MAX < seconds < math.inf:
        return False
    caller = sys._getframe(2).f_globals.get("__name__", "")  # noqa: SLF001 - it is documented
    is_in_program = get_ident() in MEMBERS and GROUP.get() is not None
    return is_in_program and caller.partition(".")[0] not in OWN_PACKAGES


@contextmanager
def _alarm(me: Member, end_ns: int, ring: Callable[[], object]) -> Iterator[None]:
    group = GROUP.get()
    assert group is not None
    alarm = Alarm(group, end_ns, ring)
    me.turns.alarms.append(alarm)
    try:
        yield
    finally:
        me.turns.alarms.remove(alarm)


def _sleep_by_wall_clock(me: Member, seconds: float) -> None:
    end_ns = me.turns.wall_ns() + round(seconds * 1e9)
    rings: list[None] = []
    with _alarm(me, end_ns, partial(rings.append, None)):
        while me.turns.wait(me, rings.__len__, _left_s(me, end_ns)):
            rings.clear()


async def _await_by_wall_clock(
    nap: Callable[[Member, int], Awaitable[bool]], seconds: float
) -> None:
    """*nap* sleeps until a wall time, and returns whether a leap has woken it."""
    me = MEMBERS[get_ident()]
    end_ns = me.turns.wall_ns() + round(seconds * 1e9)
    while await nap(me, end_ns):
        pass


async def _nap_in_asyncio(me: Member, end_ns: int) -> bool:
    loop = asyncio.get_running_loop()
    has_leapt: asyncio.Future[bool] = loop.create_future()

    def wake(*, by_leap: bool) -> None:
        if not has_leapt.done():
            has_leapt.set_result(by_leap)

    timer = loop.call_later(_left_s(me, end_ns), partial(wake, by_leap=False))
    try:
        with _alarm(me, end_ns, partial(loop.call_soon_threadsafe, partial(wake, by_leap=True))):
            return await has_leapt
    finally:
        timer.cancel()


async def _nap_in_trio(real: Any, me: Member, end_ns: int) -> bool:
    token = trio.lowlevel.current_trio_token()
    with (
        trio.CancelScope() as scope,
        _alarm(me, end_ns, partial(token.run_sync_soon, scope.cancel)),
    ):
        await real(_left_s(me, end_ns))
    return scope.cancelled_caught


def _left_s(me: Member, end_ns: int) -> float:
    return max(0, end_ns - me.turns.wall_ns()) / 1e9
