"""A task whose claim, step or result is parked here is not free, though the replica shows it so."""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from mesh.features.agents.principals import display_name
from mesh.operations.context import Context
from mesh.replica.rights import parked_claimant
from mesh.worknode.lifecycle.obstacles import Obstacle, WaitReason

CLOCK_HINT: Final = "correct the wrong clock; `mesh doctor` says which one it is"


def parked_obstacle(context: Context, task: WorknodeId) -> Obstacle | None:
    node = context.node
    if not node.replica.table.parked:
        return None
    claimant = parked_claimant(node.replica, task, node.now().wall_ms)
    if claimant is None:
        return None
    why = (
        f"has been claimed by {display_name(context, claimant)}, whose clock is over a minute "
        "ahead of this machine's"
    )
    return Obstacle(WaitReason.CLOCK, why)
