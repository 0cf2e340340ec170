"""
Keyed children that only ended tasks have awaited, and that those tasks' limits hold back.

An ended task waits for its keyed children before its hook runs or its lock passes on. If its own
budget or pause holds such a child, it would wait for ever, and to let the child run would spend
what the limit forbids. So the child is cancelled, until another caller asks for it.
"""

from __future__ import annotations

from capability.ids import WorknodeId
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.worknode.decisions import stops
from mesh.worknode.items.task_families import callers_of, parts_of
from mesh.worknode.lifecycle.stage import END_STAGES
from mesh.worknode.resumption.made_tasks import awaited_tasks
lazy from mesh.features.budgets.spending import spending_on
lazy from mesh.features.tasks.batches.mapped_tasks import cancel_for_limit
lazy from mesh.features.tasks.claiming.hard_budgets import reached_limits
lazy from mesh.features.tasks.claiming.reserves import Reserves


async def cancel_held_children(node: Node) -> None:
    """Cost: O(ended tasks that wait for another), and O(its children) for each that is held."""
    for task, first in node.tasks.waiting_for_others(node.now().wall_ms):
        if _is_held_in_vain(node, first):
            store = node.replica.store
            records = (store.worknodes[it] for it in (task, *parts_of(store, task)))
            awaited = {child for record in records for child in awaited_tasks(record)}
            held = [child for child in sorted(awaited) if _is_held_in_vain(node, child)]
            await cancel_for_limit(Context(node, is_running=True), held)


def _is_held_in_vain(node: Node, child: WorknodeId) -> bool:
    now_ms = node.now().wall_ms
    callers = callers_of(node.replica.store, child)
    stages = [caller and node.tasks.stage(caller, now_ms) for caller in callers]
    is_wanted = not stages or any(stage not in END_STAGES.values() for stage in stages)
    return not is_wanted and node.tasks.may_go_on(child) and _is_held_by_callers(node, child)


def _is_held_by_callers(node: Node, child: WorknodeId) -> bool:
    holding = node.tasks.holding(child)
    stop = node.tasks.barrier(child, stops.OFFER, stops.Braked, stops.Paused)
    if stop is not None and stop.item in holding:
        return True
    budgets = (it for it in spending_on(node, child) if it.subtree in holding)
    if any(spending.is_exhausted for spending in budgets):
        return True
    lack = Reserves(node).lasting_lack(child)
    if lack is not None and lack.spending.subtree in holding:
        return True
    return any(head != child for _, head in reached_limits(node, child))
