"""The swarms for the web UI's navigation, and the search for a tenant by a part of its name."""

from __future__ import annotations

from heapq import nsmallest
from typing import TypedDict

from capability.ids import WorknodeId
from mesh.operations.args import SwarmListArgs, TenantListArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.worknode.lookup.names import WorknodeRef, ancestors_of, reference
from mesh.worknode.lookup.unfinished import sibling_key
from mesh.worknode.swarms.tenants import require_tenants


class ListedSwarm(WorknodeRef):
    """A swarm that is in no tenant."""

    has_tenants: bool


class FoundTenants(TypedDict):
    """How many tenants match, and the first of them."""

    count: int
    tenants: list[WorknodeRef]


async def swarms(context: Context, args: SwarmListArgs) -> list[ListedSwarm]:
    """Return the first swarms in the order of the tree, without tenants. Cost: O(swarms)."""
    node = context.node
    await refresh_backlog(node, TimeSlices(node))
    store = node.replica.store
    backlog = node.tasks
    root = context.subtree(args["under"])
    own = backlog.containers.tenant_of(root)
    with_tenants = backlog.containers.with_tenants()
    outside = (it for it in backlog.containers.swarms() if not backlog.containers.is_tenant(it))
    below = (it for it in outside if root in ancestors_of(store, it))

    def position(swarm: WorknodeId) -> list[bytes]:
        return [sibling_key(store, it) for it in reversed([swarm, *ancestors_of(store, swarm)])]

    first = nsmallest(
        args["limit"], (it for it in below if backlog.containers.tenant_of(it) == own), position
    )
    return [{**reference(node.replica, it), "has_tenants": it in with_tenants} for it in first]


async def tenants(context: Context, args: TenantListArgs) -> FoundTenants:
    """Return the tenants whose names contain the text in any letter case, the closest first."""
    node = context.node
    await refresh_backlog(node, TimeSlices(node))
    swarm = context.subtree(args["under"])
    require_tenants(context.node.replica, swarm)
    text = (args["text"] or "").strip()
    rows = (
        (tenant, node.tasks.indexed_row(tenant))
        for tenant in node.tasks.containers.tenants_of(swarm)
    )
    names = ((row.swarm_title or "", tenant) for tenant, row in rows if row)
    found = [(name, tenant) for name, tenant in names if text.casefold() in name.casefold()]

    def distance(match: tuple[str, WorknodeId]) -> tuple[bool, bool, tuple[str, WorknodeId]]:
        return match[0] != text, not match[0].casefold().startswith(text.casefold()), match

    first = nsmallest(args["limit"], found, key=distance)
    return {"count": len(found), "tenants": [reference(node.replica, it) for _, it in first]}
