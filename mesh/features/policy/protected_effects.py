"""
The guard on writes that confirm, lift the brake, or change a hard budget, a rate or an input.

A caller that may not cause such an effect with its dedicated command may not cause it through any
other operation either. Only the writer's node applies these rules. The manual's page on security
lists them in a table.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from capability.ids import TRASH, WorknodeId
from capability.ops import NS_COMMENT
from capability.permissions import APPROVE, OWN, WRITE
from mesh.core.errors import Denied, Precondition
from mesh.core.workers import is_job_session
from mesh.core.writes import Append, Create, Move, SetRegister, Write
from mesh.features.agents.authority import is_person, permission_filter, require_not_revoked
from mesh.features.agents.questions import (
    COMMENTS,
    Thread,
    answered_keys,
    is_imported,
    says_yes,
    threads_of,
)
from mesh.features.policy.edits import speaks_for_person
from mesh.features.policy.starts import RATE
from mesh.operations.context import Context
from mesh.worknode.backlog.task import HARD_BUDGET
from mesh.worknode.decisions import stops
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lookup.names import short_id
from mesh.worknode.swarms import inputs
from mesh.worknode.syntax.text import Json, to_json
lazy from mesh.features.agents.approvers import approvers_of, is_approver, keeper_name


async def check(context: Context, writes: Sequence[Write]) -> Sequence[Write]:
    """Raise if *writes* have a protected effect that the caller may not cause. Adds no writes."""
    store = context.node.replica.store
    by_item: defaultdict[WorknodeId, list[Write]] = defaultdict(list)
    for write in writes:
        if not isinstance(write, Create):
            by_item[write.node].append(write)
        match write:
            case Append() if (write.ns, write.name) == (NS_COMMENT, COMMENTS):
                _check_comment(context, write.node, to_json(write.value))
            case SetRegister():
                _check_register(context, write)
            case Move() if write.parent != TRASH and store.exists(write.node):
                _check_move(context, write)
    for item, batch in by_item.items():
        if stops.lifts_brake(store, item, batch):
            require_may_lift_brake(context, item)
    return ()


# -- questions and answers ------------------------------------------------------------------------


def _check_comment(context: Context, task: WorknodeId, comment: Json) -> None:
    match comment:
        case {"type": "answer"} if threads := threads_of(context.node.replica, task):
            _check_answer(context, task, comment, threads)
        case {"type": "question", "step": str()} if not is_imported(comment):
            # Otherwise a caller could ask a harmless question under the key of a step, and that
            # step would get the yes.
            if context.operation != "steps_question":
                raise Denied(
                    "only a task's run can ask a question that belongs to one of its steps",
                    hint="leave out the comment's `step`, or use `mesh ask`",
                )


def _check_answer(context: Context, task: WorknodeId, answer: Json, threads: list[Thread]) -> None:
    keys = answered_keys(answer) or []
    named = [thread for thread in threads if thread.key in keys]
    confirmations = [thread for thread in named if thread.is_confirmation]
    # An imported answer is checked only if it names a confirmation of this task.
    if is_imported(answer) and not confirmations:
        return
    is_approvers = bool(confirmations) and permission_filter(context, APPROVE)(task)
    if not is_approvers and not _may_write(context, task):
        require_not_revoked(context)
        if says_yes(answer) and any(it.needs_approver for it in confirmations):
            _require_approver(context, task)
        raise Denied(
            f"to answer on task {short_id(context.node.replica, task)}, you need the permission "
            "WRITE, or APPROVE for a confirmation",
            hint="ask a member that has it; `mesh roles` lists each role's permissions",
        )
    # A question that has not arrived here yet may be a confirmation.
    if says_yes(answer) and (confirmations or len(named) < len(keys)):
        _check_yes(context, task, confirmations)


def _may_write(context: Context, task: WorknodeId) -> bool:
    if permission_filter(context, WRITE)(task):
        return True
    origins = context.node.replica.store.authorization_origins()
    return permission_filter(context, OWN)(task) and origins.owned_by(task, context.node.node_key)


def _check_yes(context: Context, task: WorknodeId, confirmations: list[Thread]) -> None:
    # Only the operation `answer` is told if its caller is a handler. In any other operation, a
    # handler looks like a person's script, so require a sure sign of a person there.
    if context.is_from_run or not is_person(context, surely=context.operation != "answer"):
        raise Denied(
            "only a person can confirm this, not a handler, a worker's command or a coding agent",
            hint="use `mesh answer` in a terminal of your own, or the web UI",
        )
    if context.is_below_run():
        raise Denied(
            "only a person can confirm this, not a command of a program that is running a task",
            hint="use `mesh answer` in a terminal of your own, or the web UI",
        )
    if any(it.needs_approver for it in confirmations):
        _require_approver(context, task)


def _require_approver(context: Context, task: WorknodeId) -> None:
    if is_approver(context, task):
        return
    approvers = approvers_of(context, task)
    names = ", ".join(approvers.names) or "a member that has it"
    reason = "a yes to this confirmation needs the permission APPROVE, which you lack here"
    if approvers.differ_by_place:
        reason = (
            f"task {short_id(context.node.replica, task)} has been moved, so a yes needs the "
            "permission APPROVE both where the task was created and where it is now"
        )
    raise Denied(
        reason,
        hint=f"answer on {names}; or on {keeper_name(context)}, run: "
        "mesh grant NAME --role validator",
    )


# -- tickets --------------------------------------------------------------------------------------


def require_may_invite(context: Context) -> None:
    """A ticket is no write, so no guard sees it."""
    if context.is_from_run or is_job_session(context.session) or context.is_below_run():
        raise Denied(
            "a task's handler or command cannot invite a machine",
            hint="use `mesh invite` in a terminal of your own, or invite outside any task",
        )


# -- the brake ------------------------------------------------------------------------------------


def require_may_lift_brake(context: Context, item: WorknodeId) -> None:
    if not speaks_for_person(context, item):
        raise Denied(
            "an agent that works on a task cannot resume what a person has stopped with --now",
            hint="ask a person: mesh ask",
        )


def _check_move(context: Context, move: Move) -> None:
    store = context.node.replica.store
    left = set(lineage(store, move.node)[1:]) - set(lineage(store, move.parent))
    for ancestor in sorted(left):
        if stops.is_braked(store, ancestor):
            require_may_lift_brake(context, ancestor)


# -- registers ------------------------------------------------------------------------------------


def _check_register(context: Context, write: SetRegister) -> None:
    register = (write.ns, write.name)
    if register in {HARD_BUDGET, RATE} and is_job_session(context.session):
        what = "a rate" if register == RATE else "a hard budget"
        raise Denied(f"a worker's command cannot change {what}", hint="ask a person: mesh ask")
    replica = context.node.replica
    if inputs.changes_input(replica, write):
        raise Precondition(
            f"the input of task {short_id(replica, write.node)} cannot be changed",
            hint="create a new task with the new input",
        )
