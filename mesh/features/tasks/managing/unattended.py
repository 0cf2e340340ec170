"""Making a project unattended, and saying what in it will wait for a person or another machine."""

from __future__ import annotations

from typing import TypedDict

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, NS_PLAN
from capability.permissions import APPROVE, CLAIM, PLAN
from mesh.core.errors import Precondition
from mesh.core.writes import SetRegister
from mesh.features.agents.authority import permission_filter
from mesh.features.tasks.claiming.eligibility import REPOSITORY
from mesh.features.tasks.goals import approvals
from mesh.operations.args import ProjectModeArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.gates import gates_over, lineage
from mesh.worknode.lookup.names import short_id
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.system.roles import Role


class ProjectMode(TypedDict):
    """How a project works. `left_to_others` says what this machine may not do there, if any."""

    is_unattended: bool
    needs_approval: bool
    may_change: bool
    left_to_others: str


async def mode(context: Context, args: ProjectModeArgs) -> ProjectMode:
    project = context.subtree(args["node"])
    if args["unattended"]:
        approvals.require_planner(context, project, "let a project work unattended")
        if not approvals.has_hard_budget(context.node.replica, project):
            short = short_id(context.node.replica, project)
            raise Precondition(
                f"{short} cannot work unattended without a hard budget",
                hint=f"set one: mesh budget set {short} --cost USD",
            )
        write = SetRegister(project, NS_PLAN, approvals.SETTING, approvals.UNATTENDED)
        await context.submit([write])
    replica = context.node.replica
    perms = sum(bit for bit in (APPROVE, PLAN) if permission_filter(context, bit)(project))
    return {
        "is_unattended": approvals.is_unattended(replica, project),
        "needs_approval": approvals.needs_approval(replica, project),
        "may_change": approvals.may_decide(context, project),
        "left_to_others": _left_to_others(replica, project, perms),
    }


def _left_to_others(replica: Replica, project: WorknodeId, perms: int) -> str:
    jobs = []
    if not perms & APPROVE and any(gate.needs_check for gate in gates_over(replica.store, project)):
        jobs.append("review work")
    if not perms & PLAN and not approvals.needs_approval(replica, project):
        jobs.append("approve plans and requests for files")
    return " or ".join(jobs)


def warn_of_lesser_role(context: Context, role: Role, under: WorknodeId) -> None:
    """Warn if a worker with *role* would wait for a coordinator in a linked project in *under*."""
    replica = context.node.replica
    for item in context.node.tasks.settings.with_rules() if role.perms & CLAIM else ():
        is_linked = read_fields(replica, item).register(NS_PLAIN, REPOSITORY)
        is_inside = is_linked and under in lineage(replica.store, item)
        if is_inside and (jobs := _left_to_others(replica, item, role.perms)):
            context.warn(
                f"the role {role.name} may not {jobs}, so that machine's tasks wait while no "
                "coordinator is running; for a machine of your own, add --role coordinator"
            )
            return
