"""
Tasks of a coding project that a `serve` without `under` has taken, probably by accident.

Such a loop is offered the tasks of the whole mesh. Its program is warned, and the task notes the
attempt, so that the report can flag a result that has changed nothing.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable, Sequence
from contextlib import suppress
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, NS_WORK
from crdt.classes import define, field
from mesh.core.errors import Denied
from mesh.core.writes import Append, Write
from mesh.features.agents.claim_views import claim_for_result
from mesh.features.tasks.claiming.eligibility import REPOSITORY
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.batches import batch_of
from mesh.worknode.gates import lineage
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.names import path_of, short_id
from mesh.worknode.reading import log, register

_ATTEMPTS: Final = "_stray_attempts"
_WARNED_MAX: Final = 256


@define
class _Warned:
    loops: deque[Hashable] = field(factory=lambda: deque(maxlen=_WARNED_MAX))


def linked_project(replica: Replica, item: WorknodeId) -> WorknodeId | None:
    """Return the nearest item at or above *item* that is linked to a repository."""
    path = lineage(replica.store, item)
    return next((above for above in path if register(replica, above, NS_PLAIN, REPOSITORY)), None)


async def note_taken(context: Context, loop: Hashable, tasks: Sequence[WorknodeId]) -> None:
    """Note the *tasks* that a `serve` without `under` has just claimed; warn each *loop* once."""
    replica = context.node.replica
    warned = context.services.get(_Warned).loops
    writes: list[Write] = []
    for task in tasks:
        claim = replica.store.task_state(task).holder
        if claim is None or (project := linked_project(replica, task)) is None:
            continue
        if loop not in warned:
            warned.append(loop)
            context.warn(
                f"`serve` has taken task {short_id(replica, task)} of the coding project "
                f"{path_of(replica, project)}, since without `under` it takes the tasks of the "
                "whole mesh; to leave them to coding agents, pass under=SWARM"
            )
        # The tasks of a `map` are meant for a handler, wherever they are.
        if batch_of(replica, task) is None:
            writes.append(Append(task, NS_WORK, _ATTEMPTS, claim.attempt))
    if writes:
        with suppress(Denied):
            await context.submit(writes)


def empty_stray_results(replica: Replica, task: WorknodeId) -> list[int]:
    """Return the HLCs at which a stray handler took *task*, if it completed it without a commit."""
    noted = log(replica, task, NS_WORK, _ATTEMPTS)
    result = replica.store.task_state(task).result if noted else None
    if result is None:
        return []
    delivery = history_of(replica.store, task).latest
    if delivery is not None and delivery.document.get("commit"):
        return []
    claim = claim_for_result(replica, task, result)
    run = replica.author_of(claim.at), claim.attempt
    return [hlc for hlc, author, attempt in noted if (author, attempt) == run]
