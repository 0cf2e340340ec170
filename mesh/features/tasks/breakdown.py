"""
The life of a goal: an agent proposes its breakdown, a person decides, and its subtasks complete it.

Proposing needs only the permissions of a worker. The approval needs PLAN, because it turns each
subtask's list of files into a plan. `mesh.worknode.goals` describes what is stored.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final, TypedDict

from capability.ids import TRASH, WorknodeId
from capability.ops import NS_PLAIN, NS_PLAN
from capability.permissions import ARCHIVE, PLAN, WRITE
from mesh.core.errors import Denied, Precondition
from mesh.core.writes import Move, SetRegister, Write
from mesh.features.agents.authority import is_agent, permission_filter
from mesh.features.agents.claim_views import current_delivery
from mesh.features.memory.handlers import caller_name, comment_on
from mesh.features.policy.plans import plan_at, plan_writes
from mesh.features.tasks.proposal import DEPTH_MAX, InvalidProposal, Subtask, parse_proposal
from mesh.features.tree.batch import Step, compose_batch
from mesh.node.node import Node
from mesh.operations.args import BreakdownApprovalArgs, BreakdownCheckArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.gates import lineage
from mesh.worknode.goals import BREAKDOWN, DECISION, decision_on, is_goal, subtasks_in
from mesh.worknode.names import WorknodeRef, reference, short_id
from mesh.worknode.obstacles import Obstacle, WaitReason
from mesh.worknode.reading import read_fields
from mesh.worknode.record import CLOSED
from mesh.worknode.resolve import resolve
from mesh.worknode.stage import Stage
from mesh.worknode.store import STATUS
from mesh.worknode.task import PAUSE
from mesh.worknode.task_state import COMPLETED
from mesh.worknode.text import from_json, id_text, to_json

#: Plain registers: the files of a proposed subtask, and the approval by which a goal was completed.
_FILES: Final = "_proposed_files"
_COMPLETED_BY: Final = "_completed_breakdown"
#: A PLAN register of any item: whether breakdowns below it need a person's approval.
_NEEDS_APPROVAL: Final = "_breakdown_approval"
#: What subtasks take from their goal, so that the same gates and workers apply to them.
_INHERITED: Final = ("labels", "skills", "priority", "type", "max_retries", "assignees")
_PHASE: Final = "work"


class ProposedSubtask(WorknodeRef):
    """A subtask of a breakdown. `after` has the ids of the tasks that it depends on."""

    description: str | None
    acceptance_criteria: str | None
    after: list[str]
    files: list[str]
    breakdown: bool


class Planning(TypedDict):
    """What the planner of a goal needs: the last breakdown, if it was rejected, and the reason."""

    may_nest: bool
    rejection: str | None
    rejected: list[ProposedSubtask]


class ApprovalSetting(WorknodeRef):
    """Whether the breakdowns in a subtree wait for a person."""

    required: bool


def proposed(context: Context, goal: WorknodeId) -> tuple[WorknodeId, ...]:
    """Return the subtasks of the breakdown that awaits a decision; none for any other task."""
    node = context.node
    delivery = current_delivery(node.replica, goal)
    if delivery is None or node.tasks.stage(goal, node.now().wall_ms) is not Stage.REVIEW:
        return ()
    # The deliverer wrote this list, and a decision changes the tasks in it.
    return tuple(task for task in subtasks_in(delivery.document) if _is_from(node, goal, task))


def pending_views(context: Context, subtasks: Sequence[WorknodeId]) -> list[ProposedSubtask]:
    """Describe the proposed *subtasks* that a person has not cancelled."""
    node, now_ms = context.node, context.node.now().wall_ms
    kept = [task for task in subtasks if node.tasks.stage(task, now_ms) is not Stage.CANCELLED]
    return _views(context, kept)


def _is_from(node: Node, goal: WorknodeId, task: WorknodeId) -> bool:
    origin = node.replica.store.origins.get(task)
    return origin is not None and origin.parent == goal and _files(node.replica, task) is not None


def _files(replica: Replica, task: WorknodeId) -> list[str] | None:
    stored = to_json(read_fields(replica, task).register(NS_PLAIN, _FILES))
    return [name for name in stored.split(",") if name] if isinstance(stored, str) else None


def _views(context: Context, subtasks: Sequence[WorknodeId]) -> list[ProposedSubtask]:
    """Describe proposed subtasks as they are now, since a person may edit them before deciding."""
    replica = context.node.replica
    views: list[ProposedSubtask] = []
    for task in filter(replica.store.exists, subtasks):
        fields, plan = context.view(task)["fields"], plan_at(replica, task)
        planned = [name for scope in plan.phases for name in scope.files] if plan else None
        views.append(
            {
                **reference(replica, task),
                "description": fields.get("description"),
                "acceptance_criteria": fields.get("acceptance_criteria"),
                "after": sorted(map(id_text, context.node.tasks.needs(task))),
                "files": planned or _files(replica, task) or [],
                "breakdown": fields.get(BREAKDOWN) is True,
            }
        )
    return views


# -- proposing ------------------------------------------------------------------------------------


def planning_of(context: Context, task: WorknodeId) -> Planning | None:
    """Return what a goal's planner needs to know; None if the task is not a goal."""
    record = context.node.replica.store.worknodes[task]
    if not is_goal(record):
        return None
    decision = decision_on(record)
    rejected = decision.subtasks if decision and decision.rejection else ()
    return {
        "may_nest": _may_nest(context.node.replica, task),
        "rejection": decision.rejection if decision else None,
        "rejected": _views(context, rejected),
    }


