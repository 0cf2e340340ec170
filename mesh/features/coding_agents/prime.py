"""
The `prime` operation: an agent's claims, the next tasks, decisions and known fixes.

Everything is derived from the current replica; `briefing` renders it as text.
"""

from __future__ import annotations

from itertools import islice
from typing import Final, TypedDict

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from capability.values import TAG_NODE
from crdt.cells import SET
from crdt.hlc import milliseconds
from mesh.core.workers import is_job_session
from mesh.features.agents.claim_views import (
    Caller,
    ClaimView,
    claim_view,
    describe_obstacle,
    holder_name,
    last_failure,
)
from mesh.features.memory.handlers import (
    RememberedView,
    caller_name,
    remembered_view,
    tasks_claimed_by,
)
from mesh.features.memory.index import MemoryIndex, memory_index
from mesh.features.memory.messages import MessageView, message_view, unread
from mesh.features.policy.plans import may_plan, open_violations
from mesh.features.tasks.claiming.eligibility import TaskFilter
from mesh.features.tasks.claiming.ready import offered
from mesh.features.tasks.steering.trust import LocalTrust, Trust
from mesh.operations.args import ContinueArgs, PrimeArgs
from mesh.operations.attempt_scope import AttemptToken
from mesh.operations.context import Context
from mesh.worknode.items.view import Authorship
from mesh.worknode.lookup.names import WorknodeRef, ancestors_of, reference
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.syntax.text import Json, iso

#: Items per section. A test checks that they fit the token budget.
CLAIMS_MAX: Final = 8
TASKS_MAX: Final = 5
RECORDS_MAX: Final = 4
ENDED_MAX: Final = 3
#: Sibling tasks that are examined for blocked ones.
_SIBLINGS_MAX: Final = 200


class PrimedTask(WorknodeRef):
    """What an agent needs in order to start or continue a task."""

    status: str | None
    priority: Json
    progress: Json
    branch: Json
    claim: ClaimView | None
    note: Json
    failed: str | None


class BlockedTask(WorknodeRef):
    """A task that cannot start, and the reason."""

    why: str


class FinishedTask(WorknodeRef, Authorship):
    """A recently completed task."""

    result: str | None


class Briefing(TypedDict):
    """What a coding agent needs at session start: its tasks, messages and recent decisions."""

    mesh: str
    node: str
    agent: str
    session: str | None
    running: bool
    confined: bool
    claims: list[PrimedTask]
    ready: list[PrimedTask]
    broken: list[str]
    messages: list[MessageView]
    blocked: list[BlockedTask]
    ended: list[FinishedTask]
    decisions: list[RememberedView]
    errors: list[RememberedView]
    notes: list[RememberedView]


async def trusted_unread(context: Context) -> list[WorknodeId]:
    """Return the caller's unread messages; for a worker's agent, those that `--trust` allows."""
    messages = await unread(context)
    names = context.services.get(LocalTrust).names
    if not (names and is_job_session(context.session)):
        return messages
    return list(filter(Trust.filter(context, names), messages))


async def prime(context: Context, args: PrimeArgs | ContinueArgs) -> Briefing:
    """Collect a coding agent's start-of-session briefing: tasks, messages and decisions."""
    node = context.node
    memory = await memory_index(node)
    await node.settled()
    caller = Caller.of(context)
    store = node.replica.store
    claimed = tasks_claimed_by(context, caller)
    is_confined = isinstance(context.token, AttemptToken)
    ready = [] if is_confined else list(islice(offered(context, TaskFilter.of(args)), TASKS_MAX))
    work = claimed or ready[:1]
    nearby = frozenset(
        [*work, *(ancestor for task in work for ancestor in ancestors_of(store, task))]
    ) - {store.root}
    session = context.session
    messages = await trusted_unread(context)

    def latest(kind: str) -> list[RememberedView]:
        return [
            remembered_view(context, record_id)
            for record_id in _latest(context, memory, kind, nearby)
        ]

    return {
        "mesh": context.view(store.root)["title"],
        "node": node.name,
        "agent": caller_name(context),
        "session": session or None,
        "running": context.is_running,
        "confined": is_confined,
        "claims": [_task(context, task) for task in claimed[:CLAIMS_MAX]],
        "ready": [_task(context, task) for task in ready],
        "broken": open_violations(context, RECORDS_MAX)
        if context.can_see(store.root) and may_plan(context)
        else [],
        "messages": [message_view(context, message_id) for message_id in messages[:RECORDS_MAX]],
        "blocked": _blocked(context, work),
        "ended": [_ended(context, task) for task in memory.ended(ENDED_MAX, context.can_see)],
        "decisions": latest("decision"),
        "errors": latest("issue"),
        "notes": latest("document"),
    }


