"""Saves the state now and then, so that a start reads little of the log, also after a kill."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import trio

from crdt.classes import define
from mesh.core.errors import MeshError
from mesh.core.progress import Report
from mesh.node.node import Node

#: Interval between checks for a due snapshot. A guess.
LOOK_S: Final = 1.0
#: The state is saved after so many entries: 0.15 s of a start. Beyond a million entries after the
#: same part of the log, since each time all Worknodes are written.
TAIL_ENTRIES_MAX: Final = 1_000
TAIL_SHARE: Final = 1_000
#: After saving it waits so many times as long as that took: a storm of writes loses 2 % by it.
PAUSE_TIMES: Final = 50
#: But no longer: the first time takes longer than the next.
PAUSE_S_MAX: Final = 60.0


@define(eq=False)
class Saver:
    """When the state of *node* is to be saved; an orderly stop saves it, too."""

    node: Node
    _not_before_s: float = 0.0

    async def look(self) -> None:
        """Save it if that is due."""
        replica, began_s = self.node.replica, trio.current_time()
        last = replica.table.last
        is_long = last - replica.snapshot_n >= max(TAIL_ENTRIES_MAX, last // TAIL_SHARE)
        if is_long and began_s >= self._not_before_s:
            # A disk that refuses it may still take smaller things.
            self._not_before_s = began_s + PAUSE_S_MAX
            await self.node.seal()
            now_s = trio.current_time()
            self._not_before_s = now_s + min(PAUSE_TIMES * (now_s - began_s), PAUSE_S_MAX)


async def save_rebuilt(node: Node, report: Report) -> None:
    """Save a state that was built from a whole long log: else the first caller waits for that."""
    if not node.replica.snapshot_n and node.replica.table.last >= TAIL_ENTRIES_MAX:
        report("saving the state, so that the next start is quick")
        # The driver has said why the disk refuses.
        with suppress(MeshError):
            await node.seal()


async def keep_saved(node: Node) -> None:
    """For as long as the node runs."""
    saver = Saver(node)
    while True:
        await trio.sleep(LOOK_S)
        # The driver has said why the disk refuses.
        with suppress(MeshError):
            await saver.look()
