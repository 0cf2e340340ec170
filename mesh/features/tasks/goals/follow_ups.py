"""Deciding on follow-ups. `mesh.worknode.decisions.follow_ups` describes what is stored."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import SET
from mesh.core.errors import Denied
from mesh.core.writes import AddToSet, SetRegister, Write
from mesh.features.agents.claim_views import writer_for
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.decisions import stops
from mesh.worknode.lifecycle.goals import is_goal
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import short_id
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.syntax.text import node_of
lazy from mesh.features.memory.handlers import comment_on
lazy from mesh.features.tasks.goals.approvals import may_decide, needs_approval, require_planner
lazy from mesh.features.tasks.goals.proposal import SUBTASKS_MAX
lazy from mesh.worknode.decisions.follow_ups import is_in_follow_up

#: What a follow-up takes from its goal, so that the same gates and workers apply to it.
_INHERITED: Final = ("labels", "skills", "assignees")


def is_pending(node: Node, task: WorknodeId) -> bool:
    """Return whether *task* is a follow-up that awaits a decision."""
    is_parked = node.tasks.stage(task, node.now().wall_ms) is Stage.REVIEW
    return is_parked and stops.FollowUp() in node.tasks.stops(task)


def finders_of(replica: Replica, task: WorknodeId) -> list[WorknodeId]:
    members = read_fields(replica, task).members(NS_PLAIN, "discovered_from", SET)
    return sorted(filter(replica.store.exists, filter(None, map(node_of, members))))


def _goal_of(replica: Replica, task: WorknodeId) -> WorknodeId | None:
    folder = replica.store.parent(task)
    home = replica.store.parent(folder) if folder else None
    record = replica.store.worknodes.get(home) if home else None
    return home if record is not None and is_goal(record) else None


def needs_person(replica: Replica, task: WorknodeId) -> bool:
    """
    Return whether a person must decide on the follow-up *task*.

    No person is needed if approval is off, the follow-up is among the first `SUBTASKS_MAX` of a
    goal, and it was not discovered during the work on another follow-up.
    """
    store = replica.store
    folder = replica.store.parent(task)
    finders = finders_of(replica, task)
    return (
        folder is None
        or _goal_of(replica, task) is None
        or any(needs_approval(replica, item) for item in (task, *finders))
        or any(is_in_follow_up(store, finder) for finder in finders)
        or task not in store.siblings(folder)[:SUBTASKS_MAX]
    )


def _approval_writes(context: Context, task: WorknodeId) -> Iterator[Write]:
    replica = context.node.replica
    yield from stops.lift(writer_for(context, task), stops.FollowUp)
    if (goal := _goal_of(replica, task)) is None:
        return
    fields = read_fields(replica, goal)
    for name in _INHERITED:
        yield from (AddToSet(task, NS_PLAIN, name, v) for v in fields.members(NS_PLAIN, name, SET))
    for name in ("type", "max_retries"):
        if (value := fields.register(NS_PLAIN, name)) is not None:
            yield SetRegister(task, NS_PLAIN, name, value)


async def decide(context: Context, task: WorknodeId, rejection: str | None) -> None:
    """Let a follow-up start, or cancel it with a text."""
    replica = context.node.replica
    require_planner(context, task, f"decide on the follow-up {short_id(replica, task)}")
    if rejection is None:
        await context.submit(list(_approval_writes(context, task)))
    else:
        comment = comment_on(context, task, f"Rejected the follow-up: {rejection}")
        await context.submit([comment, *writer_for(context, task).cancelled()])


async def settle(node: Node) -> None:
    """Approve the follow-ups that need no person, if this node may."""
    context = Context(node, is_running=True)
    for task in node.tasks.parked(Stage.REVIEW):
        is_routine = is_pending(node, task) and not needs_person(node.replica, task)
        if is_routine and may_decide(context, task):
            with suppress(Denied):
                await node.submit(list(_approval_writes(context, task)))
