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
from mesh.features.budgets.spending import Spending, spending_on, tenants_at_budget
from mesh.features.policy.starts import Starts, rate_of
from mesh.features.tasks.claiming.reserves import LOOKED_AT_MAX, Lack, Reserves
from mesh.node.node import Node

#: A used-up budget is read again after this fraction of its period, within these bounds. Finding
#: the exact time at which it has room would cost O(runs of the period). Guesses.
REST_PER_PERIOD: Final = 0.01
REST_MS_MIN: Final = 1_000
REST_MS_MAX: Final = 60_000


def waits_for_tenant_budget(node: Node) -> Callable[[WorknodeId], bool]:
    """Return a test of whether a free task's tenant is at its budget. Use it for one query only."""
    at_budget = cache(partial(tenants_at_budget, node))
    lack_of = cache(partial(_lack_of, Reserves(node)))

    def waits(task: WorknodeId) -> bool:
        queued = node.tasks.order.tenant_queues.queued(task)
        if queued is None or queued.line.is_exempt:
            return False
        return queued.tenant in at_budget(queued.line.swarm) or bool(lack_of(queued.tenant))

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
            until_ms = max(until_ms, node.now().wall_ms + _rest_ms(spending))
    if until_ms:
        node.tasks.order.tenant_queues.rest(tenant, until_ms)
    return bool(until_ms)


def rest_if_without_room(reserves: Reserves, tenant: WorknodeId) -> bool:
    """Like `rest_if_at_limit`, if too little is left of its budget for each of its tasks."""
    node = reserves.node
    lack = _lack_of(reserves, tenant) if node.tasks.containers.is_tenant(tenant) else None
    if lack is not None:
        node.tasks.order.tenant_queues.rest(tenant, node.now().wall_ms + _rest_ms(lack.spending))
    return lack is not None


def _lack_of(reserves: Reserves, tenant: WorknodeId) -> Lack | None:
    # Among more tasks, a cheaper one could be overlooked.
    has_few = reserves.node.tasks.links.open_count(tenant) <= LOOKED_AT_MAX
    return reserves.lack_below(tenant) if has_few else None


def _rest_ms(spending: Spending) -> int:
    period_s = spending.budget.period_s
    rest_ms = REST_MS_MAX if period_s is None else int(1_000 * period_s * REST_PER_PERIOD)
    return min(max(rest_ms, REST_MS_MIN), REST_MS_MAX)
