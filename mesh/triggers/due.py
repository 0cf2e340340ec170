"""
What a trigger has yet to do: the times that a schedule has missed, and the items that are lacking.

The controller, a schedule that is being replaced, and a worker that ends when it has no work all
ask this, and must get the same answer.
"""

from __future__ import annotations

from capability.ids import WorknodeId
from mesh.triggers.conditions import is_open_task
from mesh.triggers.cron import missed_firings
from mesh.triggers.effects import Cause, Effect, effects, forbids_overlap, is_created_by, task_id_of
from mesh.triggers.trigger import Trigger
from mesh.worknode.names import is_archived
from mesh.worknode.pruned import was_created
from mesh.worknode.reading import Readable
from mesh.worknode.store import Store


def due_causes(trigger: Trigger, now_ms: int) -> list[Cause]:
    """Return the past times for which a cron trigger should have fired, latest first."""
    firings = missed_firings(trigger.schedule, trigger.zone, trigger.start_ms, now_ms)
    if forbids_overlap(trigger):
        firings = firings[:1]
    return [Cause(firing.name, firing.at_ms) for firing in firings]


def lacking_effects(
    replica: Readable, trigger: Trigger, cause: Cause
) -> tuple[list[Effect], WorknodeId | None]:
    """
    Return the effects of a firing that are due and do not exist, and the task that delays one.

    If the trigger forbids overlaps, the firing's task is not due while an earlier one is open.

    Raises:
        LocalError: A field of a new item is invalid or refers to something missing.
    """
    store = replica.store
    lacking = [it for it in effects(replica, trigger, cause) if not was_created(store, it.node)]
    if not forbids_overlap(trigger):
        return lacking, None
    task = task_id_of(trigger, cause)
    earlier = None if was_created(store, task) else _open_task_of(replica, trigger)
    if earlier is None:
        return lacking, None
    return [effect for effect in lacking if effect.node != task], earlier


def delays_next_task(store: Store, task: WorknodeId) -> bool:
    """Whether *task* keeps its trigger from creating another, if the trigger forbids overlaps."""
    return is_open_task(store, task) and not is_archived(store, task)


def _open_task_of(replica: Readable, trigger: Trigger) -> WorknodeId | None:
    """Return an open task that *trigger* has created, wherever it is now. Cost: O(open items)."""
    store = replica.store
    for item in store.unfinished():
        origin = store.origins.get(item)
        if origin is None or origin.parent != trigger.place:
            continue
        if is_created_by(replica, item, trigger.node) and delays_next_task(store, item):
            return item
    return None