def _task(context: Context, task: WorknodeId) -> PrimedTask:
    """Return what an agent needs to continue *task*."""
    view = context.view(task)
    fields = view["fields"]
    notes = fields.get("comments") or [None]
    return {
        **reference(context.node.replica, task),
        "status": view["status"],
        "priority": view["priority"],
        "progress": fields.get("progress"),
        "branch": fields.get("branch"),
        "claim": claim_view(context, task, Caller.of(context)),
        "note": notes[-1],
        "failed": last_failure(context.node.replica, task),
    }


def _blocked(context: Context, work: list[WorknodeId]) -> list[BlockedTask]:
    """
    Return the open siblings of the tasks in *work* that wait for another task or a person.

    Each comes with the reason why it cannot start.
    """
    backlog = context.node.tasks
    replica = context.node.replica
    now_ms = context.node.now().wall_ms
    blocked: list[BlockedTask] = []
    for parent in {replica.store.parent(task) for task in work} - {None}:
        assert parent is not None
        # Unsorted: sorting thousands of siblings would dominate the cost of `prime`.
        for task in islice(replica.store.tree.family(parent), _SIBLINGS_MAX):
            row = backlog.row(task)
            if row is None or not row.is_task or not row.is_open or row.holder is not None:
                continue
            obstacle = backlog.waits.obstacle(task, now_ms) if context.can_see(task) else None
            if obstacle is not None and not obstacle.may_claim and len(blocked) < RECORDS_MAX:
                why = describe_obstacle(replica, obstacle)
                blocked.append({**reference(replica, task), "why": why})
    return blocked


def _ended(context: Context, task: WorknodeId) -> FinishedTask:
    """Describe a finished task: who completed it, when, and with which result."""
    replica = context.node.replica
    view = context.view(task)
    result = replica.store.task_state(task).result
    if result is None:
        return {**reference(replica, task), **view["updated"], "result": None}
    author = replica.author_of(result.at)
    claim = replica.store.task_state(task).claims[author, result.attempt]
    value = result.value[1] if isinstance(result.value, tuple) else None
    return {
        **reference(replica, task),
        "by": holder_name(context, claim),
        "at": iso(milliseconds(result.hlc)),
        "result": value if isinstance(value, str) else None,
    }


def _latest(
    context: Context, memory: MemoryIndex, kind: str, nearby: frozenset[WorknodeId]
) -> list[WorknodeId]:
    """
    Return the newest decisions, errors or notes, depending on *kind*.

    Those related to *nearby* (the agent's tasks and their ancestors) come first.
    """
    replica = context.node.replica

    def is_unrelated(record_id: WorknodeId) -> bool:
        related = read_fields(replica, record_id).members(NS_PLAIN, "related", SET)
        about = {
            WorknodeId(value[1])
            for value in related
            if isinstance(value, tuple) and value[0] == TAG_NODE and isinstance(value[1], bytes)
        }
        ancestors = {
            ancestor
            for item in (record_id, *about)
            for ancestor in ancestors_of(replica.store, item)
        }
        return nearby.isdisjoint(about | ancestors)

    return sorted(memory.latest([kind], 10 * RECORDS_MAX, context.can_see), key=is_unrelated)[
        :RECORDS_MAX
    ]
