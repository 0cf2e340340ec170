"""What a lander needs to know about a delivered change: its bases, its stack and its plans."""

from __future__ import annotations

from typing import TypedDict

from capability.ids import WorknodeId
from mesh.features.agents.claim_views import current_delivery
from mesh.features.landing.records import (
    Target,
    change_of,
    commit_in,
    landing_key,
    landing_of,
    target_of,
    texts_in,
)
from mesh.features.landing.revert_records import latest_revert, reverted
from mesh.features.policy.gates import review_gates
from mesh.features.policy.plans import LISTED_MAX, first_violation, plans_over
from mesh.features.tasks.claiming.stacking import layers_of
from mesh.features.tasks.finishing import review
from mesh.features.tasks.outcomes.returns import returns_of
from mesh.operations.args import ChangeCheckArgs, GateCheckArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lifecycle.deliveries import Delivery
from mesh.worknode.lifecycle.delivery import ATTESTED
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.syntax.fuzzy_match import searchable
from mesh.worknode.syntax.text import id_bytes, id_text


class DeliveredChange(TypedDict):
    """
    The change of a delivery that waits to land.

    Attributes:
        bases: Empty if no worker recorded any.
        after: The prerequisites that must land first.
        stale: Why it must be returned, if a prerequisite that it is stacked on will not land,
            or if it has lost the work that was reverted.
        is_reviewed: A gate has approved its patch.
    """

    bases: list[str]
    after: list[str]
    stale: str | None
    is_reviewed: bool


class LandingGateCheck(review.GateCheck):
    """With it, a reviewer can tell why a delivery is empty. `key` names the task's landing."""

    key: str
    target: Target | None
    is_reverted: bool


class PlanFindings(TypedDict):
    """The first few ways in which a change breaks its task's plans."""

    violations: list[str]


def delivered_change(context: Context, task_id: WorknodeId, delivery: Delivery) -> DeliveredChange:
    node = context.node
    document = delivery.document
    now_ms = node.now().wall_ms
    awaited = node.tasks.links.prerequisites(task_id)
    stages = {id_text(other): node.tasks.stage(other, now_ms) for other in awaited}
    after = {other for other, stage in stages.items() if stage in {Stage.REVIEW, Stage.LANDING}}
    # Without this, it might land on a target from which its prerequisite has been taken.
    after.update(id_text(other) for other in awaited if latest_revert(node.replica, other))
    # A reviewer who was told of the revert has already judged whether a change is still wanted.
    is_judged = ATTESTED in delivery.approvals and review_gates(context, task_id)
    stale = None if is_judged else _lost_work(node.replica, task_id, delivery)
    for layer in layers_of(context, task_id):
        if layer.attempt != delivery.attempt:
            continue
        if stages.get(layer.task, Stage.FAILED) is not Stage.FAILED:
            after.add(layer.task)
        elif not _has_landed(context, layer.task):
            stale = f"it builds on the delivery of {layer.task[:8]}, which will not land first"
    bases = texts_in(document.get("bases"))
    if not bases and (change := change_of(node.replica, task_id)):
        # A delivery of an early release has its base only on the task.
        bases = change["bases"] if change["commit"] == document.get("commit") else []
    return {
        "bases": list(filter(commit_in, bases)),
        "after": [] if stale else sorted(after),
        "stale": stale,
        "is_reviewed": bool(document.get("needs")),
    }


def _lost_work(replica: Replica, task_id: WorknodeId, delivery: Delivery) -> str | None:
    """Return why the first empty delivery after a revert goes back: git's trap, most likely."""
    change = change_of(replica, task_id)
    undone = reverted(replica, task_id)
    if undone is None or change is None or change["commit"] not in change["bases"]:
        return None
    reason = (
        f"it changes nothing, although its earlier change was reverted in {undone['commit'][:12]}; "
        "make the change again, unless none is wanted"
    )
    is_known = any(other["reason"].endswith(reason) for other in returns_of(replica, task_id))
    return None if is_known or delivery.document.get("commit") != change["commit"] else reason


def _has_landed(context: Context, task: str) -> bool:
    replica = context.node.replica
    task_id = id_bytes(task)
    return bool(task_id and replica.store.exists(task_id) and landing_of(replica, task_id))


async def gate_check(context: Context, args: GateCheckArgs) -> LandingGateCheck:
    found = await review.gate_check(context, args)
    replica = context.node.replica
    task_id = resolve(replica, found["id"])
    target = target_of(replica, task_id)
    return {
        **found,
        "key": landing_key(task_id, target),
        "target": target,
        "is_reverted": reverted(replica, task_id) is not None,
    }


async def check(context: Context, args: ChangeCheckArgs) -> PlanFindings:
    """Check files against the plans of a delivered task, under the names of its deliverer."""
    replica = context.node.replica
    task_id = resolve(replica, args["node"])
    delivery = current_delivery(replica, task_id)
    document = delivery.document if delivery else {}
    names = frozenset(
        map(searchable, texts_in([*texts_in(document.get("names")), document.get("by")]))
    )
    plans = list(plans_over(replica, task_id))
    deleted = set(args["deleted"])
    found = (
        first_violation(plans, path, names, is_committed=True, is_deleted=path in deleted)
        for path in args["files"]
    )
    violations = [why for _, why in filter(None, found)]
    violations += [
        f"{args['count']} files were changed, and a task may change {plan.files_max}"
        for plan in plans
        if plan.files_max is not None and args["count"] > plan.files_max
    ]
    return {"violations": violations[:LISTED_MAX]}
