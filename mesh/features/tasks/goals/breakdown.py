"""
The life of a goal: an agent proposes its breakdown, a person decides, and its subtasks complete it.

Proposing needs only the permissions of a worker. The approval needs PLAN, because it turns each
subtask's list of files into a plan. `mesh.worknode.lifecycle.goals` describes what is stored.

A breakdown is a delivery of paused subtasks, so that a person can edit them with the usual
commands. The goal is completed by a status write and not by a result, so every node may make that
write without a race.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, TypedDict

from capability.ids import TRASH, WorknodeId
from capability.ops import NS_PLAIN, NS_PLAN
from capability.permissions import ARCHIVE, PLAN, WRITE
from mesh.core.errors import Precondition
from mesh.core.writes import Move, SetRegister, Write
from mesh.features.agents.authority import is_person, permission_filter
from mesh.features.agents.claim_views import current_delivery, writer_for
from mesh.features.memory.handlers import caller_name, comment_on
from mesh.features.policy.file_scopes import parse_patterns
from mesh.features.policy.gates import copied_gates
from mesh.features.policy.plans import plan_at, plan_writes
from mesh.features.tasks.goals import follow_ups, judgement
from mesh.features.tasks.goals.approvals import (
    PLAN_TITLE,
    files_write,
    may_decide,
    needs_approval,
    proposed_files,
    require_planner,
)
from mesh.features.tasks.goals.proposal import DEPTH_MAX, InvalidProposal, Subtask, parse_proposal
from mesh.features.tasks.goals.replanning import open_subtasks, replaced_gates
from mesh.features.tasks.goals.rival_plans import running_plans
from mesh.features.tree.batch import Step, compose_batch
from mesh.node.node import Node
from mesh.operations.args import BreakdownCheckArgs, BreakdownFilesArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.decisions import stops
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lifecycle.facts import Planned, PlanRejected
from mesh.worknode.lifecycle.gates import gates_at, lineage
from mesh.worknode.lifecycle.goals import (
    BREAKDOWN,
    is_goal,
    is_judged,
    subtasks_in,
)
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lifecycle.obstacles import Obstacle, WaitReason
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import WorknodeRef, reference, short_id
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.state.record import CLOSED
from mesh.worknode.state.task_state import COMPLETED
from mesh.worknode.syntax.text import id_text, to_json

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
    """
    What the planner of a goal needs: the last breakdown, if it was rejected, and the reason.

    `judging` is set if the run is to judge the goal.
    """

    may_nest: bool
    rejection: str | None
    rejected: list[ProposedSubtask]
    judging: judgement.Judging | None


def proposed(context: Context, goal: WorknodeId) -> tuple[WorknodeId, ...]:
    """Return the subtasks of the breakdown that awaits a decision; none for any other task."""
    node = context.node
    delivery = current_delivery(node.replica, goal)
    if delivery is None or node.tasks.stage(goal, node.now().wall_ms) is not Stage.REVIEW:
        return ()
    # The deliverer could have listed any task, and a decision changes the listed tasks. So accept
    # only those that were proposed below this goal.
    return tuple(task for task in subtasks_in(delivery.document) if _is_from(node, goal, task))


def pending_views(context: Context, subtasks: Sequence[WorknodeId]) -> list[ProposedSubtask]:
    """Describe the proposed *subtasks* that a person has not cancelled."""
    node = context.node
    now_ms = context.node.now().wall_ms
    kept = [task for task in subtasks if node.tasks.stage(task, now_ms) is not Stage.CANCELLED]
    return _views(context, kept)


def _is_from(node: Node, goal: WorknodeId, task: WorknodeId) -> bool:
    origin = node.replica.store.origins.get(task)
    return (
        origin is not None
        and origin.parent == goal
        and proposed_files(node.replica, task) is not None
    )


def _views(context: Context, subtasks: Sequence[WorknodeId]) -> list[ProposedSubtask]:
    """Describe proposed subtasks as they are now, since a person may edit them before deciding."""
    replica = context.node.replica
    views: list[ProposedSubtask] = []
    for task in filter(replica.store.exists, subtasks):
        fields = context.view(task)["fields"]
        plan = plan_at(replica, task)
        planned = [name for scope in plan.phases for name in scope.files] if plan else None
        views.append(
            {
                **reference(replica, task),
                "description": fields.get("description"),
                "acceptance_criteria": fields.get("acceptance_criteria"),
                "after": sorted(map(id_text, context.node.tasks.links.needs(task))),
                "files": planned or proposed_files(replica, task) or [],
                "breakdown": fields.get(BREAKDOWN) is True,
            }
        )
    return views


# -- proposing ------------------------------------------------------------------------------------


def planning_of(context: Context, task: WorknodeId) -> Planning | None:
    """Return what a goal's planner needs to know; None if the task is not a goal."""
    record = context.node.replica.store.worknodes.get(task)
    if record is None or not is_goal(record):
        return None
    decisions = history_of(context.node.replica.store, task).of(Planned)
    # Consider every decision that no other decision has seen. The planner then learns of a
    # rejection even if someone approved on the other side of a partition.
    last = (it for it in reversed(decisions) if not any(other.saw(it) for other in decisions))
    decision = next((it for it in last if isinstance(it, PlanRejected)), None)
    rejected = decision.subtasks if decision else ()
    return {
        "may_nest": _may_nest(context.node.replica, task),
        "rejection": decision.reason if decision else None,
        "rejected": _views(context, rejected),
        "judging": judgement.judging_of(context, task),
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


def remaining_work(context: Context, goal: WorknodeId, text: str) -> str:
    """Validate the breakdown *text*, and describe it for a person, instead of creating it."""
    subtasks = parse_proposal(text, may_nest=_may_nest(context.node.replica, goal))
    return "\n".join(["What remains to be done:", "", *(f"- {task.title}" for task in subtasks)])


async def proposal_writes(
    context: Context, goal: WorknodeId, text: str
) -> tuple[list[WorknodeId], list[Write]]:
    """Validate the breakdown *text*; return its subtasks, and the writes that create them."""
    replica = context.node.replica
    if not _is_goal(replica, goal):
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
            files_write(task_id, task.files),
            *stops.put(writer_for(context, task_id), stops.Proposed()),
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


def _is_goal(replica: Replica, item: WorknodeId) -> bool:
    # The root has no record until something is written to it.
    record = replica.store.worknodes.get(item)
    return record is not None and is_goal(record)


def require_breakdown(context: Context, task: WorknodeId) -> None:
    """Raise Precondition if an agent finishes a goal itself, and so skips the approval."""
    if _is_goal(context.node.replica, task) and not is_person(context):
        raise Precondition(
            f"task {short_id(context.node.replica, task)} is a goal, which its subtasks complete",
            hint="propose subtasks in your final message, or with `mesh done --subtasks JSON`",
        )


# -- deciding -------------------------------------------------------------------------------------


async def decide(context: Context, goal: WorknodeId, rejection: str | None) -> None:
    """Approve the breakdown that awaits a decision, or reject it with a text."""
    short = short_id(context.node.replica, goal)
    require_planner(context, goal, f"decide on the breakdown of {short}")
    text = (
        "Approved the breakdown." if rejection is None else f"Rejected the breakdown: {rejection}"
    )
    writes = _decision_writes(context, goal, caller_name(context), rejection)
    await context.submit([comment_on(context, goal, text), *writes])


def _decision_writes(
    context: Context, goal: WorknodeId, by: str, rejection: str | None
) -> Iterator[Write]:
    replica = context.node.replica
    subtasks = proposed(context, goal)
    decision = {"subtasks": list(map(id_text, subtasks)), "by": by, "rejection": rejection}
    yield from writer_for(context, goal).planned(decision)
    gates = replaced_gates(context, goal)
    for task in replica.store.siblings(goal):
        row = context.node.tasks.row(task)
        files = proposed_files(replica, task)
        if row is None or files is None or row.status in CLOSED:
            continue
        if rejection is None and task in subtasks:
            if files and plan_at(replica, task, is_any=True) is None:
                rules = {"phases": [{"name": _PHASE, "files": files}]}
                yield from plan_writes(context, task, PLAN_TITLE, rules, _PHASE)
            own = [gate.name for gate in gates_at(replica.store, task)]
            yield from copied_gates(gates, task, taken=own)
            yield from stops.lift(writer_for(context, task), stops.Proposed)
        elif task in subtasks:
            yield from writer_for(context, task).rejected()
            # One grant must cover the whole entry, so archive the subtask only if a single grant
            # has ARCHIVE as well as the permissions for the decision.
            if permission_filter(context, ARCHIVE | PLAN | WRITE)(task):
                yield Move(task, TRASH)
        elif stops.Proposed() in row.stops:
            # This subtask belongs to a rival breakdown, from the other side of a partition.
            yield from writer_for(context, task).dropped(is_stray=True)


async def set_files(context: Context, args: BreakdownFilesArgs) -> ProposedSubtask:
    """Create or change the plan of a proposed subtask. A later approval keeps that plan."""
    replica = context.node.replica
    short = short_id(replica, task := resolve(replica, args["node"]))
    require_planner(context, task, f"change the files of {short}")
    if proposing_goal(context, task) is None:
        raise Precondition(
            f"task {short} is in no breakdown that awaits a decision",
            hint=f"change its plan instead: mesh plan show --on {short}",
        )
    plan = plan_at(replica, task)
    rules = to_json(read_fields(replica, plan.id).register(NS_PLAN, "rules")) if plan else {}
    files = parse_patterns(args["patterns"])
    rules["phases"] = [{"name": _PHASE, "files": files}]
    writes = plan_writes(context, task, "Files that a person chose", rules, _PHASE)
    await context.submit([*writes, files_write(task, files)])
    return _views(context, [task])[0]


def proposing_goal(context: Context, task: WorknodeId) -> WorknodeId | None:
    """Return the goal whose breakdown includes *task* and awaits a decision, if any."""
    goal = context.node.replica.store.parent(task)
    return goal if goal is not None and task in proposed(context, goal) else None


def require_approved(context: Context, task: WorknodeId) -> None:
    """Raise Precondition if *task* is a follow-up or subtask that awaits approval."""
    replica = context.node.replica
    if follow_ups.is_pending(context.node, task):
        short = short_id(replica, task)
        raise Precondition(
            f"task {short} is a follow-up that is not approved yet",
            hint=f"read and decide on it: mesh review {short}",
        )
    if (goal := proposing_goal(context, task)) is not None:
        short = short_id(replica, goal)
        raise Precondition(
            f"task {short_id(replica, task)} is paused until the breakdown of {short} is approved",
            hint=f"read and decide on it: mesh review {short}",
        )


# -- what needs nobody ----------------------------------------------------------------------------


def goal_obstacle(context: Context, task: WorknodeId, *, runs_agent: bool) -> Obstacle | None:
    """Return why a goal is not offered to the caller; None if it is, or is no goal."""
    row = context.node.tasks.row(task)
    if row is None or not row.is_goal:
        return None
    if below := open_subtasks(context.node, task):
        # Stacking lets an ordinary task start once its subtasks are delivered. A goal must wait
        # until its subtasks have ended.
        return Obstacle(WaitReason.SUBTASKS, "has open subtasks:", below)
    if completion_writes(context.node, task):
        return Obstacle(WaitReason.ROLE, "is being completed, since its subtasks are done")
    if runs_agent or is_person(context):
        return None
    job = "judge" if judgement.is_due(context.node.replica, task) else "break down"
    return Obstacle(WaitReason.ROLE, f"is a goal, for `mesh work --agent` to {job}")


def is_settling(context: Context, task: WorknodeId) -> bool:
    """Return whether this node is about to complete the goal, which may unblock other tasks."""
    row = context.node.tasks.row(task)
    is_due = row is not None and row.is_goal and completion_writes(context.node, task)
    return bool(is_due) and permission_filter(Context(context.node, True), WRITE)(task)


def completion_writes(node: Node, goal: WorknodeId) -> list[Write]:
    """
    Return the writes that complete a goal whose subtasks have ended; else none.

    They set the status and need no claim, so any number of nodes may make them. A goal that was
    reopened, or all of whose subtasks were cancelled, is broken down again instead. A
    judged goal is completed by its verdict.
    """
    replica = node.replica
    backlog = node.tasks
    history = history_of(replica.store, goal)
    if not history.plans or is_judged(replica.store, goal) or history.has_ended_last_plan:
        return []
    if open_subtasks(node, goal) or backlog.waits.obstacle(goal, node.now().wall_ms):
        return []
    subtasks = running_plans(replica.store, goal)[-1].subtasks
    done = sum(bool(row and row.status == COMPLETED) for row in map(backlog.row, subtasks))
    if not done:
        return []
    reason = f"{done} of {len(subtasks)} subtasks done"
    reason += "" if done == len(subtasks) else "; the others were cancelled"
    writer = writer_for(Context(node, is_running=True), goal)
    return [SetRegister(goal, NS_PLAIN, "close_reason", reason), *writer.settled()]


def approval_writes(context: Context, goal: WorknodeId) -> list[Write]:
    """Return the writes that approve a breakdown which needs no person, if this node may."""
    is_due = proposed(context, goal) and not needs_approval(context.node.replica, goal)
    if not is_due or not may_decide(context, goal):
        return []
    return list(_decision_writes(context, goal, context.node.name, None))
