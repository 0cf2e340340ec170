"""
Pausing a subtree: its tasks are no longer offered, and running ones finish or stop.

The brake, `mesh pause --now`, reports what stops and what goes on in spite of it. The rule that
stops the runs is in `mesh.features.runs.run_stops`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Literal, TypedDict

import trio

from capability.ids import WorknodeId
from mesh.core.errors import Denied, Precondition
from mesh.core.workers import is_job_session
from mesh.core.writes import SetRegister
from mesh.features.access.reusable_tickets import unreached
from mesh.features.agents.claim_views import current_delivery, holder_name, writer_for
from mesh.features.agents.principals import member_refs
from mesh.features.agents.registry import agent_of, has_loop, local_agent, session_name
from mesh.features.policy.edits import speaks_for_person
from mesh.features.policy.protected_effects import require_may_lift_brake
from mesh.features.tasks.claiming.hard_budgets import ALLOWED, reached_limits
from mesh.features.tasks.goals.breakdown import require_approved
from mesh.features.tasks.managing import descent_limits
from mesh.node.node import Node
from mesh.operations.args import PauseArgs, ResumeArgs
from mesh.operations.context import Context
from mesh.replica.transient import current_members
from mesh.worknode.decisions import stops
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import WorknodeSummary, kind_of
from mesh.worknode.lookup.names import WorknodeRef, ancestors_of, reference, short_id
from mesh.worknode.state.task_state import Step
from mesh.worknode.system.node_profile import MemberRef
from mesh.worknode.tickets.host_lists import origins
from mesh.worknode.tickets.lost_tickets import lost_ms, resumption_write

#: How long a worker on another machine gets to stop its run and release the claim.
_STOP_S_MAX: Final = 5.0

Reason = Literal["unreached", "exclusive", "no_worker"]


class Continuing(WorknodeRef):
    """A claimed task that the brake does not stop."""

    by: str
    reason: Reason


class Braking(TypedDict, total=False):
    """The runs and landings that stop, those that do not, and the machines that may not know."""

    stopping: int
    continuing: list[Continuing]
    unreached: list[MemberRef]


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
    backlog = context.node.tasks
    running = [
        task
        for task in backlog.claimed()
        if target in (task, *ancestors_of(store, task), *backlog.holding(task))
    ]
    more: Braking = await _braking(context, running) if args["now"] else {}
    return {**context.response(target), "running": len(running), **more}


async def resume(context: Context, args: ResumeArgs) -> WorknodeSummary:
    """Offer the tasks of a paused subtree again, restoring its status and its claim limit."""
    replica = context.node.replica
    target = resolve(replica, args["node"])
    backlog = context.node.tasks
    if args["once"]:
        await _resume_once_steps(context, target)
        return context.response(target)
    if args["generations"] is not None:
        await descent_limits.allow_generations(context, target, args["generations"])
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
    if not writes:
        await descent_limits.raise_reached(context, target)
    if is_person and not writes:
        spent = dict.fromkeys(task for _, task in reached_limits(context.node, target))
        writes += [SetRegister(task, *ALLOWED, context.node.now().wall_ms) for task in spent]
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
        is_above = stopped.item in ancestors_of(context.node.replica.store, target)
        what = f"its ancestor {short}" if is_above else f"{short}, which covers its caller,"
        context.warn(f"it stays paused, because {what} is paused: mesh resume {short}")


async def _braking(context: Context, claimed: Sequence[WorknodeId]) -> Braking:
    """Wait briefly for the peers to confirm the brake, and say what it does to *claimed* tasks."""
    node = context.node
    replica = context.node.replica
    claims = {task: claim for task in claimed if (claim := replica.store.task_state(task).holder)}
    authors = {task: replica.author_of(claim.at) for task, claim in claims.items()}
    reasons = {task: _reason(node, task, claim) for task, claim in claims.items()}
    names = {task: holder_name(context, claim) for task, claim in claims.items()}
    missed = await unreached(node, {*current_members(replica, authors.values())} - {node.node_key})
    # Only a directly connected peer can confirm the brake. Any other live machine is taken to know
    # of the brake once one of its claims ends.
    behind = node.beats.alive(node.now()).keys() - node.hellos().keys()
    awaited = {task: key for task, key in authors.items() if key in behind and not reasons[task]}
    with trio.move_on_after(_STOP_S_MAX):
        while node.hellos() and not missed.isdisjoint(awaited.values()):
            await node.next_change.wait()
            missed -= {
                key
                for task, key in awaited.items()
                if not node.replica.store.task_state(task).holder
            }
    await node.settled()
    reasons.update({task: "unreached" for task, author in authors.items() if author in missed})
    continuing: list[Continuing] = [
        {**reference(node.replica, task), "by": names[task], "reason": reason}
        for task, reason in reasons.items()
        if reason
    ]
    return {
        "stopping": len(claims) - len(continuing),
        "continuing": continuing,
        "unreached": member_refs(context, missed),
    }


def _reason(node: Node, task: WorknodeId, claim: Step) -> Reason | None:
    replica = node.replica
    author = node.replica.author_of(claim.at)
    if current_delivery(replica, task):
        return None
    if replica.store.worknodes[task].is_exclusive:
        return "exclusive"
    if has_loop(replica, author, claim.session):
        return None
    if author == node.node_key:
        return None if is_job_session(local_agent(node, claim.session).session) else "no_worker"
    # A session that is limited to a subtree has no record with its name.
    session = session_name(replica, agent_of(replica, author, claim.session))
    if not claim.session or (session and not is_job_session(session)):
        return "no_worker"
    return None
