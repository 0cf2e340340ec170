"""The latest heartbeats of other members, including those that are not directly connected."""

from __future__ import annotations

from typing import Literal, TypedDict

from capability.ids import NodeKey
from mesh.features.access.reading import subtrees_read_by
from mesh.features.monitoring.peer_down import has_stopped
from mesh.operations.args import HeartbeatsArgs
from mesh.operations.context import Context
from mesh.worknode.system.node_profile import has_left


class Heartbeat(TypedDict):
    """
    A peer's region, its last heartbeat's age, and whether it seems alive.

    `absence` is set if the peer has stopped cleanly, or is no member any more.
    """

    node_id: str
    name: str
    region: str
    last_heard_s: float | None
    alive: bool
    absence: Literal["stopped", "removed"] | None
    reads: list[str]


async def heartbeats(context: Context, _: HeartbeatsArgs) -> list[Heartbeat]:
    beats = context.node.beats
    now = context.node.now()
    label = context.labels()
    alive = beats.alive(now)
    replica = context.node.replica
    views = {view.node: view for view in context.node.known_peers()}

    def absence(member: NodeKey) -> Literal["stopped", "removed"] | None:
        if not replica.entry_store.ledger.is_member(member) or has_left(replica.store, member):
            return "removed"
        return "stopped" if has_stopped(context.node, member, views.get(member)) else None

    return [
        {
            "node_id": author.hex(),
            "name": label(author),
            "region": beat.region,
            "last_heard_s": beats.last_heard_s(author, now),
            "alive": author in alive,
            "absence": absence(author),
            "reads": subtrees_read_by(context, author),
        }
        for author in sorted(beats.heard)
        if (beat := beats.last_beat(author)) is not None
    ]
