"""Supervision of a node's background services: alerts, triggers, backups and claim cleanup."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

import trio

from mesh.core.effects import Log
from mesh.node.node import Node

#: The delay before restarting a service after an internal error. An estimate.
RESTART_DELAY_S: Final = 10.0


async def run_with_restart(node: Node, name: str, run: Callable[[], Awaitable[None]]) -> None:
    """Run the background service *run*; after an error, log it and restart the service later."""
    while True:
        try:
            await run()
        except Exception as error:  # noqa: BLE001 - people and agents go on working meanwhile
            fields = (("what", name), ("error", f"{type(error).__name__}: {error}"))
            node.log(Log("error", "beside.failed", fields))
        else:
            return
        await trio.sleep(RESTART_DELAY_S)
