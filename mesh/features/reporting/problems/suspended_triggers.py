"""The warnings that name the triggers that have stopped firing by themselves."""

from __future__ import annotations

from typing import Final

from mesh.features.index.items import State
from mesh.features.index.service import lagging_index
from mesh.features.policy.trigger_suspension import why_held, why_suspended
from mesh.operations.context import Context
from mesh.operations.timeslice import query_slices
from mesh.triggers.trigger import KIND, read_trigger
from mesh.worknode.lookup.names import short_id

_TRIGGERS: Final = f"SELECT id FROM unheld WHERE state = {State.OTHER} AND kind = ?"  # noqa: S608


async def suspension_warnings(context: Context) -> list[str]:
    """Name each suspended trigger and each held schedule, with the cause and the next step."""
    # Probes call this often, so it leaves the latest changes to the index's service.
    index = await lagging_index(context.node, history=False)
    slices = query_slices(context.node)
    texts = []
    for (item,) in list(index.rows(_TRIGGERS, KIND)) if index else ():
        await slices.next()
        replica = context.node.replica
        trigger = read_trigger(replica, item) if context.can_see(item) else None
        if trigger is None:
            continue
        noun = "schedule" if trigger.type == "cron" else "trigger"
        if why := why_suspended(context.node, trigger):
            texts.append(f"the {noun} {trigger.title!r:.60} is {why} {short_id(replica, item)}")
        # A customer whose own task holds its schedule back is no concern of the operator.
        elif (
            why := why_held(context.node, trigger)
        ) and not context.node.tasks.containers.tenant_of(item):
            texts.append(f"the {noun} {trigger.title!r:.60} is {why}")
    return texts
