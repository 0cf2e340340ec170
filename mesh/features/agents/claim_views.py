"""Claim views: who holds a task, its results, and what became of the caller's own claim."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, Literal, TypedDict, assert_never

from capability.ids import NodeKey, WorknodeId, session_id
from capability.ops import NS_PLAIN, OP_RESULT
from capability.values import Value
from crdt.classes import statically_frozen
from crdt.hlc import milliseconds
from mesh.features.agents.authority import is_restricted_to_fields
from mesh.features.agents.registry import agent_name, agent_of, agent_record_id, session_name
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.backlog.endings import FailureCause, Left, Rest
from mesh.worknode.backlog.locks import LOCK
from mesh.worknode.items.view import Views, WorknodeSummary
from mesh.worknode.lifecycle.delivery import ATTESTED
from mesh.worknode.lifecycle.duplicates import distinct_alternates
from mesh.worknode.lifecycle.gates import check_id
from mesh.worknode.lifecycle.history import history_of, is_plain
from mesh.worknode.lifecycle.obstacles import Obstacle
from mesh.worknode.lookup.names import short_id, title_of
from mesh.worknode.lookup.reading import read_fields, register
from mesh.worknode.resumption.parts import current_part, part_of
from mesh.worknode.state.store import STATUS
from mesh.worknode.state.task_state import HOLDS, Step, TaskState, is_ok, token_of
from mesh.worknode.swarms.inputs import has_input
from mesh.worknode.swarms.tenants import swarm_of
from mesh.worknode.syntax.redaction import redacted
from mesh.worknode.syntax.text import id_text, iso, node_of
lazy from mesh.swarm import offers
lazy from mesh.worknode.lifecycle.deliveries import Delivery
lazy from mesh.worknode.lifecycle.writer import HistoryWriter

#: Heartbeats that a holder's node may miss before its task is offered to others.
LEASE_BEATS: Final = 3
#: Worknodes named in one reason; the rest are counted.
_LISTED_MAX: Final = 3


LeaseState = Literal["held", "silent", "over"]


class ClaimView(TypedDict):
    """The JSON form of an agent's claim on a task: who made it, when, and its lease's state."""

    agent: str | None
    name: str
    session: str | None
    node_id: str
    attempt: int
    token: str
    since: str
    lease: LeaseState
    away: bool
    won: bool
    told: str | None


class ResultView(TypedDict):
    """The result of one attempt at a task: a line of text, or the id of a document that has it."""

    by: str
    attempt: int
    at: str
    text: str | None
    document: str | None


class PartOf(TypedDict):
    """The id of the restarted task to which a part belongs, and the part's number, from 1."""

    address: str
    number: int


class _Optional(TypedDict, total=False):
    has_input: bool
    #: These two are only for the loop that has claimed the task.
    input_details: str
    is_exclusive: bool
    part_of: PartOf
    #: The name of the task's tenant.
    tenant: str
    lock: str


class Results(TypedDict):
    """A task's accepted result, and the results of agents that also finished it."""

    result: ResultView | None
    alternates: list[ResultView]


class WorkView(WorknodeSummary, _Optional, Results):
    """A task with its claim and its results."""

    claim: ClaimView | None


class TaskRef(TypedDict):
    """The id, title and status of a task, for mentioning it within another command result."""

    id: str
    short: str
    title: str
    status: str | None


@statically_frozen
class Caller:
    """The identity of the agent calling an operation: its node's key and its session id."""

    author: NodeKey
    session: bytes

    @classmethod
    def of(cls, context: Context) -> Caller:
        """Return the identity (node key and session id) of the agent calling this operation."""
        return cls(context.node.node_key, session_id(context.session))

    def has_made(self, replica: Replica, claim: Step) -> bool:
        """Return whether this calling agent is the one that made the given claim on a task."""
        author = replica.author_of(claim.at)
        return author == self.author and claim.session == self.session

    def last_claim(self, replica: Replica, state: TaskState) -> Step | None:
        """Return this calling agent's latest claim on a task, even if it has ended, or None."""
        own = [claim for claim in state.claims.values() if self.has_made(replica, claim)]
        return max(own, key=lambda claim: claim.attempt, default=None)


