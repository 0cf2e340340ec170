"""
The guard that passes an edit of a restarted task on to its current part.

People and programs edit the address, while claims and retries go by the part's fields. A restart
copies those fields again, so an edit that is concurrent with a restart takes effect at the next
restart.
"""

from __future__ import annotations

from collections.abc import Sequence

from attrs import evolve

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from capability.values import Value
from mesh.core.errors import Precondition
from mesh.core.writes import AddToSet, RemoveFromSet, SetRegister, Write
from mesh.features.agents.claim_views import writer_for
from mesh.operations.context import Context
from mesh.worknode.lookup.names import short_id
from mesh.worknode.resumption.parts import (
    COPIED_REGISTERS,
    COPIED_SETS,
    current_part,
    is_given_up,
    part_of,
)
from mesh.worknode.state.record import CLOSED
from mesh.worknode.state.store import STATUS
from mesh.worknode.state.task_state import COMPLETED, FREE

_COPIED = frozenset((NS_PLAIN, name) for name in (*COPIED_REGISTERS, *COPIED_SETS))


async def check(context: Context, writes: Sequence[Write]) -> Sequence[Write]:
    """Return the writes that repeat *writes* on the current parts."""
    store = context.node.replica.store
    added: list[Write] = []
    for write in writes:
        if not isinstance(write, SetRegister | AddToSet | RemoveFromSet):
            continue
        field = (write.ns, write.name)
        if field != STATUS and field not in _COPIED:
            continue
        if field == STATUS and write.value == COMPLETED:
            _reject_part(context, write.node)
        if (part := current_part(store, write.node)) == write.node:
            continue
        if field != STATUS:
            added.append(evolve(write, node=part))
        elif isinstance(write, SetRegister):
            added += _status_writes(context, part, write.value)
    return added


def _reject_part(context: Context, task: WorknodeId) -> None:
    """Refuse to mark a part as completed, which would end its task without that task's checks."""
    replica = context.node.replica
    part = part_of(replica.store, task)
    if part is not None and not is_given_up(replica.store, part):
        address = short_id(replica, part.address)
        raise Precondition(
            f"{short_id(replica, task)} is the current part of task {address}, and is completed "
            "only with that task",
            hint=f"finish the task: mesh done {address}",
        )


def _status_writes(context: Context, part: WorknodeId, status: Value) -> list[Write]:
    """Return the writes that give *part* its address's new status; none for a closed status."""
    context.node.tasks.refresh()
    row = context.node.tasks.row(part)
    if row is None or not row.is_open or row.parked is not None or status in CLOSED:
        return []
    is_same = status == row.status or ((status or "") in FREE and row.status in FREE)
    return [] if is_same else writer_for(context, part).decided(status)
