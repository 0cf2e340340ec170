"""What a loop learns about its machine's rights, so that it pauses and resumes with them."""

from __future__ import annotations

from typing import TypedDict

from capability.bodies import MEMBER
from capability.ids import WorknodeId
from capability.permissions import CLAIM
from mesh.engine.hello import is_member
from mesh.features.agents.authority import granted_within
from mesh.operations.context import Context
from mesh.worknode.lookup.names import path_of
from mesh.worknode.system.folders import is_created_in


class Rights(TypedDict):
    """`grants` changes when the machine gets a grant. `lost` is why its loop must pause, if so."""

    grants: int
    lost: str | None


def rights_of(context: Context, under: WorknodeId) -> Rights:
    """Describe the rights of the caller, which serves the tasks below *under*."""
    node = context.node
    store = node.replica.store
    held = node.replica.entry_store.ledger.grants_held(node.node_key)
    # A node issues the grants of its sessions itself.
    grants = [it.confers for it in held if it.confers and it.confers.akind == MEMBER]
    # A former member cannot get rights back while it runs, so its loop ends with an error.
    if granted_within(context, CLAIM, under) or not is_member(
        node.replica, node.node_key, node.now()
    ):
        return Rights(grants=len(grants), lost=None)
    scopes = (scope for grant in grants if grant.perms & CLAIM for scope in grant.scopes)
    had_any = any(
        is_created_in(store, it, under) or is_created_in(store, under, it) for it in scopes
    )
    why = f"its machine has lost the right to claim tasks in {path_of(node.replica, under)}"
    return Rights(grants=len(grants), lost=why if had_any else None)
