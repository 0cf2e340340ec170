"""
Tasks with a key below `exclusive=always`: they are ordinary, and their creator is told so.

An exclusive task names its voters in a field that only its one creator can write. Any member can
create a task with a key, also on each side of a partition, so such a task has no one creator, and
no member may write that field. If all members could, two sides that know different voters would
each grant the task.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Final

from capability.ids import CLASS_SHARED, WorknodeId
from crdt.classes import define, field
from mesh.core.writes import SetRegister, Write
from mesh.features.voting.voters import ALWAYS, SETTING, exclusive_setting
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.triggers.effects import creates_tasks
from mesh.triggers.trigger import KIND, read_trigger
from mesh.worknode.names import short_id
from mesh.worknode.unfinished import find_below
from mesh.worknode.view import kind_of

_PAGE: Final = "see: mesh help --page tasks"
_SAFE_TO_REPEAT: Final = "give its payments `task.id` as their idempotency key"
#: Batches that are remembered as warned of. A guess at how many run at once.
_BATCHES_MAX: Final = 256


@define
class _WarnedBatches:
    """A batch creates its tasks in many calls, and only the first one warns."""

    known: deque[tuple[str, WorknodeId, str]] = field(factory=lambda: deque(maxlen=_BATCHES_MAX))


def _asks_for_exclusive(replica: Replica, parent: WorknodeId) -> str | None:
    """Return the short id of the item whose `exclusive=always` covers the tasks of *parent*."""
    choice, owner = exclusive_setting(replica, parent)
    return short_id(replica, owner) if choice == ALWAYS else None


def _warn(context: Context, parent: WorknodeId, *, task: str, remedy: str) -> None:
    if owner := _asks_for_exclusive(context.node.replica, parent):
        context.warn(
            f"{task} is not exclusive, although {owner} has exclusive=always, so it may run twice; "
            f"{remedy}; {_PAGE}"
        )


def warn_of_keyed_task(context: Context, parent: WorknodeId, *, batch: str | None) -> None:
    """Warn the creator of a task with a key, which may be a row of *batch*."""
    if batch is None:
        remedy = f"create it without a key, or {_SAFE_TO_REPEAT}"
        _warn(context, parent, task="a task with a key, or of a map,", remedy=remedy)
        return
    known = context.services.get(_WarnedBatches).known
    if (context.session, parent, batch) not in known:
        known.append((context.session, parent, batch))
        remedy = f"create each task by itself without a key, or {_SAFE_TO_REPEAT}"
        _warn(context, parent, task="a task of a map", remedy=remedy)


def warn_of_import(context: Context, parent: WorknodeId) -> None:
    _warn(context, parent, task="an imported task", remedy="create it with mesh create instead")


def warn_of_trigger(context: Context, trigger_id: WorknodeId) -> None:
    replica = context.node.replica
    trigger = read_trigger(replica, trigger_id, is_any=True)
    if trigger is not None and creates_tasks(trigger):
        task = f"a task of the trigger {short_id(replica, trigger_id)}"
        _warn(context, trigger.place, task=task, remedy=_SAFE_TO_REPEAT)


def warn_of_covered_triggers(context: Context, writes: Sequence[Write]) -> None:
    """If *writes* set `exclusive=always`, warn of each trigger that creates tasks there."""
    store = context.node.replica.store
    for write in writes:
        if isinstance(write, SetRegister) and (write.name, write.value) == (SETTING, ALWAYS):
            for trigger in find_below(store, write.node, lambda it: kind_of(store, it) == KIND):
                warn_of_trigger(context, trigger)


def why_not_exclusive(replica: Replica, task: WorknodeId) -> str | None:
    """Say why a task below `exclusive=always` is ordinary; None for any other task."""
    store = replica.store
    parent = store.parent(task)
    if parent is None or store.worknodes[task].is_exclusive:
        return None
    owner = _asks_for_exclusive(replica, parent)
    if owner is None:
        return None
    if store.origins[task].key_class == CLASS_SHARED:
        return f"exclusive=always on {owner} does not cover a task with a key; {_PAGE}"
    return f"exclusive=always on {owner} did not apply when the task was created"
