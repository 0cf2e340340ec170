"""Catching up with the peers before a push, so that a lander hears of a cancellation in time."""

from __future__ import annotations

from typing import Any, Final, TypedDict, cast

import trio

from mesh.node.node import Node
from mesh.operations.args import LandingSyncArgs
from mesh.operations.context import Context

_POLL_S: Final = 0.02


class CaughtUp(TypedDict):
    """The number of peers whose writes, up to the time of the call, this node is known to have."""

    peers: int


async def sync(context: Context, args: LandingSyncArgs) -> CaughtUp:
    """Wait until each connected peer has been found equal once. Being offline is no error."""
    node = context.node
    equal = set[str]()
    if not context.is_running or not node.known_peers():
        return {"peers": 0}
    deadline_ms = node.now().mono_ms + int(1_000 * args["timeout"])
    with trio.move_on_after(args["timeout"]):
        await node.sync_now()
        while True:
            # On a busy mesh, the peers may never all be equal at the same moment.
            peers = cast("list[dict[str, Any]]", node.status()["peers"])
            connected = {peer["node_id"]: peer for peer in peers if peer["state"] == "connected"}
            equal.update(key for key, peer in connected.items() if peer["in_sync"])
            if equal >= connected.keys() and (equal or not _may_connect(node, deadline_ms)):
                break
            await trio.sleep(_POLL_S)
    return {"peers": len(equal)}


def _may_connect(node: Node, deadline_ms: int) -> bool:
    """Return whether a peer is being dialled, or will be before the monotonic time given."""
    return any(
        peer.state == "dialing" or (peer.next_ms is not None and peer.next_ms < deadline_ms)
        for peer in node.known_peers()
        if not peer.refused
    )
