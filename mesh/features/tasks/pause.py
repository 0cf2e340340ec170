"""Pausing a subtree: its tasks are no longer offered, and running ones finish or stop."""

from __future__ import annotations

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.core.errors import Denied, Precondition
from mesh.core.writes import SetRegister, Write
from mesh.features.policy.edits import speaks_for_person
from mesh.features.tasks.brake import Braking, braking, is_braked
from mesh.features.tasks.breakdown import require_approved
from mesh.features.tasks.hard_budgets import ALLOWED, whole_limits
from mesh.operations.args import PauseArgs, ResumeArgs
from mesh.operations.context import Context
from mesh.worknode.kinds import KindRegistry
from mesh.worknode.lifecycle.writer import status_write
from mesh.worknode.names import ancestors_of, short_id
from mesh.worknode.reading import read_fields
from mesh.worknode.resolve import resolve
from mesh.worknode.store import STATUS
from mesh.worknode.task import PAUSE
from mesh.worknode.text import from_json, to_json
from mesh.worknode.view import WorknodeSummary, kind_of

_LIMIT = "agents_max"


class Paused(WorknodeSummary, Braking):
    """The response of `mesh pause`: the item, and how many of its tasks are still claimed."""

    running: int


async def pause(context: Context, args: PauseArgs) -> Paused:
    """Stop offering the tasks at and below an item to agents."""
    replica = context.node.replica
    store, target = replica.store, resolve(replica, args["node"])
    kind = kind_of(store, target)
    if kind == "trigger":
        short = short_id(replica, target)
        raise Precondition(
            f"{short} is a trigger, and this command pauses only tasks",
            hint=f"use: mesh trigger pause {short}",
        )
    if args["now"] and not speaks_for_person(context, target):
        raise Denied(
            "an agent that works on a task cannot use --now: only a person stops running work",
            hint="leave out --now; running tasks then finish",
        )
    fields, brake = read_fields(replica, target), {"now": True} if args["now"] else {}
    earlier = to_json(fields.register(NS_PLAIN, PAUSE))
    is_paused = _is_paused(context, target)
    if is_paused and brake:
        # A status that was set by hand has left no record.
        by_hand = {"by_status": True, "status": "active", _LIMIT: context.node.tasks.limit(target)}
        marked = {**(earlier if isinstance(earlier, dict) else by_hand), **brake}
        await context.submit([SetRegister(target, NS_PLAIN, PAUSE, from_json(marked))])
    elif not is_paused:
        by_status = "paused" in KindRegistry.from_store(store).statuses(kind)
        record = {
            "by_status": by_status,
            "status": to_json(fields.register(*STATUS)),
            _LIMIT: context.node.tasks.limit(target),
            **brake,
        }
        # Version 0.1.0 knows no pause, but it does obey a limit of no claims.
        writes: list[Write] = [
            SetRegister(target, NS_PLAIN, PAUSE, from_json(record)),
            SetRegister(target, NS_PLAIN, _LIMIT, 0),
        ]
        if by_status:
            writes.append(status_write(target, "paused"))
        await context.submit(writes)
    claimed = context.node.tasks.claimed()
    running = [task for task in claimed if target == task or target in ancestors_of(store, task)]
    more: Braking = await braking(context, running) if brake else {}
    return {**context.response(target), "running": len(running), **more}


async def resume(context: Context, args: ResumeArgs) -> WorknodeSummary:
    """Offer the tasks of a paused subtree again, restoring its status and its claim limit."""
    replica = context.node.replica
    target = resolve(replica, args["node"])
    require_approved(context, target)
    fields = read_fields(replica, target)
    record = to_json(fields.register(NS_PLAIN, PAUSE))
    writes: list[Write] = []
    is_person = speaks_for_person(context, target)
    if is_braked(context.node, target) and not is_person:
        raise Denied(
            "an agent that works on a task cannot resume what a person has stopped with --now",
            hint="ask a person: mesh ask",
        )
    if is_person and record is None and whole_limits(context.node, target):
        writes.append(SetRegister(target, *ALLOWED, context.node.now().wall_ms))
    if isinstance(record, dict):
        limit = context.node.tasks.limit(target)
        writes += [
            SetRegister(target, NS_PLAIN, PAUSE, None),
            SetRegister(target, NS_PLAIN, _LIMIT, limit),
        ]
    if fields.register(*STATUS) == "paused":
        before = record.get("status") if isinstance(record, dict) else "active"
        writes.append(status_write(target, from_json(before)))
    if writes:
        await context.submit(writes)
    for ancestor in ancestors_of(replica.store, target):
        if _is_paused(context, ancestor) and context.can_see(ancestor):
            short = short_id(replica, ancestor)
            context.warn(
                f"it stays paused, because its ancestor {short} is paused: mesh resume {short}"
            )
    return context.response(target)


def _is_paused(context: Context, target: WorknodeId) -> bool:
    backlog = context.node.tasks
    backlog.refresh()
    row = backlog.row(target)
    return row is not None and row.is_paused
