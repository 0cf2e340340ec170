"""The brief of a task: everything from outside its own fields that is needed to work on it."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Final

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import SET
from mesh.features.agents.attempt_notes import cut, notes_of, summary_of
from mesh.features.agents.claim_views import current_delivery, result_summary
from mesh.features.coding_agents.attachments import Attachment, attachments_of
from mesh.features.memory.handlers import FOLDER, RememberedView, known_fixes, remembered_view
from mesh.features.memory.index import knowledge_index
from mesh.features.policy.authorship import gate_texts
from mesh.features.policy.gates import NamedGate, gates_of
from mesh.features.policy.plans import plan_at, plans_over
from mesh.features.tasks.goals.approvals import is_unattended
from mesh.features.tasks.goals.breakdown import Planning, planning_of
from mesh.features.tasks.goals.executive import Oversight, oversight_of
from mesh.features.tasks.goals.file_requests import HOW_TO_ASK
from mesh.features.tasks.outcomes.results import BODY
from mesh.features.tasks.steering.trust import Trust
from mesh.features.tree.task_history import TaskHistory, history_of
from mesh.features.tree.work_log import LogEntry, work_log
from mesh.operations.args import BriefArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle import history as lifecycle
from mesh.worknode.lifecycle.gates import checked_task, lineage
from mesh.worknode.lifecycle.goals import is_goal
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import WorknodeRef, ancestors_of, reference
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.store import STATUS
from mesh.worknode.syntax.text import node_of
from mesh.worknode.system.folders import folder_named

#: Limits that keep a brief small enough for a prompt.
PARENTS_MAX: Final = 5
PREREQUISITES_MAX: Final = 20
TEXT_CHARACTERS_MAX: Final = 4_000
_FAILURES_MAX: Final = 5
_FAILURES: Final = ("failed", "rejected", "returned")
#: Guesses: what a prompt can carry, and the newest decisions from which they are chosen.
DECISIONS_MAX: Final = 10
FIXES_MAX: Final = 5
_CANDIDATES_MAX: Final = 200
#: What workers, gates and landers put before a command's output. It would dilute the error's words.
_LABEL: Final = re.compile(
    r"^.{0,200}?(?:exit code \d+|exited with [\w ]{1,50}|failed \(\d+\)|timed out):\s"
)


class Parent(WorknodeRef):
    """An ancestor of the task."""

    kind: str
    description: str | None
    acceptance_criteria: str | None


class Prerequisite(WorknodeRef):
    """A dependency or subtask of the task, its last result, and the summary of all its work."""

    status: str | None
    result: str | None
    summary: str | None
    branch: str | None


class Brief(TaskHistory):
    """
    A task's history, its ancestors (`parents`, nearest first) and its prerequisites.

    Attributes:
        fixes: The recorded fixes for its failures, or for an error that it describes.
        file_rules: What the plans above it allow, in sentences.
        delivered: The result of its delivery.
        planning: Set if it is a goal.
        goal: Set if it is below a goal.
        gates: Those that its work must pass.
        oversight: Set if it is an executive's check of a goal.
    """

    parents: list[Parent]
    prerequisites: list[Prerequisite]
    decisions: list[RememberedView]
    fixes: list[RememberedView]
    file_rules: list[str]
    delivered: str | None
    planning: Planning | None
    is_unattended: bool
    work_log: list[LogEntry]
    goal: GoalContext | None
    gates: list[NamedGate]
    attachments: list[Attachment]
    oversight: Oversight | None


async def brief(context: Context, args: BriefArgs) -> Brief:
    """
    Return the history, the parents and the prerequisites of a task.

    With `trust`, what the trust rule does not judge before a claim is left out unless trusted.
    """
    task_id = resolve(context.node.replica, args["node"])
    trust = tuple(args["trust"])
    oversight = await oversight_of(context, task_id, trust)
    trusts = Trust.signers(context, trust)
    doubted = Trust.of(context, trust).doubted(task_id) if trust else []
    entries = await work_log(context, task_id, trusts, {text.hlc for text in doubted})
    goal = await goal_context(context, task_id, trust)
    history = await history_of(context, task_id)
    decisions = await _decisions_for(context, task_id, trust)
    fixes = await _fixes_for(context, _errors(context.node.replica, task_id, history), trust)
    replica = context.node.replica
    backlog = context.node.tasks
    store = replica.store
    parents = (ancestor for ancestor in ancestors_of(store, task_id) if ancestor != store.root)
    subtasks = (
        child
        for child in store.siblings(task_id)
        if kind_of(store, child) in CLAIMABLE and not checked_task(store, child)
    )
    needs = [*filter(store.exists, sorted(backlog.links.needs(task_id))), *subtasks]
    views = context.views()
    accepts = Trust.filter(context, trust)
    return {
        **history,
        "decisions": decisions,
        "fixes": fixes,
        "file_rules": list(_file_rules(context, task_id)),
        "delivered": _delivered(replica, task_id),
        "planning": planning_of(context, task_id),
        "is_unattended": is_unattended(replica, task_id),
        "work_log": entries,
        "goal": goal,
        "oversight": oversight,
        "attachments": attachments_of(context, task_id, trusts),
        "gates": [
            {"name": gate.name, **gate.rules}
            for gate in gates_of(context, task_id)
            if all(trusts(text.signer) for text in gate_texts(replica, gate.defined_on))
        ],
        "parents": [
            {
                **reference(replica, ancestor),
                "kind": kind_of(store, ancestor),
                "description": _text(replica, ancestor, "description"),
                "acceptance_criteria": _criteria(replica, ancestor, accepts),
            }
            for ancestor in islice(filter(context.can_see, parents), PARENTS_MAX)
        ],
        "prerequisites": [
            {
                **reference(replica, other),
                "status": views.brief(other)["status"],
                "result": _result(replica, other),
                "summary": _summary(replica, other, trusts),
                "branch": _text(replica, other, "branch"),
            }
            for other in islice(filter(context.can_see, dict.fromkeys(needs)), PREREQUISITES_MAX)
        ],
    }


def _criteria(
    replica: Replica, item: WorknodeId, accepts: Callable[[WorknodeId], bool]
) -> str | None:
    criteria = _text(replica, item, "acceptance_criteria")
    return criteria if criteria and accepts(item) else None


def _summary(replica: Replica, task: WorknodeId, trusts: Callable[[NodeKey], bool]) -> str | None:
    is_trusted = all(trusts(note.signer) for note in notes_of(replica, task))
    return summary_of(replica, task) if is_trusted else None


def _errors(replica: Replica, task_id: WorknodeId, history: TaskHistory) -> list[str]:
    """Return the texts that may hold a known error, the latest first."""
    attempts = (one for one in reversed(history["attempts"]) if one["outcome"] in _FAILURES)
    reasons = [one["reason"] for one in islice(attempts, _FAILURES_MAX)]
    # A rejection lists its findings, each of which may be another error.
    findings = (history["failure"] or "").split("\n- ")[1 : _FAILURES_MAX + 1]
    texts = (*findings, history["failure"], *reasons, _text(replica, task_id, "description"))
    return [text for text in texts if text and text.strip()]


def _file_rules(context: Context, task_id: WorknodeId) -> Iterator[str]:
    for plan in plans_over(context.node.replica, task_id):
        for scope in plan.phases:
            if scope.name == plan.phase:
                yield f"Change only files that match: {', '.join(scope.files)}"
        for scope in plan.agents:
            yield f"An agent named {scope.name} may change only: {', '.join(scope.files)}"
        if plan.keep:
            yield f"Do not delete or rename files that match: {', '.join(plan.keep)}"
        if plan.files_max is not None:
            yield f"Change at most {plan.files_max} files"
    if (own := plan_at(context.node.replica, task_id)) is not None and own.phases:
        yield HOW_TO_ASK


def _delivered(replica: Replica, task_id: WorknodeId) -> str | None:
    delivery = current_delivery(replica, task_id)
    result = lifecycle.history_of(replica.store, task_id).result_of(delivery)
    if document := node_of(result):
        return _text(replica, document, BODY)
    return result if isinstance(result, str) else None


def _result(replica: Replica, other: WorknodeId) -> str | None:
    """Return a task's result text, or else a decision's choice or the reason for closing."""
    result = replica.store.task_state(other).result
    if result is None:
        return _text(replica, other, "choice") or _text(replica, other, "close_reason")
    document = node_of(result.value[1]) if isinstance(result.value, tuple) else None
    return result_summary(replica, result) if document is None else _text(replica, document, BODY)


def _text(replica: Replica, worknode_id: WorknodeId, name: str) -> str | None:
    text = read_fields(replica, worknode_id).register(NS_PLAIN, name)
    return cut(text, TEXT_CHARACTERS_MAX) if isinstance(text, str) else None


async def _decisions_for(
    context: Context, task: WorknodeId, trust: tuple[str, ...]
) -> list[RememberedView]:
    """
    Return the accepted decisions of a task's ancestors and of the whole mesh.

    Those made nearest to the task come first, and among them the newest.
    """
    memory = await knowledge_index(context.node)
    replica = context.node.replica
    store = replica.store
    accepts = Trust.filter(context, trust)
    path = [*lineage(store, task), folder_named(store, FOLDER)]

    def applies(decision: WorknodeId) -> bool:
        return (
            store.parent(decision) in path
            and read_fields(replica, decision).register(*STATUS) == "accepted"
            and context.can_see(decision)
            and accepts(decision)
        )

    def distance(decision: WorknodeId) -> int:
        related = map(node_of, read_fields(replica, decision).members(NS_PLAIN, "related", SET))
        places = {at for item in (decision, *filter(None, related)) for at in lineage(store, item)}
        return next(index for index, item in enumerate(path) if item in places)

    nearest = sorted(memory.latest(["decision"], _CANDIDATES_MAX, applies), key=distance)
    return [remembered_view(context, decision) for decision in nearest[:DECISIONS_MAX]]


async def _fixes_for(
    context: Context, failures: Iterable[str], trust: tuple[str, ...]
) -> list[RememberedView]:
    """Return the recorded fixes for errors like *failures*, in that order."""
    fixes: dict[str, RememberedView] = {}
    for error in dict.fromkeys(_LABEL.sub("", text).strip() or text for text in failures):
        fixes |= {fix["id"]: fix for fix in await known_fixes(context, error)}
    replica = context.node.replica
    accepts = Trust.filter(context, trust)
    return [fix for fix in fixes.values() if accepts(resolve(replica, fix["id"]))][:FIXES_MAX]


# -- the goal above a subtask ---------------------------------------------------------------------
# What the agent of a subtask is told about the breakdown that made it.

#: Guesses: the siblings that a prompt lists, and the children among which they are sought.
SIBLINGS_MAX: Final = 20
_CHILDREN_MAX: Final = 200
_APPROVAL: Final = "Approved the breakdown."


class Sibling(WorknodeRef):
    """Another subtask of the same goal."""

    stage: Stage | None


class GoalContext(WorknodeRef):
    """
    The nearest goal above a task.

    Attributes:
        rationale: The planner's final message, without its subtasks.
        remarks: What people have said on the goal, and the questions that they answered.
    """

    rationale: str | None
    remarks: list[LogEntry]
    siblings: list[Sibling]


async def goal_context(
    context: Context, task: WorknodeId, trust: tuple[str, ...]
) -> GoalContext | None:
    """Describe the goal above *task*, if any. With *trust*, untrusted text is left out."""
    store = context.node.replica.store
    above = filter(context.can_see, ancestors_of(store, task))
    goal = next((g for g in above if (one := store.worknodes.get(g)) and is_goal(one)), None)
    if goal is None:
        return None
    entries = await work_log(context, goal, Trust.signers(context, trust))
    node = context.node
    accepts = Trust.filter(context, trust)
    store, now_ms = node.replica.store, node.now().wall_ms
    entries = entries if accepts(goal) else []
    siblings = (
        Sibling(**reference(node.replica, other), stage=stage)
        for other in store.siblings(goal)[-_CHILDREN_MAX:]
        if other != task and kind_of(store, other) in CLAIMABLE and not checked_task(store, other)
        if (stage := node.tasks.stage(other, now_ms)) is not Stage.CANCELLED
        and context.can_see(other)
        and accepts(other)
    )
    return {
        **reference(node.replica, goal),
        "rationale": next((e["text"] for e in reversed(entries) if e["kind"] == "summary"), None),
        "remarks": [
            entry
            for entry in entries
            if entry["kind"] == "question" or not (entry["is_agent"] or entry["text"] == _APPROVAL)
        ],
        "siblings": list(islice(siblings, SIBLINGS_MAX)),
    }