def _may_nest(replica: Replica, goal: WorknodeId) -> bool:
    records = filter(None, map(replica.store.worknodes.get, lineage(replica.store, goal)))
    return sum(map(is_goal, records)) < DEPTH_MAX


async def check(context: Context, args: BreakdownCheckArgs) -> list[str]:
    """Return the errors of a breakdown, without writing anything."""
    replica = context.node.replica
    try:
        parse_proposal(
            args["subtasks"], may_nest=_may_nest(replica, resolve(replica, args["node"]))
        )
    except InvalidProposal as error:
        return error.errors
    return []


async def proposal_writes(
    context: Context, goal: WorknodeId, text: str
) -> tuple[list[WorknodeId], list[Write]]:
    """Validate the breakdown *text*; return its subtasks, and the writes that create them."""
    replica = context.node.replica
    if not is_goal(replica.store.worknodes[goal]):
        raise Precondition(
            f"task {short_id(replica, goal)} is not a goal, so it takes no breakdown",
            hint="add subtasks with `mesh batch`, or create a goal: mesh create TITLE --breakdown",
        )
    subtasks = parse_proposal(text, may_nest=_may_nest(replica, goal))
    fields = context.view(goal)["fields"]
    inherited = {name: fields[name] for name in _INHERITED if fields.get(name) not in (None, [])}
    ids, writes = await compose_batch(context, goal, [_step(task, inherited) for task in subtasks])
    for task_id, task in zip(ids, subtasks, strict=True):
        writes += [
            SetRegister(task_id, NS_PLAIN, _FILES, ",".join(task.files)),
            SetRegister(task_id, NS_PLAIN, PAUSE, from_json({"by_status": False})),
        ]
    return ids, writes


def _step(task: Subtask, inherited: dict[str, object]) -> Step:
    own = {
        "description": task.description,
        "acceptance_criteria": task.acceptance_criteria,
        BREAKDOWN: task.is_goal,
    }
    fields = inherited | {name: value for name, value in own.items() if value}
    return Step(task.title, "task", task.ref, task.after, fields, parent=None, depth=0)


def require_breakdown(context: Context, task: WorknodeId) -> None:
    """Raise Precondition if an agent finishes a goal itself, and so skips the approval."""
    if is_goal(context.node.replica.store.worknodes[task]) and is_agent(context):
        raise Precondition(
            f"task {short_id(context.node.replica, task)} is a goal, which its subtasks complete",
            hint="propose subtasks in your final message, or with `mesh done --subtasks JSON`",
        )


# -- deciding -------------------------------------------------------------------------------------


async def decide(context: Context, goal: WorknodeId, rejection: str | None) -> None:
    """Approve the breakdown that awaits a decision, or reject it with a text."""
    short = short_id(context.node.replica, goal)
    _require_planner(context, goal, f"decide on the breakdown of {short}")
    text = (
        "Approved the breakdown." if rejection is None else f"Rejected the breakdown: {rejection}"
    )
    writes = _decision_writes(context, goal, caller_name(context), rejection)
    await context.submit([comment_on(context, goal, text), *writes])


def _require_planner(context: Context, item: WorknodeId, action: str) -> None:
    if not permission_filter(context, PLAN | WRITE)(item):
        raise Denied(
            f"you need the permissions PLAN and WRITE to {action}",
            hint="ask a member with the role `executive` or `coordinator` to do it",
        )
    if is_agent(context):
        raise Denied(f"only a person can {action}", hint="use a terminal or the web UI: mesh ui")


def _decision_writes(
    context: Context, goal: WorknodeId, by: str, rejection: str | None
) -> Iterator[Write]:
    replica, subtasks = context.node.replica, proposed(context, goal)
    decision = {"subtasks": list(map(id_text, subtasks)), "by": by, "rejection": rejection}
    yield SetRegister(goal, NS_PLAN, DECISION, from_json(decision))
    # This ends the delivery without using an attempt. The goal then waits for its subtasks.
    yield SetRegister(goal, *STATUS, "pending")
    for task in replica.store.siblings(goal):
        row, files = context.node.tasks.row(task), _files(replica, task)
        if row is None or files is None or row.status in CLOSED:
            continue
        if rejection is None and task in subtasks:
            if files and plan_at(replica, task, is_any=True) is None:
                rules = {"phases": [{"name": _PHASE, "files": files}]}
                yield from plan_writes(context, task, "Files of this subtask", rules, _PHASE)
            yield SetRegister(task, NS_PLAIN, PAUSE, None)
        elif task in subtasks or row.is_paused:
            # Any other was proposed at the same time, on the other side of a partition.
            yield SetRegister(task, *STATUS, "cancelled")
            if permission_filter(context, ARCHIVE)(task):
                yield Move(task, TRASH)


