"""The runs outside batches that take far longer than their siblings did, with their steps."""

from __future__ import annotations

from functools import cache, partial
from typing import Final

from capability.ids import WorknodeId
from crdt.hlc import milliseconds
from mesh.features.agents.claim_views import holder_name
from mesh.features.agents.registry import has_loop
from mesh.features.index.items import State
from mesh.features.index.service import Index, current_index
from mesh.features.index.subtrees import inside
from mesh.features.reporting.progress.batches import OVERDUE_NAMED_MAX, is_waiting, overdue_after_ms
from mesh.features.reporting.waiting.untaken import swarm_of
from mesh.features.runs.worker_list import running_steps
from mesh.operations.context import Context
from mesh.operations.timeslice import query_slices
from mesh.worknode.lookup.names import WorknodeRef, reference
from mesh.worknode.resumption.parts import address_of
from mesh.worknode.state.task_state import Step
from mesh.worknode.swarms.batches import batch_of
from mesh.worknode.syntax.text import id_text

#: A run outside a batch is compared with this many of its latest siblings.
_COMPARED_MAX: Final = 1_000
_RUN_TIMES: Final = f"""
    SELECT result_ms - claim_ms FROM item
    WHERE parent = ? AND state = {State.DONE} AND claim_ms IS NOT NULL AND result_ms IS NOT NULL
    ORDER BY place DESC LIMIT {_COMPARED_MAX}
"""  # noqa: S608 - constants only


class OverdueRun(WorknodeRef):
    """A task that has run for `seconds`. `step` is None outside a step, or if it is unknown."""

    seconds: int
    by: str
    step: str | None


async def overdue_runs(context: Context, root: WorknodeId) -> list[OverdueRun]:
    """Return the overdue runs of swarms and Python loops outside batches, the oldest first."""
    node = context.node
    index = await current_index(node)
    slices = query_slices(node)
    limit_ms = cache(partial(_limit_ms, index))
    is_inside = inside(node.replica.store, root)
    now_ms = node.now().wall_ms
    overdue: list[tuple[int, WorknodeId, Step]] = []
    for task in list(node.tasks.claimed()):
        row = node.tasks.row(task)
        claim = row.holder if row and not row.parked and is_inside(task) else None
        age_ms = now_ms - milliseconds(claim.hlc) if claim else 0
        if claim and age_ms >= overdue_after_ms(0):
            address = address_of(node.replica.store, task)
            is_comparable = _is_comparable(context, address, claim)
            limit = limit_ms(node.replica.store.parent(address)) if is_comparable else None
            if limit is not None and age_ms >= limit and not is_waiting(context, task):
                overdue.append((age_ms, task, claim))
        await slices.next()
    await node.settled()
    steps = running_steps(context) if overdue else {}
    return [
        {
            **reference(node.replica, task),
            "seconds": age_ms // 1_000,
            "by": holder_name(context, claim),
            "step": steps.get(id_text(task)),
        }
        for age_ms, task, claim in sorted(overdue, key=lambda it: -it[0])[:OVERDUE_NAMED_MAX]
    ]


def _is_comparable(context: Context, task: WorknodeId, claim: Step) -> bool:
    """Whether a task is like its siblings. Coding tasks are not, and a batch has its own rule."""
    replica = context.node.replica
    is_served = has_loop(replica, replica.author_of(claim.at), claim.session)
    return (is_served or swarm_of(replica.store, task) is not None) and not batch_of(replica, task)


def _limit_ms(index: Index, parent: WorknodeId | None) -> int | None:
    """Leave out the slowest hundredth, so that one run that has hung does not hide the next."""
    times_ms = sorted(time_ms for (time_ms,) in index.rows(_RUN_TIMES, parent))
    return overdue_after_ms(times_ms[-1 - len(times_ms) // 100]) if times_ms else None
