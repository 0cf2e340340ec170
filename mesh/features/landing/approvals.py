"""Which landings a person has approved, so that a worker knows whose change of a file it sees."""

from __future__ import annotations

from typing import TypedDict

from capability.ids import WorknodeId
from mesh.features.index.spent import parameters
from mesh.features.index.subtrees import WITH_TARGET, Where, descendants
from mesh.features.landing.pull_requests import pull_request_of
from mesh.features.landing.receipts import receipts_of
from mesh.features.landing.records import (
    is_same_repository,
    landing_of,
    target_of,
    texts_in,
)
from mesh.operations.args import LandingApprovalsArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.delivery import OVERRIDE, REVIEWED
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.syntax.text import id_bytes, id_text


class Proposed(TypedDict):
    """
    A task whose pull request changes the file, or more files than a delivery lists.

    Attributes:
        landed: The forge's commit; None while no merge is on record.
    """

    id: str
    landed: str | None
    is_approved: bool


class Approvals(TypedDict):
    """The `commits` that a lander made of the named tasks after a person's approval."""

    commits: list[str]
    proposed: list[Proposed]


async def show(context: Context, args: LandingApprovalsArgs) -> Approvals:
    """Cost: a scan of the index, the named tasks, and those with a pull request."""
    replica = context.node.replica
    slices = TimeSlices(context.node)
    found = Approvals(commits=[], proposed=[])
    named = set(map(id_bytes, args["tasks"]))
    where = WITH_TARGET & Where(f"is_proposed OR id IN ({parameters(named)})", tuple(named))
    for _, task_id in await descendants(context.node, replica.store.root, where):
        await slices.next()
        target = target_of(replica, task_id) if context.can_see(task_id) else None
        if target is None or not is_same_repository(target["repository"], args["repository"]):
            continue
        if task_id in named:
            found["commits"] += _approved(replica, task_id)
        if target["pull_request"] and (proposed := _proposed(replica, task_id, args["path"])):
            found["proposed"].append(proposed)
    return found


def _approved(replica: Replica, task_id: WorknodeId) -> list[str]:
    return [
        receipt["commit"]
        for receipt in receipts_of(replica, task_id)
        if any(approval["kind"] in {REVIEWED, OVERRIDE} for approval in receipt["approvals"])
    ]


def _proposed(replica: Replica, task_id: WorknodeId, path: str) -> Proposed | None:
    pull = pull_request_of(replica, task_id)
    landing = landing_of(replica, task_id)
    delivery = history_of(replica.store, task_id).latest
    files = texts_in(delivery and delivery.document.get("files"))
    if pull is None or (files and path not in files) or (pull["state"] == "closed" and not landing):
        return None
    # A lander writes a receipt before each version of the pull request.
    latest = [receipt["commit"] for receipt in receipts_of(replica, task_id)[-1:]]
    is_approved = not set(latest).isdisjoint(_approved(replica, task_id))
    return Proposed(
        id=id_text(task_id), landed=landing["commit"] if landing else None, is_approved=is_approved
    )
