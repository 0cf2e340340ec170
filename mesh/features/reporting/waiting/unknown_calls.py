"""Calls of `once` steps that have no outcome, although their task has ended."""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.features.agents.questions import threads_of
from mesh.node.node import Node
from mesh.replica.replica import Replica
from mesh.worknode.items.declared import has_succeeded_hook
from mesh.worknode.lifecycle.status import status_of
from mesh.worknode.resumption.made_tasks import awaited_tasks, mapped_tasks
from mesh.worknode.resumption.parts import address_of, current_part
from mesh.worknode.state.change_feed import ChangeFeed
from mesh.worknode.state.finished_tasks import UNKNOWN_CALL
from mesh.worknode.state.store import Store
from mesh.worknode.state.task_state import ENDED
from mesh.worknode.tickets import once

CODE: Final = "unknown_outcome"
#: A silent call may still be running, so it needs a person only after this time.
_SILENT_MS: Final = 120_000


def unknown_calls(node: Node, task: WorknodeId) -> list[once.Ticket]:
    """Return the unsettled calls of a task that has ended, also by expiry or with its swarm."""
    calls = unsettled_calls(node.replica, task)
    return calls if calls and _has_ended(node, task) else []


def unknown_calls_within(node: Node, task: WorknodeId) -> list[once.Ticket]:
    """Return the `unknown_calls` of a task, and of all tasks that it has waited for."""
    store = node.replica.store
    family = [task]
    seen = {task}
    for member in family:
        for part in sorted(filter(store.exists, _with_part(store, member))):
            record = store.worknodes[part]
            made = {*mapped_tasks(record), *awaited_tasks(record)} - seen
            family += sorted(filter(store.exists, made))
            seen |= made
    return [ticket for member in family for ticket in unknown_calls(node, member)]


def is_undone(node: Node, task: WorknodeId) -> bool:
    """Whether a task's `on_failure` has succeeded, and no unknown call is left for a person."""
    return has_succeeded_hook(node.replica.store, task) and not unknown_calls_within(node, task)


def unsettled_calls(replica: Replica, task: WorknodeId) -> list[once.Ticket]:
    """Return the live tickets of a task that have neither a result nor a person's answer."""
    store = replica.store
    if not once.has_tickets(store, task):
        return []
    if not (tickets := once.unknown_tickets(store.worknodes[task])):
        return []
    answered = {
        question.ticket
        for item in _with_part(store, task)
        for thread in threads_of(replica, item)
        if (question := thread.about_once)
        if any(not reply.answer.get("withdrawn") for reply in thread.replies)
    }
    return [ticket for ticket in tickets if ticket.id not in answered]


def _with_part(store: Store, task: WorknodeId) -> set[WorknodeId]:
    """A restarted task has its tickets on its address, and its end and its questions on a part."""
    return {task, current_part(store, task)}


def _has_ended(node: Node, task: WorknodeId) -> bool:
    store = node.replica.store
    items = _with_part(store, task)
    if any(status_of(store.worknodes[it], store.task_state(it)) in ENDED for it in items):
        return True
    return node.tasks.ending(task, node.now().wall_ms) is not None


@define(eq=False)
class _Candidates:
    """The tasks that had unsettled calls at the last look, and those that have changed since."""

    tasks: set[WorknodeId] = field(factory=set)
    feed: ChangeFeed = field(factory=lambda: ChangeFeed(outlasts_prunings=True))


def with_due_calls(node: Node) -> list[WorknodeId]:
    """Return the ended tasks with an unknown call that will no longer report by itself."""
    store = node.replica.store
    known = node.services.get(_Candidates)
    candidates = {
        *known.tasks,
        *(address_of(store, it) for it in known.feed.take_notable(store, once.PREFIX)),
        *store.worknodes.finished.linking_to(store.root, UNKNOWN_CALL),
    }
    calls = {task: unsettled_calls(node.replica, task) for task in filter(store.exists, candidates)}
    # Open tasks stay candidates, since an expiry or a swarm's cancellation writes nothing to them.
    known.tasks = {task for task, tickets in calls.items() if tickets}
    due_ms = node.now().wall_ms - _SILENT_MS
    due = (task for task in known.tasks if any(it.error or it.at_ms < due_ms for it in calls[task]))
    return sorted(task for task in due if _has_ended(node, task))
