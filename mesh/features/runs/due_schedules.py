"""
Keeps a worker with `until_empty` running while a schedule is about to create a task for it.

After a start, triggers wait for what other nodes have done, and then for this node's turn. A
program that is started once a day would otherwise always end before its schedule has fired.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.core.errors import DamagedRecord
from mesh.core.writes import AddToSet, Move
from mesh.features.policy.trigger_suspension import why_suspended
from mesh.features.tasks.claiming.eligibility import Eligibility, TaskFilter
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.triggers.due import due_causes, lacking_effects
from mesh.triggers.effects import Effect, creates_tasks, task_id_of
from mesh.triggers.trigger import Trigger, read_trigger
from mesh.worknode.lookup.names import ancestors_of

#: How long workers wait for a firing that is due. The wait needs a limit, since a quota or a
#: missing permission may prevent the firing permanently. This covers the wait after a start and the
#: turns of four other nodes, and ends before the next minute's firing.
FIRING_WAIT_MS_MAX: Final = 35_000


@define(eq=False)
class AwaitedFirings:
    """For each task that is due, when a worker of this node began to wait, in monotonic ms."""

    since_ms: dict[WorknodeId, int] = field(factory=dict)


def is_task_due(context: Context, task_filter: TaskFilter) -> bool:
    """
    Whether a schedule is about to create a task that *task_filter* may select.

    Cost: O(schedules), so ask only once no task is left.
    """
    node = context.node
    now_ms = node.now().mono_ms
    awaited = context.services.get(AwaitedFirings)
    due = list(_due_tasks(node))
    lacking = {task.node for task in due}
    awaited.since_ms = {task: ms for task, ms in awaited.since_ms.items() if task in lacking}
    waits_ms = [
        now_ms - awaited.since_ms.setdefault(task.node, now_ms)
        for task in due
        if _may_select(context, task_filter, task)
    ]
    return any(wait_ms < FIRING_WAIT_MS_MAX for wait_ms in waits_ms)


def _due_tasks(node: Node) -> Iterator[Effect]:
    for item in list(node.tasks.triggers.schedules()):
        trigger = read_trigger(node.replica, item)
        if trigger is None or trigger.type != "cron" or not creates_tasks(trigger):
            continue
        try:
            yield from _due_tasks_of(node, trigger)
        except DamagedRecord:
            raise
        except Exception:  # noqa: BLE001, S112 - it cannot fire, and the controller logs why
            continue


def _due_tasks_of(node: Node, trigger: Trigger) -> Iterator[Effect]:
    if why_suspended(node, trigger):
        return
    now_ms = node.now().wall_ms
    for cause in due_causes(trigger, now_ms):
        lacking, _ = lacking_effects(node.replica, node.tasks, trigger, cause, now_ms)
        task = task_id_of(node.replica.store, trigger, cause)
        yield from (effect for effect in lacking if effect.node == task)


def _may_select(context: Context, task_filter: TaskFilter, task: Effect) -> bool:
    """Judge by the task's place and skills. Other conditions need a task that exists."""
    parent = next((write.parent for write in task.writes if isinstance(write, Move)), task.place)
    lineage = (parent, *ancestors_of(context.node.replica.store, parent))
    eligibility = Eligibility(context, task_filter)
    under = eligibility.under
    if (under is not None and under not in lineage) or not context.can_see(parent):
        return False
    additions = (write for write in task.writes if isinstance(write, AddToSet))
    return eligibility.has_skills({str(it.value) for it in additions if it.name == "skills"})
