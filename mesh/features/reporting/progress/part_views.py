"""A restarted task in `mesh show` and on its page: one task, with the run of its current part."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from capability.ids import WorknodeId
from mesh.features.tasks.batches.values import input_of_part
from mesh.operations.context import Context
from mesh.worknode.lookup.names import WorknodeRef, reference
from mesh.worknode.resumption.parts import part_of, restarted_era
from mesh.worknode.swarms.inputs import preview_of

#: The keys of `mesh show` that come from the last part: always, and only while the task goes on.
_OF_LAST_PART: Final = (
    "has_input", "input_preview", "attempts", "steps", "step_count", "step_errors",
    "discarded_steps", "mapped", "questions",
)  # fmt: skip
_OF_OPEN_PART: Final = ("claim", "why", "waits_for", "failure", "escalations", "sessions")


class PartView(WorknodeRef):
    """The latest part of a task, whose `number` says how often the task has restarted."""

    number: int


def input_keys(context: Context, task: WorknodeId) -> dict[str, Any]:
    """Return the keys that show a part's input; none for any other task."""
    text = input_of_part(context.node.replica, task)
    return {} if text is None else {"has_input": True, "input_preview": preview_of(text)}


def with_part(
    context: Context, address: Mapping[str, Any], task: WorknodeId, part: Mapping[str, Any]
) -> dict[str, Any]:
    """Merge two views: that of an *address*, and *part*, the view of its last part *task*."""
    store = context.node.replica.store
    place = part_of(store, task)
    assert place is not None
    is_going_on = restarted_era(store, place.address) is not None and not address["result"]
    keys = (*_OF_LAST_PART, *_OF_OPEN_PART) if is_going_on else _OF_LAST_PART
    view = {key: value for key, value in address.items() if key not in keys}
    view |= {key: part[key] for key in keys if key in part}
    view["part"] = PartView(**reference(context.node.replica, task), number=place.number)
    hidden = 1 + sum(part_of(store, it) is not None for it in store.tree.family(place.address))
    for key in view.keys() & {"children", "subitems"}:
        view[key] = max(0, view[key] - hidden)
    return view
