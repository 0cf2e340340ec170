"""
Offering a check again that has ended without a verdict on the current delivery.

Machines that cannot reach each other give their attempts the same number, so their deliveries share
one check. A validator may end it for the delivery that loses when they meet again.
"""

from __future__ import annotations

from contextlib import suppress

from mesh.core.errors import Denied
from mesh.core.writes import SetRegister
from mesh.features.agents.claim_views import current_delivery
from mesh.node.node import Node
from mesh.operations.timeslice import TimeSlices
from mesh.worknode.delivery import ATTESTED, reopened_hlc
from mesh.worknode.gates import check_id
from mesh.worknode.stage import Stage
from mesh.worknode.store import STATUS
from mesh.worknode.task_state import COMPLETED


async def reopen_missed_checks(node: Node) -> None:
    """Cost: O(tasks in review)."""
    slices = TimeSlices(node, is_background=True)
    for task in node.tasks.parked(Stage.REVIEW):
        await slices.next()
        store, delivery = node.replica.store, current_delivery(node.replica, task)
        if delivery is None or ATTESTED not in delivery.missing_as_delivered:
            continue
        check = check_id(task, delivery.attempt)
        if store.task_state(task).is_ended or not store.exists(check):
            continue
        # Once per delivery, in case a validator keeps ending it without a verdict.
        state = store.task_state(check)
        if state.status == COMPLETED and reopened_hlc(state) < delivery.hlc:
            with suppress(Denied):  # Another member's node may do it.
                await node.submit([SetRegister(check, *STATUS, "pending")])
