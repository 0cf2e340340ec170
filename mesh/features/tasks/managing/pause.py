"""Pausing a subtree: its tasks are no longer offered, and running ones finish or stop."""

from __future__ import annotations

from capability.ids import WorknodeId
from mesh.core.errors import Denied, Precondition
from mesh.core.writes import SetRegister
from mesh.features.agents.claim_views import writer_for
from mesh.features.policy.edits import speaks_for_person
from mesh.features.policy.protected_effects import require_may_lift_brake
from mesh.features.tasks.claiming.hard_budgets import ALLOWED, whole_limits
from mesh.features.tasks.goals.breakdown import require_approved
from mesh.features.tasks.managing.brake import Braking, braking
from mesh.operations.args import PauseArgs, ResumeArgs
from mesh.operations.context import Context
from mesh.worknode.decisions import stops
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import WorknodeSummary, kind_of
from mesh.worknode.lookup.names import ancestors_of, short_id
from mesh.worknode.resumption.parts import current_part
from mesh.worknode.tickets.host_lists import origins
from mesh.worknode.tickets.lost_tickets import lost_ms, resumption_write


class Paused(WorknodeSummary, Braking):
    """The response of `mesh pause`: the item, and how many of its tasks are still claimed."""

    running: int


async def pause(context: Context, args: PauseArgs) -> Paused:
    """Stop offering the tasks at and below an item to agents."""
    replica = context.node.replica
    store = replica.store
    target = resolve(replica, args["node"])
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
    stop = stops.Braked() if args["now"] else stops.Paused()
    await context.submit(stops.put(writer_for(context, target), stop))
    store = context.node.replica.store
    claimed = context.node.tasks.claimed()
    running = [task for task in claimed if target == task or target in ancestors_of(store, task)]
    more: Braking = await braking(context, running) if args["now"] else {}
    return {**context.response(target), "running": len(running), **more}


async def resume(context: Context, args: ResumeArgs) -> WorknodeSummary:
    """Offer the tasks of a paused subtree again, restoring its status and its claim limit."""
    replica = context.node.replica
    target = resolve(replica, args["node"])
    backlog = context.node.tasks
    if args["once"]:
        await _resume_once_steps(context, target)
        return context.response(target)
    is_person = speaks_for_person(context, target)
    own = [type(stop) for stop in backlog.stops(target)]
    lifted = [kind for kind in own if stops.RULES[kind].lifted_by == "resume"]
    if not lifted:
        require_approved(context, target)
        # `mesh review` cannot lift the stop of a proposal that no longer awaits a decision, so
        # `mesh resume` lifts it.
        lifted = [stops.Proposed, stops.FollowUp]
    if backlog.barrier(target, stops.RUN, stops.Braked):
        # The brake may be an ancestor's, which the guard would find no write to.
        require_may_lift_brake(context, target)
    writes = stops.lift(writer_for(context, target), *lifted)
    if is_person and not writes and whole_limits(context.node, target):
        writes.append(
            SetRegister(current_part(replica.store, target), *ALLOWED, context.node.now().wall_ms)
        )
    if writes:
        await context.submit(writes)
    _warn_if_still_paused(context, target)
    return context.response(target)


async def _resume_once_steps(context: Context, target: WorknodeId) -> None:
    if not speaks_for_person(context, target):
        raise Denied(
            "an agent that works on a task cannot use --once, which may let calls run again",
            hint="leave that to a person",
        )
    store = context.node.replica.store
    # The clock that has dated a loss may be ahead of this one.
    losses_ms = (lost_ms(store, item) for item in origins(store, target))
    await context.submit([resumption_write(target, max(context.node.now().wall_ms, *losses_ms))])


def _warn_if_still_paused(context: Context, target: WorknodeId) -> None:
    stopped = context.node.tasks.barrier(target, stops.OFFER, *stops.PAUSES)
    if stopped is None or not context.can_see(stopped.item):
        return
    short = short_id(context.node.replica, stopped.item)
    if stopped.rule.lifted_by == "review":
        context.warn(f"it still waits, because {short} is not approved: mesh why {short}")
    else:
        context.warn(
            f"it stays paused, because its ancestor {short} is paused: mesh resume {short}"
        )
