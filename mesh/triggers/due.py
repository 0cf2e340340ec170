"""
What a trigger has yet to do: the times that a schedule has missed, and the items that are lacking.

The controller, a schedule that is being replaced, and a worker that ends when it has no work all
ask this, and must get the same answer.
"""

from __future__ import annotations

from capability.ids import WorknodeId
from crdt.classes import frozen
from mesh.core.errors import UsageError
from mesh.triggers.cron import Firing, missed_firings
from mesh.triggers.effects import Cause, Effect, effects, forbids_overlap, task_id_of
from mesh.triggers.trigger import Trigger, read_trigger
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.items import declared
from mesh.worknode.lookup.names import ancestors_of, is_archived
from mesh.worknode.lookup.reading import Readable
from mesh.worknode.resumption.pruned import was_created


@frozen
class Hold:
    """A schedule owes the task of a *firing*, which must not overlap with the active *task*."""

    firing: Firing
    task: WorknodeId


def due_causes(trigger: Trigger, now_ms: int) -> list[Cause]:
    """Return the past times for which a cron trigger should have fired, latest first."""
    firings = missed_firings(trigger.schedule, trigger.zone, trigger.start_ms, now_ms, trigger.node)
    if not firings and trigger.owed is not None:
        firings = [trigger.owed]
    if forbids_overlap(trigger):
        firings = firings[:1]
    return [Cause(firing.name, firing.at_ms) for firing in firings]


def failure_cause(
    backlog: Backlog, trigger: Trigger, task: WorknodeId, now_ms: int
) -> Cause | None:
    """Return why a trigger of `on_failure` fires for *task*: once in each round that ends badly."""
    store = backlog.store
    if is_archived(store, task) or declared.handled_by(store, task) is not None:
        return None
    ending = backlog.ending(task, now_ms)
    if ending is None or ending.at_ms < trigger.since_ms:
        return None
    return Cause(declared.failure_name(store, task), min(ending.at_ms, now_ms), task)


def is_hook_owed(replica: Readable, backlog: Backlog, task: WorknodeId, now_ms: int) -> bool:
    """Whether a trigger has yet to create the task of `on_failure` for *task*."""
    row = backlog.row(task)
    if row is None or not row.named_handler:
        return False
    for app in ancestors_of(replica.store, task):
        trigger = read_trigger(replica, declared.trigger_id(app, row.named_handler))
        if trigger and (cause := failure_cause(backlog, trigger, task, now_ms)):
            return bool(lacking_effects(replica, backlog, trigger, cause, now_ms)[0])
    return False


def lacking_effects(
    replica: Readable, backlog: Backlog, trigger: Trigger, cause: Cause, now_ms: int
) -> tuple[list[Effect], WorknodeId | None]:
    """
    Return the effects of a firing that are due and do not exist, and the task that delays one.

    If the trigger forbids overlaps, the firing's task is not due while an earlier one is active.

    Raises:
        LocalError: A field of a new item is invalid or refers to something missing.
    """
    store = replica.store
    lacking = [it for it in effects(replica, trigger, cause) if not was_created(store, it.node)]
    earlier = _delaying_task(backlog, trigger, cause, now_ms)
    if earlier is None:
        return lacking, None
    task = task_id_of(store, trigger, cause)
    return [effect for effect in lacking if effect.node != task], earlier


def hold_of(backlog: Backlog, trigger: Trigger, now_ms: int) -> Hold | None:
    """Return what keeps a schedule from creating a task that is due; None if nothing does."""
    if trigger.type != "cron" or not forbids_overlap(trigger):
        return None
    if backlog.triggers.turn(trigger.node, now_ms) is None:
        return None
    try:
        causes = due_causes(trigger, now_ms)
    except UsageError:
        # An invalid schedule owes nothing.
        return None
    for cause in causes:
        if (task := _delaying_task(backlog, trigger, cause, now_ms)) is not None:
            return Hold(Firing(cause.at_ms, cause.name), task)
    return None


def _delaying_task(
    backlog: Backlog, trigger: Trigger, cause: Cause, now_ms: int
) -> WorknodeId | None:
    store = backlog.store
    if not forbids_overlap(trigger) or was_created(store, task_id_of(store, trigger, cause)):
        return None
    return backlog.triggers.turn(trigger.node, now_ms)
