"""
Connection keepalives, with one timer for all links so that an idle node rarely wakes.

They are sent from here rather than from the engine, so that a slow disk does not make peers
consider this node dead.
"""

from __future__ import annotations

import math
from collections.abc import Mapping

import trio

from crdt.classes import define, field
from mesh.core.limits import HEARTBEAT_MS
from mesh.node.link import Link


@define(eq=False)
class Keepalive:
    """One shared timer that pings all peer connections and closes the unresponsive ones."""

    links: Mapping[int, Link]
    _opened: trio.Event = field(factory=trio.Event)

    def opened(self) -> None:
        """Wake the keepalive timer, so that it includes a newly opened peer connection."""
        self._opened.set()

    async def run(self) -> None:
        """Ping peer connections when due and close the unresponsive ones, until cancelled."""
        while True:
            self._opened = trio.Event()
            now_s = trio.current_time()
            due_s = min(
                (link.check_liveness(now_s) for link in [*self.links.values()]), default=math.inf
            )
            with trio.move_on_at(due_s):
                await self._opened.wait()
            now_s = trio.current_time()
            if now_s - due_s > HEARTBEAT_MS / 1000:
                # This process was suspended; the peers' data may still be unread in the sockets.
                for link in self.links.values():
                    link.received_s = now_s
