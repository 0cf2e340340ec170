"""What a node does by itself beside its doors: alerts, triggers, back-ups, its agents' claims."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

import trio

from mesh.core.effects import Log
from mesh.node.node import Node

#: After a mistake of ours, until it is begun anew. A guess.
AGAIN_S: Final = 10.0


async def lasting(node: Node, what: str, run: Callable[[], Awaitable[None]]) -> None:
    """Do *run* for as long as the node runs: a mistake in it is told, and ends nothing else."""
    while True:
        try:
            await run()
        except Exception as error:  # noqa: BLE001 - people and agents go on working meanwhile
            fields = (("what", what), ("error", f"{type(error).__name__}: {error}"))
            node.log(Log("error", "beside.failed", fields))
        else:
            return
        await trio.sleep(AGAIN_S)
