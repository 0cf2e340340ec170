"""Tasks whose `on_failure` has begun. Only a fresh start runs them again."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from capability.ids import WorknodeId
from mesh.core.errors import Precondition
from mesh.features.tasks.batches.mapped_tasks import has_undone_child
from mesh.operations.context import Context
from mesh.worknode.items.declared import handled_by
from mesh.worknode.lookup.names import short_id

_NAMED_MAX: Final = 10


def without_handled(
    context: Context, tasks: Collection[WorknodeId], named: WorknodeId | None = None
) -> set[WorknodeId]:
    """
    Return the *tasks* that may go on with their stored steps, and warn of the others.

    Raises Precondition if the caller has *named* one of those others, and no task remains.
    """
    replica = context.node.replica
    handled = [
        task
        for task in tasks
        if handled_by(replica.store, task) is not None or has_undone_child(context, task)
    ]
    if not handled:
        return set(tasks)
    names = ", ".join(short_id(replica, task) for task in handled[:_NAMED_MAX])
    more = f" and {len(handled) - _NAMED_MAX:,} more" if len(handled) > _NAMED_MAX else ""
    is_own = all(handled_by(replica.store, task) for task in handled)
    whose = f"{names}{more}" if is_own else f"{names}{more} or a child"
    problem = f"on_failure has begun for {whose}, and may have undone the stored steps"
    hint = "to run such a task again: mesh redrive TASK --fresh, or --from STEP"
    if named in handled and len(handled) == len(tasks):
        raise Precondition(problem, hint=hint)
    context.warn(f"skipped, since {problem}; {hint}")
    return set(tasks).difference(handled)
