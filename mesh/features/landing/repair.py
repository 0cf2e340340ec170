"""
The repair task of a failing target.

A task whose field `repairs` names the target is judged by its merge alone. A lander creates one
when the target starts to fail, unless one is open, and cancels its own when the target passes.
"""

from __future__ import annotations

from typing import Final

from capability.ids import CLASS_SHARED, WorknodeId, worknode_id
from capability.ops import NS_PLAIN
from mesh.core.workers import Circumstance
from mesh.core.writes import Create, SetRegister, Write
from mesh.features.agents.claim_views import current_delivery, writer_for
from mesh.features.landing.marked_tasks import MarkedTasks
from mesh.features.landing.records import commit_in, target_of
from mesh.features.tasks.claiming.eligibility import REPAIR, REPOSITORY
from mesh.operations.args import LandingTargetRecordArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import ancestors_of, short_id, title_of
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.resumption.pruned import is_spent
from mesh.worknode.state.record import CLAIMABLE

REPAIRS: Final = "repairs"
#: Waiting deliveries that a repair task's description lists.
_LISTED_MAX: Final = 10
_DESCRIPTION: Final = """\
`{command}` fails on `{branch}` itself, at commit {commit}, so other finished tasks cannot land. \
Find the cause and fix it. Do not weaken, skip or delete the check or its tests: a change to the \
files that define the check waits for a person's review.

The end of its output:

{output}"""
_SETUP_DESCRIPTION: Final = """\
The set-up command fails on `{branch}` itself, at commit {commit}, so `{command}` cannot run and \
other finished tasks cannot land. No test has failed. Find the cause and fix it.

The end of its output:

{output}"""
_WAITING: Final = (
    "\n\nThese deliveries are waiting. If one has the fix, you may merge its commit:\n"
)


def is_repair(replica: Replica, task_id: WorknodeId, branch: str) -> bool:
    return _repaired_branch(replica, task_id) == branch


def is_automatic(replica: Replica, task_id: WorknodeId) -> bool:
    """Whether a lander has created the repair task."""
    return bool(read_fields(replica, task_id).register(NS_PLAIN, REPAIR))


def _repaired_branch(replica: Replica, task_id: WorknodeId) -> object:
    return read_fields(replica, task_id).register(NS_PLAIN, REPAIRS)


def _open_repairs(context: Context, repository: str, branch: str) -> list[WorknodeId]:
    """Return the repair tasks that are neither completed nor cancelled."""
    replica = context.node.replica

    def belongs(task: WorknodeId) -> bool:
        path = lineage(replica.store, task)
        links = (read_fields(replica, item).register(NS_PLAIN, REPOSITORY) for item in path)
        return repository in (found := set(filter(None, links))) or not found

    marked = MarkedTasks.of(context.node, _repaired_branch).open()
    return [task for task in marked if is_repair(replica, task, branch) and belongs(task)]


def repair_of(context: Context, repository: str, branch: str) -> WorknodeId | None:
    """Return the target's repair task; one that has failed only if there is no other."""
    node = context.node
    return min(
        _open_repairs(context, repository, branch),
        key=lambda task: node.tasks.stage(task, node.now().wall_ms) is Stage.FAILED,
        default=None,
    )


def create_writes(context: Context, args: LandingTargetRecordArgs, *, is_new: bool) -> list[Write]:
    """
    Return the writes that create a repair task; none if there is one.

    Unless the failure *is_new*, a missing task was cancelled by a person or did not help.
    """
    replica = context.node.replica
    repository = args["repository"]
    branch = args["branch"]
    if not is_new or _open_repairs(context, repository, branch):
        return []
    parent = _project(replica, args["under"], args["node"])
    # Landers on both sides of a partition create the same task.
    key = f"repair {args['commit']}".encode()
    while is_spent(replica.store, task := worknode_id(parent, CLASS_SHARED, key)):
        key = b"repair " + task
    if replica.store.exists(task):
        return writer_for(context, task).queued()
    output = "\n".join(f"    {line}" for line in (args["output"] or "(none)").splitlines())
    is_setup = Circumstance.SETUP_FAILED in args["circumstances"]
    description = (_SETUP_DESCRIPTION if is_setup else _DESCRIPTION).format_map(
        {**args, "output": output}
    )
    if waiting := _waiting(context, repository, branch):
        description += _WAITING + "\n".join(waiting[:_LISTED_MAX])
    fields: dict[str, str | int | bool] = {
        "title": f"Fix the check on {branch}"[:250],
        "description": description,
        "priority": 0,
        REPAIRS: branch,
        REPAIR: True,
        REPOSITORY: repository,
    }
    writes: list[Write] = [Create(parent, "task", shared_key=key)]
    return writes + [SetRegister(task, NS_PLAIN, name, value) for name, value in fields.items()]


def _project(replica: Replica, under: str | None, task: str | None) -> WorknodeId:
    """Return where the workers of the waiting *task* will find a repair task."""
    if under or not task:
        return resolve(replica, under) if under else replica.store.root
    above = ancestors_of(replica.store, resolve(replica, task))
    projects = (item for item in above if kind_of(replica.store, item) not in CLAIMABLE)
    return next(projects, replica.store.root)


def _waiting(context: Context, repository: str, branch: str) -> list[str]:
    replica = context.node.replica
    return [
        f"- {commit} ({short_id(replica, task)}: {title_of(replica, task)[:80]})"
        for task in context.node.tasks.parked(Stage.LANDING)
        if (target := target_of(replica, task)) is not None
        and (target["repository"], target["branch"]) == (repository, branch)
        and (delivery := current_delivery(replica, task)) is not None
        and (commit := commit_in(delivery.document.get("commit")))
    ]


def cancel_writes(context: Context, repository: str, branch: str) -> list[Write]:
    """Return the writes that cancel the repair tasks which landers have created."""
    return [
        write
        for task in _open_repairs(context, repository, branch)
        if is_automatic(context.node.replica, task)
        for write in writer_for(context, task).dropped()
    ]
