"""Telling a lander when to read its queue again, so that it need not poll."""

from __future__ import annotations

from typing import Final, TypedDict

import trio

from mesh.features.agents.claim_views import is_lease_expired
from mesh.features.landing import reverts
from mesh.features.landing.queue_index import QueueIndex
from mesh.features.landing.role import VIA_MESH, Role
from mesh.operations.args import LandingWatchArgs
from mesh.operations.context import Context

#: Commits within this time are handled together.
_DEBOUNCE_S: Final = 0.03
#: How often the leases of claimed deliveries are looked at, since no commit tells of their end.
_LEASES_S: Final = 1.0


class QueueChanges(TypedDict):
    """The number of changes that a watch has told of so far."""

    changes: int


async def watch(context: Context, args: LandingWatchArgs) -> QueueChanges:
    """Emit an item at once, and one after each change. Cost of a commit: O(claimed deliveries)."""
    node = context.node
    told = None
    changes = 0
    if not (context.has_listener and context.is_running):
        return {"changes": changes}
    with trio.move_on_after(args["seconds"]):
        while True:
            change = node.next_change
            await node.settled()
            index = QueueIndex.of(node)
            claimed = index.claimed()
            state = (
                [index.changes[key] for key in (None, args["branch"], args["instead_of"])],
                [task for task in claimed if is_lease_expired(context, task)],
                await reverts.due(context, args),
                args["via"] == VIA_MESH
                and Role(context, args["repository"] or "", args["branch"]).view(),
            )
            if state != told:
                changes = changes + (told is not None)
                told = state
                await context.emit({"changes": changes})
            with trio.move_on_after(_LEASES_S if claimed else args["seconds"]):
                await change.wait()
            await trio.sleep(_DEBOUNCE_S)
    return {"changes": changes}
