"""The latest heartbeats of other members, including those that are not directly connected."""

from __future__ import annotations

from typing import TypedDict

from mesh.operations.args import HeartbeatsArgs
from mesh.operations.context import Context


class Heartbeat(TypedDict):
    """A peer's region, its last heartbeat's age, and whether it seems alive."""

    node_id: str
    name: str
    region: str
    last_heard_s: float | None
    alive: bool


async def heartbeats(context: Context, _: HeartbeatsArgs) -> list[Heartbeat]:
    beats = context.node.beats
    now = context.node.now()
    label = context.labels()
    alive = beats.alive(now)
    return [
        {
            "node_id": author.hex(),
            "name": label(author),
            "region": beat.region,
            "last_heard_s": beats.last_heard_s(author, now),
            "alive": author in alive,
        }
        for author in sorted(beats.heard)
        if (beat := beats.last_beat(author)) is not None
    ]
