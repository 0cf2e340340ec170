"""
The tasks that a revocation concerns, although their own writes stay valid.

Workers would run the open tasks that a revoked member wrote. Done tasks may have used its results.
"""

from __future__ import annotations

from typing import Final

import trio

from capability.ids import WorknodeId
from mesh.core.errors import Denied
from mesh.features.access import revocation
from mesh.features.policy.authorship import texts_of
from mesh.features.tasks.managing.pause import pause
from mesh.features.tasks.outcomes.lost_results import built_on
from mesh.operations.args import RevokeArgs
from mesh.operations.context import Context
from mesh.worknode.lookup.names import WorknodeRef, ancestors_of, reference
from mesh.worknode.syntax.text import id_text

_CHECKPOINT_TASKS: Final = 100


class RevokeResult(revocation.RevokeResult):
    """A revocation, with the open `tasks` whose instructions the removed members wrote."""

    tasks: list[WorknodeRef]
    paused: bool
    #: The done tasks that have built on a result which becomes invalid.
    built_on: list[WorknodeRef]


async def revoke(context: Context, args: RevokeArgs) -> RevokeResult:
    await context.node.settled()
    users = built_on(context.node, revocation.extent_of(context, args).entries)
    named = [reference(context.node.replica, task) for task in users]
    result = await revocation.revoke(context, args)
    tasks = await _written_by(
        context, {bytes.fromhex(member["node_id"]) for member in result["out"]}
    )
    is_paused = result["done"] and args["pause"]
    for task in tasks if is_paused else ():
        await pause(context, {"now": False, "node": id_text(task)})
    listed = [reference(context.node.replica, task) for task in tasks]
    return {**result, "tasks": listed, "paused": is_paused, "built_on": named}


def require_removed(result: revocation.RevokeResult) -> None:
    """Raise Denied if the named member keeps its access. What was revoked stays revoked."""
    named = next((it for it in result["staying"] if it["node_id"] == result["node_id"]), None)
    if named is None:
        return
    message = f"{named['name']} is still a member: this node could revoke only some of its grants"
    if others := [it["name"] for it in result["staying"] if it is not named]:
        message += f"; of those that it has admitted, these stay too: {', '.join(others)}"
    raise Denied(message, hint=named["hint"])


async def _written_by(context: Context, members: set[bytes]) -> list[WorknodeId]:
    backlog = context.node.tasks
    found = []
    backlog.refresh()
    for number, task in enumerate(list(backlog.open()) if members else (), 1):
        replica = context.node.replica
        items = (task, *(a for a in ancestors_of(replica.store, task) if a != replica.store.root))
        texts = (
            text for item in items for text in texts_of(replica, item, is_context=item != task)
        )
        if any(text.signer in members for text in texts):
            found.append(task)
        if number % _CHECKPOINT_TASKS == 0:
            await trio.lowlevel.checkpoint()
    return found
