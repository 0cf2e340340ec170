"""The view of one tenant: its spending, and why its tasks wait."""

from __future__ import annotations

from typing import TypedDict

from capability.ids import TRASH, WorknodeId
from mesh.features.budgets.spending import spending_on
from mesh.features.policy.rates import rate_text
from mesh.features.policy.tenants import require_tenant
from mesh.features.tasks.claiming.rates import ReachedRates
from mesh.features.tasks.claiming.reserves import Reserves
from mesh.features.tree.task_history import Costs, costs_of
from mesh.operations.args import TenantShowArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.worknode.decisions import stops
from mesh.worknode.items.view import WorknodeSummary
from mesh.worknode.lookup.names import title_of
from mesh.worknode.swarms.tenants import tenancy_of, tenant_of


class TenantWait(TypedDict):
    """Why a tenant starts no further task: a `code` for programs, and a `message` for people."""

    code: str
    message: str


class TenantView(WorknodeSummary, Costs):
    """A tenant's item, with its limits and their use."""

    running: int
    running_max: int | None
    wait: TenantWait | None
    #: The message of `wait`.
    why: str | None


class Role(TypedDict, total=False):
    """What `mesh show` adds for a swarm with tenants, and for a tenant or an item in one."""

    tenants: dict[str, int | None]
    tenant: str


def role(context: Context, item: WorknodeId) -> Role:
    backlog = context.node.tasks
    replica = context.node.replica
    if tenancy := tenancy_of(replica.store, item):
        return {
            "tenants": {
                "count": len(backlog.containers.tenants_of(item)),
                "running_max": tenancy.running,
            }
        }
    tenant = tenant_of(replica.store, item)
    return {} if tenant is None else {"tenant": title_of(replica, tenant)}


async def show(context: Context, args: TenantShowArgs) -> TenantView:
    node = context.node
    await refresh_backlog(node, TimeSlices(node))
    tenant = require_tenant(context, context.subtree(args["under"]), args["name"])
    costs = await costs_of(context, tenant, may_wait=True)
    wait = wait_of(context, tenant)
    return {
        **context.response(tenant),
        **costs,
        "running": node.tasks.slots.running(tenant),
        "running_max": node.tasks.slots.of(tenant),
        "wait": wait,
        "why": wait["message"] if wait else None,
    }


def wait_of(context: Context, tenant: WorknodeId) -> TenantWait | None:
    """Return what would keep a new task of *tenant* from starting, the most lasting cause first."""
    node = context.node
    if node.replica.store.parent(tenant) == TRASH:
        return TenantWait(code="archived", message="it is archived")
    if stop := node.tasks.barrier(tenant, stops.OFFER):
        code = "paused" if isinstance(stop.stop, stops.PAUSES) else stop.rule.stage.value
        subject = "it" if stop.item == tenant else "an item above it"
        return TenantWait(code=code, message=f"{subject} is {code}")
    for spending in spending_on(node, tenant):
        if spending.is_exhausted and spending.subtree == tenant:
            return TenantWait(code="budget", message="its budget is used up")
        if spending.is_exhausted:
            return TenantWait(code="swarm_budget", message="a budget above it is used up")
    if Reserves(node).lack_below(tenant):
        return TenantWait(code="budget", message="too little is left of its budget for its tasks")
    if rate := ReachedRates(context, heeds_turns=False).on(tenant):
        if rate.subtree == tenant:
            return TenantWait(code="rate", message=f"it has reached its rate of {rate_text(rate)}")
        return TenantWait(code="swarm_rate", message="a rate above it is reached")
    if tenant in node.tasks.slots.full():
        message = f"it is running as many tasks as it may: {node.tasks.slots.of(tenant)}"
        return TenantWait(code="running", message=message)
    return None
