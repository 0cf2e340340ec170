"""
The handlers' schedules that a revoked member has stated.

They belong to their apps, so a lost host must not end them. But each carries an input, which a
thief may have chosen. So the person who revokes decides.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.core.errors import Denied, UsageError
from mesh.core.writes import SetRegister, Write
from mesh.features.access.revocation import Extent, extent_of
from mesh.features.automation.schedules import fire_missed
from mesh.features.tasks.managing import revoked_tasks
from mesh.operations.args import RevokeArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.triggers.due import hold_of
from mesh.triggers.trigger import OWED, Trigger, defining_entries, owed_value, read_trigger
from mesh.worknode.lookup.names import WorknodeRef, reference, short_id
from mesh.worknode.state.store import STATUS

#: How many schedules one entry changes.
_CHANGED_AT_ONCE: Final = 100
_NAMED_MAX: Final = 3


class RevokeResult(revoked_tasks.RevokeResult):
    """A revocation, with the handlers' `schedules` that the revoked have last changed."""

    schedules: list[WorknodeRef]
    #: `keep` or `stop`; None if the caller has not chosen.
    schedules_choice: str | None


async def revoke(context: Context, args: RevokeArgs) -> RevokeResult:
    await refresh_backlog(context.node, TimeSlices(context.node))
    await context.node.settled()
    extent = (
        extent_of(context, args)
        if context.node.tasks.triggers.schedules()
        else Extent(set(), set(), set())
    )
    stated = await _stated_within(context, extent)
    listed = [reference(context.node.replica, item) for item in stated]
    choice = args["schedules"]
    if listed and choice is None and args["yes"] and not args["dry_run"]:
        raise _refusal(listed)
    result = await revoked_tasks.revoke(context, args)
    if result["done"]:
        if choice is not None:
            await _decide(context, extent, is_kept=choice == "keep")
        revoked_tasks.require_removed(result)
    return {**result, "schedules": listed, "schedules_choice": choice}


def _refusal(listed: list[WorknodeRef]) -> UsageError:
    names = ", ".join(f"{it['title']:.60} ({it['short']})" for it in listed[:_NAMED_MAX])
    more = f" and {len(listed) - _NAMED_MAX:,} more" if len(listed) > _NAMED_MAX else ""
    return UsageError(
        f"nothing was revoked, since that would end schedules of handlers: {names}{more}",
        hint="add --schedules keep, or --schedules stop; --dry-run lists them",
    )


async def _stated_within(context: Context, extent: Extent) -> list[WorknodeId]:
    slices = TimeSlices(context.node)
    found = []
    for item in sorted(context.node.tasks.triggers.schedules()):
        replica = context.node.replica
        trigger = read_trigger(replica, item)
        if trigger is not None and trigger.scheduled_handler:
            entry = defining_entries(replica, item)[-1]
            table = replica.table
            if table.authors[entry] in extent.members or table.leaves[entry] in extent.grants:
                found.append(item)
        await slices.next()
    return found


async def _decide(context: Context, extent: Extent, *, is_kept: bool) -> None:
    """Look for the schedules again, since `--since` may have voided some of their changes."""
    node = context.node
    await node.settled()
    items = iter(await _stated_within(context, extent))
    while some := list(islice(items, _CHANGED_AT_ONCE)):
        async with node.one_entry():
            for trigger in filter(None, (read_trigger(node.replica, item) for item in some)):
                try:
                    await (_take_over(context, trigger) if is_kept else _pause(context, trigger))
                except Denied as error:
                    short = short_id(node.replica, trigger.node)
                    context.warn(f"the schedule {short} is suspended: {error.message}")


async def _take_over(context: Context, trigger: Trigger) -> None:
    """A change restarts a schedule, so first fire what is due, and record what has to wait."""
    await fire_missed(context, trigger)
    writes: list[Write] = [SetRegister(trigger.node, *STATUS, "enabled")]
    if (hold := hold_of(context.node.tasks, trigger, context.node.now().wall_ms)) is not None:
        writes.append(SetRegister(trigger.node, NS_PLAIN, OWED, owed_value(hold.firing)))
    await context.submit(writes)


async def _pause(context: Context, trigger: Trigger) -> None:
    await context.submit([SetRegister(trigger.node, *STATUS, "disabled")])
