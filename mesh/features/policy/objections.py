"""Objections to an approved delivery: a gate that it has not passed, or a revoked deliverer."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.ids import WorknodeId
from capability.permissions import CLAIM
from crdt.cells import dot_entry
from crdt.classes import frozen
from crdt.hlc import milliseconds
from mesh.features.access.rights import has_lost_permission
from mesh.features.agents.claim_views import current_delivery
from mesh.features.policy.gates import gates_of
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.replica.state.causality import has_seen
from mesh.worknode.decisions.approval import verdicts_required_by
from mesh.worknode.lifecycle.deliveries import Delivery
from mesh.worknode.lifecycle.delivery import ATTESTED, OVERRIDE, REVIEWED, Verdict
from mesh.worknode.lifecycle.gates import Gate
from mesh.worknode.lifecycle.stage import Stage

_REVOKED: Final = "revoked"


@frozen
class Objection:
    """A reason to review a delivery again. A hold lists the `key`, so that it is raised once."""

    key: str
    needs: tuple[Verdict, ...]
    reason: str


def is_approved_by_person(delivery: Delivery, *, after: str | None = None) -> bool:
    """Return whether a person approved a delivery; with *after*, since a hold with that key."""
    hold = delivery.hold
    if after is not None and (hold is None or hold.missing or after not in hold.keys):
        return False
    return any(name in delivery.approvals for name in (REVIEWED, OVERRIDE))


def objections_to(context: Context, task_id: WorknodeId) -> Iterator[Objection]:
    """Yield what must be reviewed before a task in the stage `landing` is pushed."""
    node = context.node
    replica = context.node.replica
    delivery = current_delivery(replica, task_id)
    if delivery is None or node.tasks.stage(task_id, node.now().wall_ms) is not Stage.LANDING:
        return
    # A grant that has merely expired since, like that of a CI job, casts no doubt on the work.
    is_revoked = has_lost_permission(
        replica, dot_entry(delivery.dot), task_id, CLAIM, at_ms=milliseconds(delivery.hlc)
    )
    if is_revoked and not is_approved_by_person(delivery, after=_REVOKED):
        by = f"{delivery.document.get('by')!s:.100}"
        yield Objection(_REVOKED, (REVIEWED,), f"{by}, who delivered it, has been revoked")
    if OVERRIDE in delivery.approvals:
        return
    for gate in gates_of(context, task_id):
        key = f"gate {gate.hlc}"
        is_rerun = delivery.hold is not None and key in delivery.hold.keys
        needs = tuple(
            name
            for name in verdicts_required_by(gate)
            if name not in delivery.approvals
            or (name == ATTESTED and not is_rerun and not _validator_knew(replica, delivery, gate))
        )
        if needs:
            yield Objection(key, needs, f"it was delivered without the new gate {gate.name}")


def _validator_knew(replica: Replica, delivery: Delivery, gate: Gate) -> bool:
    verdict = delivery.approvals[ATTESTED]
    return has_seen(replica.entry_store, dot_entry(verdict.dot), dot_entry(gate.dot))