def holds_attempt(context: Context, task_id: WorknodeId, attempt: int) -> bool:
    """
    Whether the caller's claim for *attempt* is the task's current one.

    Many jobs may share a session, so a run must ask this, and not whether its session has the task.
    """
    replica = context.node.replica
    holder = replica.store.task_state(task_id).holder
    if holder is None or holder.attempt != attempt:
        return False
    return Caller.of(context).has_made(replica, holder)


def holder_name(context: Context, claim: Step) -> str:
    """Return the display name of the agent that made the given claim on a task."""
    return actor_name(context, context.node.replica.author_of(claim.at), claim.session)


def actor_name(context: Context, author: NodeKey, session: bytes) -> str:
    """Return the display name of the agent with this node key and session id, or of its node."""
    replica = context.node.replica
    name = agent_name(replica, agent_of(replica, author, session))
    return name or Views(replica, label=context.labels()).author_name(author)


def current_delivery(replica: Replica, task_id: WorknodeId) -> Delivery | None:
    """Return a task's delivery, unless rejected or superseded."""
    record = replica.store.worknodes.get(task_id)
    return history_of(replica.store, task_id).current if record and not is_plain(record) else None


def writer_for(context: Context, task_id: WorknodeId) -> HistoryWriter:
    node = context.node
    may_append = not is_restricted_to_fields(context)
    return HistoryWriter(node.replica.store, node.node_key, task_id, may_append)


def is_check_due(replica: Replica, check: WorknodeId, task_id: WorknodeId) -> bool:
    """Return whether the subtask *check* still owes a verdict on the task's current delivery."""
    delivery = current_delivery(replica, task_id)
    if delivery is None or replica.store.task_state(task_id).is_ended:
        return False
    return check == check_id(task_id, delivery.attempt) and ATTESTED in delivery.missing


def claim_for_result(replica: Replica, task_id: WorknodeId, result: Step) -> Step:
    """
    Return the claim of the agent that did the work for a task's result.

    If a reviewer recorded the result, this is the claim of the agent that delivered it.
    """
    state = replica.store.task_state(task_id)
    delivery = current_delivery(replica, task_id) if result is state.result else None
    delivered = delivery and state.claims.get((replica.author_of(delivery.dot), delivery.attempt))
    return delivered or state.claims[replica.author_of(result.at), result.attempt]


def claim_view(context: Context, task_id: WorknodeId, caller: Caller) -> ClaimView | None:
    """
    Describe the current claim on a task, or else the caller's last one; None if neither exists.

    `lease` is `held`, `silent` (expired, so that others are offered the task) or `over` (the claim
    has ended). `away` means that the claimant's node is unresponsive, `won` that the current claim
    is the caller's, and `told` is how a finished claim ended.
    """
    replica = context.node.replica
    state = replica.store.task_state(task_id)
    claim = state.holder or caller.last_claim(replica, state)
    if claim is None:
        return None
    author = replica.author_of(claim.at)
    agent = agent_of(replica, author, claim.session)
    is_over = claim is not state.holder
    part = part_of(replica.store, task_id)
    return {
        "agent": agent_record_id(replica, agent),
        "name": holder_name(context, claim),
        "session": session_name(replica, agent) or None,
        "node_id": author.hex(),
        "attempt": claim.attempt,
        "token": token_of(claim, replica.store.order, part.number if part else 0),
        "since": iso(milliseconds(claim.hlc)),
        "lease": "over" if is_over else "silent" if is_lease_expired(context, task_id) else "held",
        "away": not is_over and is_unresponsive(context, author),
        "won": not is_over and caller.has_made(replica, claim),
        "told": None if not is_over else claim_outcome(state, claim),
    }


