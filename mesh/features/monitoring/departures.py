"""Peers that are not expected back: they raise no alert, and are taken off the peer list."""

from __future__ import annotations

from typing import Final

from capability.ids import NodeKey
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.replica.transient import forgotten, is_ephemeral
from mesh.swarm.heartbeats import MISSED_MIN

#: The interval between passes over the peer list.
PRUNE_S: Final = 1.0


def departed(node: Node) -> set[NodeKey]:
    """
    Return the disconnected peers that are not expected to come back.

    These are unresponsive short-lived machines (such as CI runners), and peers that were removed
    everywhere with `mesh forget --everywhere`.
    """
    replica, beats, now = node.replica, node.beats, node.now()
    absent = [view for view in node.known_peers() if view.node and view.state != "connected"]
    forgotten_ms = forgotten(replica) if absent else {}
    peers = set()
    for view in absent:
        beat, heard_s = beats.last_beat(view.node), beats.last_heard_s(view.node, now)
        # A peer whose heartbeats still arrive through other nodes merely has no direct link.
        timeout_s = MISSED_MIN * (beat.beat_ms if beat else beats.beat_ms) / 1000
        is_unresponsive = view.state == "waiting" and (heard_s is None or heard_s > timeout_s)
        seen_ms = view.last_seen_ms if heard_s is None else now.wall_ms - 1000 * heard_s
        if (is_unresponsive and is_ephemeral(replica, view.node)) or forgotten_ms.get(
            view.node, -1
        ) > seen_ms:
            peers.add(view.node)
    return peers


async def prune_peers(node: Node) -> None:
    """Keep removing peers that will not come back from the peer list, until cancelled."""

    async def step() -> None:
        await node.settled()
        for peer in sorted(departed(node)):
            await node.forget(peer)

    await poll(node, "peers", step, PRUNE_S, starts_now=True)
