"""
On a restricted member, a run below a hard budget that it cannot add up needs a recent yes.

The node refers such runs to a full reader every second, which is as often as other nodes hear of
each other's running totals. In between, it adds its own spending to what that reader last counted
elsewhere.
"""

from __future__ import annotations

from typing import Final

import trio
from attrs import evolve

from capability.ids import WorknodeId
from mesh.features.budgets.budget_shares import Share, silence_s_max
from mesh.features.budgets.spending import Spending, hard_spending, is_hard
from mesh.features.tasks.claiming.hard_budgets import is_free
from mesh.features.tasks.claiming.referrals import Decisions, has_unseen_caller
from mesh.features.tasks.claiming.reserves import Reserves
from mesh.node.node import Node
from mesh.operations import provisional
from mesh.operations.context import Context
from mesh.replica.rights import may_read, reads_all
from mesh.swarm.referrals import Purpose, Verdict

RENEWAL_S: Final = 1.0
#: A yes lasts this long at most. That is enough to find a link silent, and to ask another reader.
YES_S_MAX: Final = 10.0
_USED_UP: Final = "a budget is used up, with what was spent outside this machine's subtree"
_STOPS: Final = {Verdict.BUDGET: _USED_UP, Verdict.PAUSED: "a person has paused its caller"}


def _unseen_budgets(context: Context, task: WorknodeId) -> list[Spending]:
    node = context.node
    wall_ms = node.now().wall_ms
    budgets = () if is_free(context, task) else hard_spending(node, task)
    return [it for it in budgets if not may_read(node.replica, node.node_key, it.subtree, wall_ms)]


def why_unrenewed(context: Context, task: WorknodeId) -> str | None:
    """Return why this node's run of *task* must stop for something that it cannot see."""
    node = context.node
    if reads_all(node.replica, node.node_key, node.now().wall_ms):
        return None
    decisions = node.services.get(Decisions)
    if task in decisions.stopped:
        return _STOPS[decisions.stopped[task]]
    budgets = _unseen_budgets(context, task)
    is_callers = task in decisions.renewed_s and has_unseen_caller(node, node.node_key, task)
    if not (budgets or is_callers):
        return None
    # The run may be older than the budget, or than this process.
    renewed_s = decisions.renewed_s.setdefault(task, trio.current_time())
    if trio.current_time() > renewed_s + min(YES_S_MAX, silence_s_max(node, node.node_key)):
        return "no full reader has renewed its yes for a hard budget above this machine's subtree"
    for spending in budgets:
        if amounts := decisions.elsewhere.get(spending.subtree):
            whole = evolve(spending, shares=(Share(node.node_key, 0, amounts),))
            is_used_up = whole.taken(counts_runs=False) >= 1
            if is_used_up and not Reserves(node).has_just_fitted(task, whole):
                return _USED_UP
    return None


async def renew(node: Node) -> list[WorknodeId]:
    """Refer the runs that need it, and return those that must stop."""
    await node.settled()
    if reads_all(node.replica, node.node_key, node.now().wall_ms):
        return []
    context = Context(node, is_running=True)
    decisions = node.services.get(Decisions)
    tasks = [
        task
        for task in node.tasks.claims_of(node.node_key)
        if is_hard(node.replica.store, task) or has_unseen_caller(node, node.node_key, task)
    ]
    kept = {*tasks, *node.tasks.promised}
    decisions.renewed_s = {it: at_s for it, at_s in decisions.renewed_s.items() if it in kept}
    if not tasks:
        decisions.stopped = {}
        return []
    verdicts = await decisions.ask(node, Purpose.RENEW, tasks)
    decisions.stopped = {task: it for task, it in verdicts.items() if it in _STOPS}
    for task in tasks:
        if verdicts[task] is Verdict.YES:
            decisions.renewed_s.pop(task, None)
    with provisional.readings():
        return [task for task in tasks if why_unrenewed(context, task)]