def is_lease_expired(context: Context, task_id: WorknodeId) -> bool:
    """Return whether the lease of the claim on a task has expired, so others may take it over."""
    return offers.is_holder_unresponsive(context.node.beats, context.node.replica.store, task_id)


def is_unresponsive(context: Context, author: NodeKey) -> bool:
    """
    Return whether the node *author* has missed enough heartbeats to be considered down.

    This does not imply that its claims have expired: those made by people never do.
    """
    beats = context.node.beats
    return beats.is_lease_expired(author, lease_ms=LEASE_BEATS * beats.beat_ms)


def claim_outcome(state: TaskState, claim: Step) -> str | None:
    """Return how a claim on a task ended, such as by release or failure; None if still active."""
    outcome = state.outcomes.get(claim.at, HOLDS)
    return None if outcome == HOLDS else outcome


def work_view(context: Context, task_id: WorknodeId) -> WorkView:
    """Describe a task for output, with its current claim (or the caller's last) and its results."""
    return work_views(context, [task_id])[0]


def work_views(context: Context, task_ids: Iterable[WorknodeId]) -> list[WorkView]:
    """Return the `work_view` of each task. They share the paths and names of their ancestors."""
    context.node.tasks.refresh()
    views = context.views()
    caller = Caller.of(context)
    return [
        {
            **context.response(task_id, views),
            **_optional_keys(context, task_id),
            "claim": claim_view(context, task_id, caller),
            **results_of(context, task_id),
        }
        for task_id in task_ids
    ]


def _optional_keys(context: Context, task_id: WorknodeId) -> _Optional:
    replica = context.node.replica
    optional: _Optional = {"has_input": True} if has_input(replica, task_id) else {}
    if (part := part_of(replica.store, task_id)) is not None:
        optional["part_of"] = {"address": id_text(part.address), "number": part.number}
    if (tenant := context.node.tasks.containers.tenant_of(task_id)) is not None:
        optional["tenant"] = title_of(replica, tenant)
    lock = register(replica, part.address if part else task_id, NS_PLAIN, LOCK)
    if isinstance(lock, str):
        optional["lock"] = redacted(replica, lock)
    return optional


def results_of(context: Context, task_id: WorknodeId) -> Results:
    """Describe a task's results. Redacted secrets are not hidden yet."""
    replica = context.node.replica
    state = replica.store.task_state(task_id)
    record = replica.store.worknodes.get(task_id)
    alternates = [] if record is None else distinct_alternates(record, state)

    def result_view(result: Step) -> ResultView:
        claim = claim_for_result(replica, task_id, result)
        value = stored_result(replica, task_id, result)
        document = node_of(value)
        return {
            "by": holder_name(context, claim),
            "attempt": result.attempt,
            "at": iso(milliseconds(result.hlc)),
            "text": value if isinstance(value, str) else None,
            "document": None if document is None else id_text(document),
        }

    return {
        "result": result_view(state.result) if state.result is not None else None,
        "alternates": [result_view(result) for result in alternates],
    }


def stored_result(replica: Replica, task_id: WorknodeId, result: Step) -> Value:
    """Return a result's text, or the reference to its document."""
    is_accepted = result is replica.store.task_state(task_id).result
    delivery = current_delivery(replica, task_id) if is_accepted else None
    if delivery and (history := history_of(replica.store, task_id)).has_race:
        return history.result_of(delivery)
    return result.value[1] if isinstance(result.value, tuple) else None


def short_result(replica: Replica, task_id: WorknodeId) -> str | None:
    """Return a task's accepted result if it is one line. Unlike a longer one, that is no item."""
    record = replica.store.worknodes.get(task_id)
    result = replica.store.task_state(task_id).result if record and record.steps else None
    value = None if result is None else stored_result(replica, task_id, result)
    return value if isinstance(value, str) else None


