"""A swarm's tenants as one row, with the few that matter. Its size is the same for any number."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from heapq import nlargest
from typing import Final

from capability.ids import WorknodeId
from mesh.features.agents.usage import MICROS_PER_USD
from mesh.features.budgets.spending import tenants_at_budget, used_between
from mesh.features.reporting.problems.unserved_swarms import SwarmRef, swarm_ref
from mesh.features.reporting.progress.tenants import TenantWait, wait_of
from mesh.features.runs.groups import swarm_in
from mesh.features.runs.worker_list import workers_for
from mesh.operations.context import Context
from mesh.operations.timeslice import query_slices, refresh_backlog
from mesh.operations.token_scope import is_within
from mesh.worknode.lookup.names import WorknodeRef, reference
from mesh.worknode.swarms.tenants import tenancy_of

#: How many tenants a row names for each reason: failures, the budget, open tasks and the cost.
NAMED_PER_REASON: Final = 3
ROWS_MAX: Final = 20


class NotableTenant(WorknodeRef):
    """A tenant that stands out. `cost_usd` is that of the period, with estimates."""

    open: int
    running: int
    cost_usd: float
    wait: TenantWait | None
    #: Whether a worker has paused its tasks, because they keep failing.
    is_failing: bool


class TenantsRow(SwarmRef):
    """
    The tenants of one swarm.

    Attributes:
        count: How many it has, of which `active` have open tasks.
        at_budget: How many have used up their budgets.
        failing: How many a worker is known to have paused.
        running_max: How many tasks each may run at once, unless it has a limit of its own.
    """

    count: int
    active: int
    at_budget: int
    failing: int
    running_max: int | None
    notable: list[NotableTenant]


async def tenant_rows(
    context: Context, root: WorknodeId, since_ms: int, until_ms: int
) -> list[TenantsRow]:
    """Return a row for each swarm with tenants at or below *root*. Cost: O(tenants and runs)."""
    node = context.node
    slices = query_slices(node)
    await refresh_backlog(node, slices)
    swarms = [
        it for it in node.tasks.containers.with_tenants() if is_within(node.replica.store, it, root)
    ]
    used = used_between(node, since_ms - 1, until_ms) if swarms else {}
    costs = {item: amounts.by_unit()["cost_micros"] for item, amounts in used.items()}
    rows = []
    for swarm in swarms[:ROWS_MAX]:
        await slices.next()
        rows.append(_row(context, swarm, costs))
    return rows


def _row(context: Context, swarm: WorknodeId, costs: Mapping[WorknodeId, int]) -> TenantsRow:
    node = context.node
    backlog = node.tasks
    tenants = backlog.containers.tenants_of(swarm)
    open_counts = Counter(tenant for tenant in tenants for _ in backlog.links.open_below(tenant))
    own_costs = +Counter({tenant: costs.get(tenant, 0) for tenant in tenants})
    at_budget = tenants_at_budget(node, swarm)
    paused = (key for _, it in workers_for(context, swarm) for key in it.status.paused_groups)
    failing = set(tenants).intersection(map(swarm_in, paused))

    def most(among: Iterable[WorknodeId], by: Counter[WorknodeId]) -> list[WorknodeId]:
        return nlargest(NAMED_PER_REASON, among, key=lambda tenant: (by[tenant], tenant))

    named = [
        *most(failing, open_counts),
        *most(at_budget, open_counts),
        *most(open_counts, open_counts),
        *most(own_costs, own_costs),
    ]
    tenancy = tenancy_of(node.replica.store, swarm)
    return {
        **swarm_ref(context, swarm),
        "count": len(tenants),
        "active": len(open_counts),
        "at_budget": len(at_budget),
        "failing": len(failing),
        "running_max": tenancy.running if tenancy else None,
        "notable": [
            {
                **reference(node.replica, tenant),
                "open": open_counts[tenant],
                "running": backlog.slots.running(tenant),
                "cost_usd": own_costs[tenant] / MICROS_PER_USD,
                "wait": wait_of(context, tenant),
                "is_failing": tenant in failing,
            }
            for tenant in dict.fromkeys(named)
        ],
    }
