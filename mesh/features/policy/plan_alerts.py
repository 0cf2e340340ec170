"""Ending the alerts about plan violations when their cause has ended."""

from __future__ import annotations

from contextlib import suppress

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, NS_SELF
from capability.permissions import WRITE
from crdt.classes import define, field
from mesh.core.errors import Denied
from mesh.core.writes import SetRegister
from mesh.features.agents.authority import permission_filter
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import is_archived
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.state.store import STATUS
from mesh.worknode.syntax.text import id_bytes, to_json
from mesh.worknode.system.folders import ALERTS, items_in
lazy from mesh.features.policy.plans import ABOUT, CAUSE, plan_at

#: In these stages a task has no change that breaks its plan.
_PAST: frozenset[Stage] = frozenset({Stage.REVIEW, Stage.LANDING, Stage.DONE, Stage.CANCELLED})


@define(eq=False)
class _Settled:
    """The alerts that need no second look: those that are over, or about something else."""

    alerts: set[WorknodeId] = field(factory=set)


async def end_plan_alerts(node: Node) -> None:
    """End each alert whose task has gone on, or whose plan has ended or now allows the file."""
    store = node.replica.store
    settled = node.services.get(_Settled).alerts
    may_write = None
    for alert in sorted(set(items_in(store, ALERTS)) - settled):
        fields = read_fields(node.replica, alert)
        about = str(fields.register(NS_SELF, "about"))
        plan = id_bytes(about.removeprefix(ABOUT)) if about.startswith(ABOUT) else None
        if plan is None or fields.register(*STATUS) == "over":
            settled.add(alert)
        elif _has_ended(node, alert, plan):
            may_write = may_write or permission_filter(Context(node, is_running=True), WRITE)
            if may_write(alert):
                with suppress(Denied):
                    await node.submit([SetRegister(alert, *STATUS, "over")])


def _has_ended(node: Node, alert: WorknodeId, plan_id: WorknodeId) -> bool:
    replica = node.replica
    subtree = node.replica.store.parent(plan_id)
    if subtree is None:
        return False
    plan = None if is_archived(replica.store, plan_id) else plan_at(replica, subtree)
    if plan is None:
        return True
    match to_json(read_fields(replica, alert).register(NS_PLAIN, CAUSE)):
        case [str(task_text), str(path), [*names]]:
            task = id_bytes(task_text) or subtree
            is_allowed = bool(path) and not plan.violation(
                path, frozenset(map(str, names)), is_committed=False
            )
        case _:
            task = subtree
            is_allowed = False
    return is_allowed or node.tasks.stage(task, node.now().wall_ms) in _PAST
