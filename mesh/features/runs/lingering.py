"""The node's side of a `receive` whose run goes on: news of messages, and `serve(linger=…)`."""

from __future__ import annotations

from typing import Final, TypedDict

import trio

from capability.ids import WorknodeId
from crdt.hlc import milliseconds
from mesh.core.events import Event
from mesh.features.runs import steps
from mesh.features.tasks.claiming.eligibility import over_budget
from mesh.features.tasks.claiming.rates import ReachedRates
from mesh.features.tasks.outcomes.claim_outcomes import max_duration_s
from mesh.features.tasks.outcomes.renewal import has_recovered
from mesh.features.tasks.steering.step_questions import confirmation_steps
from mesh.node.node import Node
from mesh.node.subscriptions import Reset
from mesh.operations.args import StepsLingerArgs, StepsListenArgs
from mesh.operations.context import Context
from mesh.worknode.decisions import stops
from mesh.worknode.items.resolve import resolve
from mesh.worknode.resumption.mailbox import is_message_change
from mesh.worknode.resumption.parts import address_of, current_part
from mesh.worknode.resumption.steps import continued_line
from mesh.worknode.resumption.suspension import deferral_ms
from mesh.worknode.syntax.text import id_text

#: A task's timeout is meant for one turn of a conversation, but a lingering run may take several.
#: So a run lingers only during this first share of the timeout.
TIMEOUT_SHARE: Final = 0.1


class News(TypedDict):
    """The running tasks that have got a message up to the event `cursor`; None means any."""

    tasks: list[str] | None
    cursor: int


class Lingering(TypedDict):
    """Whether the run may linger or go on, and for how long at most it may linger."""

    is_allowed: bool
    seconds_max: float | None


async def listen(context: Context, args: StepsListenArgs) -> News:
    node = context.node
    tasks: set[WorknodeId] = set()
    with node.subscribe(args["after"]) as events:
        if args["after"] is None:
            return {"tasks": None, "cursor": events.cursor}
        with trio.move_on_after(args["seconds"] if context.has_listener else 0):
            while not tasks or not events.is_at_end:
                event = await anext(events)
                if isinstance(event, Reset):
                    return {"tasks": None, "cursor": events.cursor}
                if (task := _recipient(node, event)) is not None:
                    tasks.add(task)
        return {"tasks": sorted(map(id_text, tasks)), "cursor": events.cursor}


def _recipient(node: Node, event: Event) -> WorknodeId | None:
    """Return the address to which *event* has added a message, if its task runs on this node."""
    if event.type != "node.updated" or not is_message_change(event.data):
        return None
    store = node.replica.store
    address = address_of(store, event.node)
    holder = store.task_state(current_part(store, address)).holder
    is_here = holder is not None and node.replica.author_of(holder.at) == node.node_key
    return address if is_here else None


async def linger(context: Context, args: StepsLingerArgs) -> Lingering:
    """Free the slot of a run that begins to linger; with `is_over`, take a slot again."""
    node = context.node
    await node.settled()
    task = resolve(node.replica, args["node"])
    if args["is_over"]:
        may_go_on = not _is_held_back(context, task) and await steps.retake_slot(context, task)
        return {"is_allowed": may_go_on, "seconds_max": None}
    seconds_max = _seconds_max(node, task)
    # Only the end of a run renews the retries, so a run that would renew them must not linger.
    must_end = args["renew_retries"] and _has_recovered(node, task)
    is_allowed = not must_end and (seconds_max is None or seconds_max > 0)
    if is_allowed:
        await steps.free_slot(context, task, args["attempt"])
    return {"is_allowed": is_allowed, "seconds_max": seconds_max}


def _seconds_max(node: Node, task: WorknodeId) -> float | None:
    duration_s = max_duration_s(node.replica, task)
    claim = node.replica.store.task_state(task).holder
    if duration_s is None or claim is None:
        return None
    return TIMEOUT_SHARE * duration_s - (node.now().wall_ms - milliseconds(claim.hlc)) / 1_000


def _has_recovered(node: Node, task: WorknodeId) -> bool:
    replica = node.replica
    line = continued_line(replica, task, confirmation_steps(replica, task))
    return has_recovered(replica, task, line)


def _is_held_back(context: Context, task: WorknodeId) -> bool:
    """Whether a suspended task would have to wait in spite of its message."""
    node = context.node
    now_ms = node.now().wall_ms
    return (
        node.tasks.barrier(task, stops.OFFER) is not None
        or node.tasks.waits.held_back(task, now_ms) is not None
        or deferral_ms(node.replica.store.worknodes[task]) > now_ms
        or over_budget(context, task) is not None
        or ReachedRates(context).obstacle(task) is not None
    )