def proposing_goal(context: Context, task: WorknodeId) -> WorknodeId | None:
    """Return the goal whose breakdown includes *task* and awaits a decision, if any."""
    goal = context.node.replica.store.parent(task)
    return goal if goal is not None and task in proposed(context, goal) else None


def require_approved(context: Context, task: WorknodeId) -> None:
    """Raise Precondition if *task* belongs to a breakdown that awaits a decision."""
    replica = context.node.replica
    if (goal := proposing_goal(context, task)) is not None:
        short = short_id(replica, goal)
        raise Precondition(
            f"task {short_id(replica, task)} is paused until the breakdown of {short} is approved",
            hint=f"read and decide on it: mesh review {short}",
        )


async def set_approval(context: Context, args: BreakdownApprovalArgs) -> ApprovalSetting:
    """Show or set whether the breakdowns in a subtree wait for a person."""
    replica = context.node.replica
    item = context.subtree(args["on"])
    if args["setting"] is not None:
        _require_planner(context, item, "change whether breakdowns need approval")
        await context.submit([SetRegister(item, NS_PLAN, _NEEDS_APPROVAL, args["setting"] == "on")])
    return {**reference(replica, item), "required": _needs_approval(replica, item)}


def _needs_approval(replica: Replica, item: WorknodeId) -> bool:
    path = lineage(replica.store, item)
    settings = (read_fields(replica, above).register(NS_PLAN, _NEEDS_APPROVAL) for above in path)
    return next((setting for setting in settings if isinstance(setting, bool)), True)


# -- what needs nobody ----------------------------------------------------------------------------


def goal_obstacle(context: Context, task: WorknodeId, *, runs_agent: bool) -> Obstacle | None:
    """Return why a goal is not offered to the caller; None if it is, or is no goal."""
    row = context.node.tasks.row(task)
    if row is None or not row.is_goal:
        return None
    if below := _open_subtasks(context.node, task):
        # Other tasks may start once these are delivered.
        return Obstacle(WaitReason.SUBTASKS, "has open subtasks:", below)
    if _completion_writes(context.node, task):
        return Obstacle(WaitReason.ROLE, "is being completed, since its subtasks are done")
    if runs_agent or not is_agent(context):
        return None
    return Obstacle(WaitReason.ROLE, "is a goal, for `mesh work --agent` to break down")


def _open_subtasks(node: Node, goal: WorknodeId) -> tuple[WorknodeId, ...]:
    children = node.replica.store.siblings(goal)
    return tuple(c for c in children if (row := node.tasks.row(c)) and row.is_task and row.is_open)


def is_settling(context: Context, task: WorknodeId) -> bool:
    """Return whether this node is about to complete the goal, which may unblock other tasks."""
    row = context.node.tasks.row(task)
    is_due = row is not None and row.is_goal and _completion_writes(context.node, task)
    return bool(is_due) and permission_filter(Context(context.node, True), WRITE)(task)


def _completion_writes(node: Node, goal: WorknodeId) -> list[Write]:
    """
    Return the writes that complete a goal whose subtasks have ended; else none.

    They set the status and need no claim, so any number of nodes may make them. A goal that was
    reopened, or all of whose subtasks were cancelled, is broken down again instead.
    """
    replica, backlog = node.replica, node.tasks
    decision = decision_on(replica.store.worknodes[goal])
    if decision is None or decision.rejection is not None:
        return []
    is_reopened = read_fields(replica, goal).register(NS_PLAIN, _COMPLETED_BY) == decision.hlc
    if is_reopened or _open_subtasks(node, goal) or backlog.obstacle(goal, node.now().wall_ms):
        return []
    done = sum(bool(row and row.status == COMPLETED) for row in map(backlog.row, decision.subtasks))
    if not done:
        return []
    reason = f"{done} of {len(decision.subtasks)} subtasks done"
    reason += "" if done == len(decision.subtasks) else "; the others were cancelled"
    return [
        SetRegister(goal, NS_PLAIN, "close_reason", reason),
        SetRegister(goal, NS_PLAIN, _COMPLETED_BY, decision.hlc),
        SetRegister(goal, *STATUS, COMPLETED),
    ]


async def settle_goals(node: Node) -> None:
    """
    Approve the breakdowns that need no person, and complete the goals whose subtasks are done.

    Each is left to other nodes if this one lacks the permission. Cost: O(open goals).
    """
    context = Context(node, is_running=True)
    for goal in node.tasks.goals():
        if proposed(context, goal) and not _needs_approval(node.replica, goal):
            needs, writes = PLAN | WRITE, list(_decision_writes(context, goal, node.name, None))
        else:
            needs, writes = WRITE, _completion_writes(node, goal)
        if writes and permission_filter(context, needs)(goal):
            with suppress(Denied):
                await node.submit(writes)
