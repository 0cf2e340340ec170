"""A node that gets SIGTERM together with its Python loops stays until their grace has ended."""

from __future__ import annotations

from typing import Final

import trio

from mesh.features.runs.loops import holding_processes
from mesh.node.node import Node
from mesh.observe.processes import is_running
from mesh.storage.loop_registry import LoopRegistration, loop_registrations

#: If no loop has begun its grace this long after the node's signal, the node stops waiting.
BEGIN_S: Final = 2.0
#: After its grace, a loop stops its handlers and releases their tasks within this time.
_RELEASE_S: Final = 20.0
_POLL_S: Final = 0.05


async def outlast_graces(node: Node) -> None:
    """Wait until the loops that are in their grace have stored or released their tasks."""
    holders = holding_processes(node)
    listed = loop_registrations(node.home.path)
    loops = [loop for loop in listed if loop.process in holders and _has_grace(loop)]
    longest_s = max((loop.grace_s() for loop in loops), default=0.0)
    begun_by_s = trio.current_time() + BEGIN_S
    with trio.move_on_after(BEGIN_S + longest_s + _RELEASE_S):
        while loops := [loop for loop in loops if _has_grace(loop)]:
            is_late = trio.current_time() >= begun_by_s
            if is_late and not any(loop.is_in_grace() for loop in loops):
                return
            await trio.sleep(_POLL_S)


def _has_grace(loop: LoopRegistration) -> bool:
    return loop.grace_s() > 0 and is_running(loop.process)
