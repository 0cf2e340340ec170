"""
The rules for a status that is set like any field, as by `mesh update --status`.

Such a write has no fact that explains it. It must not do what the commands refuse, or do only on
record.
"""

from __future__ import annotations

from collections.abc import Sequence

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from capability.values import Value
from mesh.core.errors import Precondition
from mesh.core.writes import Append, SetRegister, Write
from mesh.features.agents.claim_views import current_delivery
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.delivery import REVERT
from mesh.worknode.lifecycle.encoding import HISTORY
from mesh.worknode.lookup.names import short_id
from mesh.worknode.state.task_state import CANCELLED, COMPLETED, STARTED


def check_status(context: Context, task: WorknodeId, status: Value, batch: Sequence[Write]) -> None:
    """Raise Precondition if *status* would take a delivery back, or repeat a revert."""
    replica = context.node.replica
    state = replica.store.task_state(task)
    if status in {state.status, COMPLETED}:
        return
    has_fact = any(isinstance(it, Append) and it.name == HISTORY for it in batch)
    # An import dates its writes back, in order to be judged by the clock.
    is_imported = any(isinstance(it, SetRegister) and it.at_ms is not None for it in batch)
    if has_fact or is_imported:
        return
    reject_landed_revert(replica, task)
    # A mark that work has started leaves a delivery as it is.
    if status in {CANCELLED, *STARTED} or state.is_ended or current_delivery(replica, task) is None:
        return
    short = short_id(replica, task)
    raise Precondition(
        f"the work of task {short} is delivered, and a status does not take it back",
        hint=f"say what should change: mesh review {short} --reject TEXT, or mesh tell {short} "
        f"--now TEXT; or drop it: mesh cancel {short}",
    )


def reject_landed_revert(replica: Replica, task: WorknodeId) -> None:
    """Raise Precondition if *task* is a revert that has landed."""
    store = replica.store
    if store.value(task, NS_PLAIN, REVERT) is not None and store.task_state(task).result:
        short = short_id(replica, task)
        raise Precondition(
            f"{short} is a revert that has landed, and is not made twice",
            hint=f"its task lands the change again; see which one: mesh show {short}",
        )
