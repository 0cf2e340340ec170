"""Naming the tasks that a linked clone's workers leave alone, since they belong to no project."""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.features.tasks.claiming.eligibility import REPOSITORY
from mesh.operations.context import Context
from mesh.worknode.lookup.names import ancestors_of, path_of, short_id, title_of
from mesh.worknode.lookup.reading import read_fields

_NAMED_MAX: Final = 5
#: The most urgent open tasks outside the project that are looked at. A guess.
_LOOKED_AT_MAX: Final = 2_000


def warn_of_outsiders(context: Context, project: WorknodeId | None) -> None:
    """If *project* is linked, name the open tasks outside it that no other repository has."""
    replica = context.node.replica
    backlog = context.node.tasks

    def link(item: WorknodeId) -> object:
        return read_fields(replica, item).register(NS_PLAIN, REPOSITORY)

    def is_ours(task: WorknodeId) -> bool:
        lineage = (task, *ancestors_of(replica.store, task))
        return context.can_see(task) and next(filter(None, map(link, lineage)), own) == own

    if project is None or not (own := link(project)):
        return
    outside = (t for t in backlog.open() if project not in (t, *ancestors_of(replica.store, t)))
    tasks = list(filter(is_ours, sorted(outside, key=backlog.order.urgency)[:_LOOKED_AT_MAX]))
    if not tasks:
        return
    names = [f"{short_id(replica, t)} {title_of(replica, t)[:50]!r}" for t in tasks[:_NAMED_MAX]]
    more = f" and {len(tasks) - _NAMED_MAX} more" if tasks[_NAMED_MAX:] else ""
    context.warn(
        f"outside the project {path_of(replica, project)}, and so not offered here: "
        f"{', '.join(names)}{more}; to move one: "
        f"mesh move TASK --under {short_id(replica, project)}"
    )
