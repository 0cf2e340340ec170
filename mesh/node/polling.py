"""
The loop of every background service that works in passes.

A service that depends only on the data sleeps until the next commit. The commit thread needs the
interpreter's lock after each statement, so a commit takes several times longer while a service
computes.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NoReturn

import trio

from mesh.core.effects import Log
from mesh.core.errors import DamagedRecord, MeshError, Replaced
from mesh.node.node import Node


async def poll(
    node: Node,
    name: str,
    step: Callable[[], Awaitable[float | None]],
    period_s: float,
    *,
    starts_now: bool = False,
    quiet_s: float = 0.0,
    report: Callable[[Exception], None] | None = None,
    survives: type[Exception] = MeshError,
) -> NoReturn:
    """
    Call *step* every *period_s* until cancelled. It may return another pause, in seconds.

    If it returns none, the period begins only once the node's data has changed, or after *quiet_s*.

    A damaged record has the node's state rebuilt. An error of the class *survives* is reported
    once while it repeats, by *report* or as a warning about the service *name*; the next pass tries
    again. Any other error ends the loop.
    """
    pause_s = None
    last_error = ""
    if not starts_now:
        await trio.sleep(period_s)
    while True:
        change = node.next_change
        try:
            pause_s = await step()
            last_error = ""
            if pause_s is None and quiet_s:
                with trio.move_on_after(quiet_s):
                    await change.wait()
        except Replaced:
            pause_s = 0
        except DamagedRecord as error:
            pause_s = None
            node.distrust(error)
        except survives as error:
            pause_s, text = None, f"{type(error).__name__}: {error}"
            if text != last_error and report is not None:
                report(error)
            elif text != last_error:
                node.log(Log("warning", "service.retrying", (("what", name), ("error", text))))
            last_error = text
        await trio.sleep(period_s if pause_s is None else pause_s)
