"""
Tenants that have used up their budget or rate: how searches and counts pass over them.

A tenant's limit has no shares for machines that are apart, since those of thousands of tenants
would not fit into a heartbeat.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache, partial
from typing import Final

from capability.ids import WorknodeId
from mesh.features.budgets.spending import spending_on, tenants_at_budget
from mesh.features.policy.starts import Starts, rate_of
from mesh.node.node import Node

#: A used-up budget is read again after this fraction of its period, within these bounds. Finding
#: the exact time at which it has room would cost O(runs of the period). Guesses.
REST_PER_PERIOD: Final = 0.01
REST_MS_MIN: Final = 1_000
REST_MS_MAX: Final = 60_000


def waits_for_tenant_budget(node: Node) -> Callable[[WorknodeId], bool]:
    """Return a test of whether a free task's tenant is at its budget. Use it for one query only."""
    at_budget = cache(partial(tenants_at_budget, node))

    def waits(task: WorknodeId) -> bool:
        queued = node.tasks.order.tenant_queues.queued(task)
        if queued is None or queued.line.is_exempt:
            return False
        return queued.tenant in at_budget(queued.line.swarm)

    return waits


def rest_if_at_limit(node: Node, tenant: WorknodeId) -> bool:
    """
    Let a tenant rest if only time, or a change in it or in its swarm, can give it room.

    Return whether it rests. An item that is no tenant never does.
    """
    if not node.tasks.containers.is_tenant(tenant):
        return False
    rate = rate_of(node.replica.store, tenant)
    until_ms = 0 if rate is None else Starts.of(node).room_at_ms(rate)
    for spending in spending_on(node, tenant)[:1]:
        if spending.subtree == tenant and spending.share >= 1 and not spending.is_provisional:
            period_s = spending.budget.period_s
            rest_ms = REST_MS_MAX if period_s is None else int(1_000 * period_s * REST_PER_PERIOD)
            rest_ms = min(max(rest_ms, REST_MS_MIN), REST_MS_MAX)
            until_ms = max(until_ms, node.now().wall_ms + rest_ms)
    if until_ms:
        node.tasks.order.tenant_queues.rest(tenant, until_ms)
    return bool(until_ms)