def task_ref(task: WorknodeSummary) -> TaskRef:
    """Reduce a task's summary to its id, short id, title and status."""
    return TaskRef(id=task["id"], short=task["short"], title=task["title"], status=task["status"])


def result_summary(replica: Replica, result: Step) -> str | None:
    """Summarize a task's result in one line: its text, or the title of the document that has it."""
    value = result.value[1] if isinstance(result.value, tuple) else None
    if isinstance(value, str):
        return value
    document = node_of(value)
    return None if document is None else title_of(replica, document)


def last_failure(replica: Replica, task: WorknodeId) -> str | None:
    """Return the reason of the task's latest failed attempt."""
    record = replica.store.worknodes.get(task)
    steps = sorted(record.steps if record else (), key=lambda step: step.hlc)
    reasons = [
        step.value[1]
        for step in steps
        if step.code == OP_RESULT and isinstance(step.value, tuple) and not is_ok(step)
    ]
    return next((reason for reason in reversed(reasons) if isinstance(reason, str)), None)


def standing_failure(replica: Replica, task: WorknodeId) -> str | None:
    """Return the reason of the task's last result if that is a failure, never of an earlier one."""
    record = replica.store.worknodes.get(current_part(replica.store, task))
    results = (step for step in (record.steps if record else ()) if step.code == OP_RESULT)
    last = max(results, key=lambda step: step.hlc, default=None)
    if last is None or is_ok(last) or not isinstance(last.value, tuple):
        return None
    return last.value[1] if isinstance(last.value[1], str) else None


def failure_reason(context: Context, task: WorknodeId) -> str | None:
    """Return why a task in the stage `failed` has no result, also if it has expired."""
    node = context.node
    reason = standing_failure(node.replica, task)
    ending = node.tasks.ending(task, node.now().wall_ms)
    if reason is None and ending is not None and ending.cause is FailureCause.EXPIRED:
        return "it has expired: its `expires_after` ended before a worker had finished it"
    return reason


def next_step_hint(status: str, short: str) -> str:
    """Return a hint that names the command to make a task with this *status* claimable again."""
    match status:
        case "failed" | "expired":
            return f"requeue it: mesh redrive {short}"
        case "completed" | "blocked" | "cancelled":
            return f"reopen it: mesh reopen {short}"
        case _:
            return "see what it waits for: mesh ready --explain"


def describe_obstacle(replica: Replica, obstacle: Obstacle) -> str:
    """Describe why a task cannot be claimed, with the short ids of the tasks that block it."""
    return f"{obstacle.why} {_id_list(replica, obstacle.on)}".rstrip()


def describe_rest(replica: Replica, rest: Rest) -> str:
    """Describe what is left of an ended task."""
    short = short_id(replica, rest.task)
    match rest.kind:
        case Left.OPEN_CHILD:
            return f"its child {short} has yet to be cancelled"
        case Left.RUN:
            return (
                f"its handler has not returned; to go on without it: mesh release --force {short}"
            )
        case Left.OTHER_TASK:
            return f"it waits for the end of {short}"
        case Left.HOOK:
            return f"its on_failure {short} has not ended"
        case _:
            assert_never(rest.kind)


def _id_list(replica: Replica, task_ids: Sequence[WorknodeId]) -> str:
    listed = ", ".join(_marked_id(replica, task_id) for task_id in task_ids[:_LISTED_MAX])
    more = len(task_ids) - _LISTED_MAX
    return f"{listed} and {more} more" if more > 0 else listed


def _marked_id(replica: Replica, task_id: WorknodeId) -> str:
    """Return the short id of a task that blocks another, with "(failed)" or a tenant's name."""
    if swarm_of(replica.store, task_id) is not None:
        return f"{short_id(replica, task_id)} (the tenant {title_of(replica, task_id):.64})"
    has_failed = read_fields(replica, task_id).register(*STATUS) == "failed"
    return short_id(replica, task_id) + (" (failed)" if has_failed else "")
