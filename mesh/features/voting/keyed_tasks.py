"""
Tasks with a key cannot be exclusive, so they are refused below `exclusive=always`.

An exclusive task names its voters in a field that only its one creator can write. Any member can
create a task with a key, also on each side of a partition, so such a task has no one creator, and
no member may write that field. If all members could, two sides that know different voters would
each grant the task.

A trigger that is already there is suspended; see `mesh.features.policy.trigger_suspension`.
"""

from __future__ import annotations

from collections.abc import Sequence

from capability.ids import CLASS_SHARED, WorknodeId
from mesh.core.errors import NotExclusive
from mesh.core.writes import SetRegister, Write
from mesh.operations.token_scope import is_within
from mesh.replica.replica import Replica
from mesh.triggers.effects import creates_tasks
from mesh.triggers.trigger import KIND, read_trigger
from mesh.worknode.items.view import kind_of
from mesh.worknode.lookup.names import short_id
from mesh.worknode.lookup.unfinished import find_below
from mesh.worknode.swarms.exclusive_setting import (
    ALWAYS,
    SETTING,
    always_exclusive_by,
    exclusive_setting,
)


def _refusal(replica: Replica, owner: WorknodeId, task: str) -> NotExclusive:
    return NotExclusive(
        f"{task} cannot be exclusive, so it could run twice despite exclusive=always on "
        f"{short_id(replica, owner)}",
        hint="use a swarm without that setting, and pay in a `once` step; "
        "see: mesh help --page splits",
    )


def refuse_keyed_tasks(replica: Replica, parent: WorknodeId, task: str) -> None:
    """Raise NotExclusive if the tasks of *parent* must be exclusive. *task* names the new ones."""
    if (owner := always_exclusive_by(replica, parent)) is not None:
        raise _refusal(replica, owner, task)


def refuse_covered_triggers(replica: Replica, writes: Sequence[Write]) -> None:
    """Raise NotExclusive if *writes* set `exclusive=always` above a trigger that creates tasks."""
    for write in writes:
        if isinstance(write, SetRegister) and (write.name, write.value) == (SETTING, ALWAYS):
            _refuse_triggers_below(replica, write.node)


def _refuse_triggers_below(replica: Replica, item: WorknodeId) -> None:
    store = replica.store
    for found in find_below(store, item, lambda it: kind_of(store, it) == KIND):
        trigger = read_trigger(replica, found, is_any=True)
        if trigger is None or not creates_tasks(trigger):
            continue
        # A nearer item's own setting would still apply.
        _, nearest = exclusive_setting(replica, trigger.place)
        if is_within(store, item, nearest):
            raise _refusal(replica, item, f"a task of the trigger {short_id(replica, found)}")


def why_not_exclusive(replica: Replica, task: WorknodeId) -> str | None:
    """Say why a task below `exclusive=always` is ordinary; None for any other task."""
    store = replica.store
    parent = store.parent(task)
    if parent is None or store.worknodes[task].is_exclusive:
        return None
    if (owner := always_exclusive_by(replica, parent)) is None:
        return None
    setting = f"exclusive=always on {short_id(replica, owner)}"
    if store.origins[task].key_class == CLASS_SHARED:
        return f"{setting} does not cover a task with a key; see: mesh help --page splits"
    return f"{setting} did not apply when the task was created"
