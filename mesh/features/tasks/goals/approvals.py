"""Who may decide on what agents propose: breakdowns, follow-ups and requests for files."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, NS_PLAN
from capability.permissions import PLAN, WRITE
from mesh.core.errors import Denied
from mesh.core.writes import SetRegister
from mesh.features.agents.authority import is_person, permission_filter
from mesh.features.budgets.spending import budget_of
from mesh.features.policy.file_scopes import split_patterns
from mesh.operations.args import BreakdownApprovalArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lookup.names import WorknodeRef, reference
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.syntax.text import to_json

#: A plain register with the files of a subtask, as proposed or as a person has approved them.
FILES: Final = "_proposed_files"
#: A PLAN register of any item: whether breakdowns below it need a person's approval.
SETTING: Final = "_breakdown_approval"
#: The third value of `SETTING`, besides True and False.
UNATTENDED: Final = "unattended"
#: The title of the plan that an approval creates from a subtask's proposed files.
PLAN_TITLE: Final = "Files of this subtask"


class ApprovalSetting(WorknodeRef):
    """Whether the breakdowns in a subtree wait for a person, or whether its goals are judged."""

    required: bool


def proposed_files(replica: Replica, task: WorknodeId) -> list[str] | None:
    """Return the files with which a task was proposed; None if no breakdown had it."""
    stored = to_json(read_fields(replica, task).register(NS_PLAIN, FILES))
    return split_patterns(stored) if isinstance(stored, str) else None


def files_write(task: WorknodeId, files: Iterable[str]) -> SetRegister:
    return SetRegister(task, NS_PLAIN, FILES, ",".join(dict.fromkeys(files)))


def may_decide(context: Context, item: WorknodeId) -> bool:
    return permission_filter(context, PLAN | WRITE)(item)


def require_planner(context: Context, item: WorknodeId, action: str) -> None:
    if not may_decide(context, item):
        raise Denied(
            f"you need the permissions PLAN and WRITE to {action}",
            hint="ask a member with the role `executive` or `coordinator` to do it",
        )
    if not is_person(context):
        raise Denied(f"only a person can {action}", hint="use a terminal or the web UI: mesh ui")


async def set_approval(context: Context, args: BreakdownApprovalArgs) -> ApprovalSetting:
    """Show or set whether the breakdowns in a subtree wait for a person."""
    replica = context.node.replica
    item = context.subtree(args["on"])
    if args["setting"] is not None:
        require_planner(context, item, "change whether breakdowns need approval")
        await context.submit([SetRegister(item, NS_PLAN, SETTING, args["setting"] == "on")])
    return {**reference(replica, item), "required": needs_approval(replica, item)}


def needs_approval(replica: Replica, item: WorknodeId) -> bool:
    return _setting(replica, item) is True


def is_unattended(replica: Replica, item: WorknodeId) -> bool:
    return _setting(replica, item) == UNATTENDED


def _setting(replica: Replica, item: WorknodeId) -> bool | str:
    """
    Return the value of `SETTING` on *item*, or on the nearest ancestor that has one.

    An unattended project whose hard budget has been removed needs approvals again.
    """
    for above in lineage(replica.store, item):
        setting = read_fields(replica, above).register(NS_PLAN, SETTING)
        if setting == UNATTENDED:
            return UNATTENDED if has_hard_budget(replica, above) else True
        if isinstance(setting, bool):
            return setting
    return True


def has_hard_budget(replica: Replica, item: WorknodeId) -> bool:
    budget = budget_of(replica.store, item)
    return budget is not None and budget.is_hard
