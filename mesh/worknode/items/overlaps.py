"""
Which task of a schedule without overlaps has the turn.

Such a schedule creates no task while one of its tasks is *active*: open, and neither failed nor
expired. A redrive or a partition can still give it several. Then only one is offered, and the
others wait for it. Like every rule of the backlog, this is advice: a claim by id ignores it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.worknode.items.declared import CREATE_DECLARED
from mesh.worknode.lifecycle.status import status_of
from mesh.worknode.state.record import Worknode
from mesh.worknode.state.store import Store
from mesh.worknode.state.task_state import ENDED, FREE, TaskState, is_status_change, sort_key
from mesh.worknode.syntax.text import Json, node_of, to_json

#: The field that names the trigger that created an item.
CREATED_BY: Final = "trigger"
#: The stored action of a schedule without overlaps.
CREATE_WITHOUT_OVERLAP: Final = "create_without_overlap"
#: A write to one of these can revive a task without a change of its status.
_LIMITS: Final = ("expires_after", "max_retries")


def trigger_of(record: Worknode) -> WorknodeId | None:
    """Return the trigger that a task names as its creator."""
    return node_of(record.value(NS_PLAIN, CREATED_BY))


def is_created_beside(store: Store, task: WorknodeId, trigger: WorknodeId) -> bool:
    """
    Whether *task* was created where *trigger* creates its tasks.

    Any task can name a trigger as its creator. Without this test, a member that may write only
    elsewhere could hold up the schedule with such a task.
    """
    own = store.origins.get(task)
    other = store.origins.get(trigger)
    return own is not None and other is not None and own.parent == other.parent


def has_action_without_overlap(record: Worknode) -> bool:
    action = to_json(record.value(NS_PLAIN, "action"))
    return isinstance(action, dict) and is_without_overlap(action)


def is_without_overlap(action: Mapping[str, Json]) -> bool:
    if isinstance(spec := action.get(CREATE_DECLARED), dict):
        return not spec.get("overlap")
    return bool(action.get(CREATE_WITHOUT_OVERLAP))


def revived_hlc(store: Store, task: WorknodeId) -> int:
    """
    Return when a task was last brought back after it had ended or expired; 0 if never.

    An answer or a renewal also writes the status `pending`, but the task keeps its turn.
    """
    record = store.worknodes[task]
    limits = (record.register(NS_PLAIN, name) for name in _LIMITS)
    stamps = [cell.hlc for cell in limits if cell is not None]
    state = TaskState(store.order)
    for step in sorted(record.steps, key=lambda step: sort_key(step, store.order)):
        status = status_of(record, state) if state.highest_attempt else state.status
        if status in ENDED and is_status_change(step) and step.value in FREE:
            stamps.append(step.hlc)
        state.apply(step)
    return max(stamps, default=0)
