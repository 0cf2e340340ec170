"""
Below a majority of hosts, only the claim that the majority knows may end a run.

Replay lets the earliest result win, whichever claim has written it. So the result of a machine that
was cut off would later replace the one that the majority's callers have read, and must never be
written. Neither must its failure or restart.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from capability.ids import WorknodeId
from mesh.core.errors import Conflict
from mesh.core.workers import UNCONFIRMED_END, ClaimState
from mesh.features.agents.claim_views import Caller
from mesh.features.splits.majority import standing_for, without_barrier
from mesh.features.tasks.outcomes.claim_outcomes import abandon, claim_state
from mesh.operations.context import Context
from mesh.worknode.lookup.names import short_id
from mesh.worknode.syntax.text import id_text

#: The operations that write a run's outcome.
FENCED: Final = frozenset({"done", "fail"})
#: These call `fence_ends` themselves, since they write one entry, in which they cannot wait.
_FENCING: Final = frozenset({"loop_report", "loop_take", "worker_finish"})


async def fence_ends(context: Context, runs: Iterable[tuple[WorknodeId, int]]) -> None:
    """
    Call this just before writing the results, failures or restarts of *runs*.

    Below a majority, a run then still holds its claim only if most hosts have just answered.
    Otherwise its task is released, which uses no attempt.
    """
    node = context.node
    if not node.tasks.settings.names_hosts:
        return
    below_majority = (run for run in runs if standing_for(node, run[0]))
    held = dict(run for run in below_majority if claim_state(context, *run) is ClaimState.HELD)
    for task in sorted(await without_barrier(node, held)):
        await node.settled()
        if claim_state(context, task, held[task]) is ClaimState.HELD:
            await abandon(context, {"node": id_text(task), "stopped": UNCONFIRMED_END})
            context.warn(f"task {short_id(node.replica, task)} was stopped: {UNCONFIRMED_END}")


async def require_known_claim(context: Context, task: WorknodeId) -> None:
    """Fence an agent's own `done` or `fail`. Raises Conflict if its claim does not count."""
    if context.outer_operation in _FENCING or context.is_person:
        return
    replica = context.node.replica
    if standing_for(context.node, task) is None:
        return
    claim = Caller.of(context).last_claim(replica, replica.store.task_state(task))
    if claim is None:
        return
    before = claim_state(context, task, claim.attempt)
    await fence_ends(context, [(task, claim.attempt)])
    after = claim_state(context, task, claim.attempt)
    if after.is_lost or after is not before:
        short = short_id(replica, task)
        raise Conflict(
            f"your claim on task {short} has ended, and only a claim that most of its swarm's "
            "hosts know may end it",
            hint=f"stop working on it; see: mesh why {short}",
        )
