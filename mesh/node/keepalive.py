"""
The heart-beats of all links of a node: one timer for all, so that a node at rest wakes seldom.

It beats here and not in the engine, so that a slow disk does not make peers believe that this node
is gone.
"""

from __future__ import annotations

import math
from collections.abc import Mapping

import trio

from crdt.classes import define, field
from mesh.core.limits import HEARTBEAT_MS
from mesh.node.link import Link


@define(eq=False)
class Heart:
    """Looks at *links*, which others open and close, as often as one of them needs it."""

    links: Mapping[int, Link]
    _opened: trio.Event = field(factory=trio.Event)

    def opened(self) -> None:
        """There is a new link."""
        self._opened.set()

    async def run(self) -> None:
        """Beat for ever."""
        while True:
            self._opened = trio.Event()
            now_s = trio.current_time()
            due_s = min((link.look(now_s) for link in [*self.links.values()]), default=math.inf)
            with trio.move_on_at(due_s):
                await self._opened.wait()
            now_s = trio.current_time()
            if now_s - due_s > HEARTBEAT_MS / 1000:
                # This process itself was stopped; what the peers sent may wait in their sockets.
                for link in self.links.values():
                    link.heard_s = now_s
