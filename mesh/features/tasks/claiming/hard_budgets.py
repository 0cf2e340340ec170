"""
What a hard budget means for one task: whether it may start, and whether others go first.

A coding task that keeps spending is usually stuck, so all of its runs count against it. A Python
handler's task may rightly live for months, so only `--per-task` adds up all of its runs, and those
of its children.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, NS_PLAN
from crdt.codec import INT_MAX
from crdt.hlc import milliseconds
from mesh.core.writes import SetRegister, Write
from mesh.features.agents.claim_views import current_delivery
from mesh.features.agents.usage import Run, counted_runs
from mesh.features.budgets.budgets import BudgetView, show
from mesh.features.budgets.charges import room_at_ms
from mesh.features.budgets.family_costs import FamilyCosts
from mesh.features.budgets.running_totals import Unlogged, unlogged
from mesh.features.budgets.spending import (
    UNITS,
    WARNING_SHARE,
    Spending,
    hard_spending,
)
from mesh.features.policy.gates import review_gates
from mesh.features.tasks.claiming.reserves import Reserves
from mesh.features.tasks.steering.instructions import is_handlers
from mesh.node.node import Node
from mesh.operations.args import BudgetShowArgs
from mesh.operations.context import Context
from mesh.operations.token_scope import is_within
from mesh.worknode.decisions.oversight import overseen_goal
from mesh.worknode.items.task_families import payer_of, paying_tasks
from mesh.worknode.lifecycle.delivery import ATTESTED
from mesh.worknode.lifecycle.gates import check_id, checked_task
from mesh.worknode.lifecycle.obstacles import Obstacle, WaitReason
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import reference
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.resumption.parts import (
    current_part,
    last_part,
    latest_part,
    part_of,
    restarted_hlc,
)
from mesh.worknode.syntax.text import from_json, id_bytes, iso, to_json

#: The register that `mesh resume` writes on a task that has used a whole limit by itself. The
#: task's own usage is then counted from that write.
ALLOWED: Final = (NS_PLAN, "_budget_allowed")
#: On a part: what the address and the earlier parts have used, as `_used_by` counts it.
_USED_BEFORE: Final = (NS_PLAIN, "_used_before")
_OF_CHILDREN: Final = "children_cost_micros"
#: A task is *costly* once it has used this fraction of a limit, or of its machine's budget share. A
#: costly task lets other tasks go first.
COSTLY_SHARE: Final = 0.25
#: A Python task is costly only by what it has used in this time, so it waits no longer for cheaper
#: work, which in a service never ends. A guess.
RECENT_MS: Final = 600_000
#: Near the end of a budget, new work waits this long for an unclaimed review. A guess.
_REVIEWER_MS: Final = 600_000
#: The stages of a task that starts or goes on as soon as its budget allows.
_UNFINISHED_WORK: Final = frozenset({Stage.READY, Stage.RUNNING, Stage.WAITING})
USED_WHOLE: Final = "has used all that one task may, and waits for a person; the budget is that of"
_AFTER_REVIEWS: Final = "waits for reviews, since little is left of the budget of"
_APART: Final = "waits for machines that are out of reach, which may be spending the budget of"


def is_free(context: Context, task: WorknodeId) -> bool:
    """Whether a task is exempt from limits, as it only runs gates' commands on paid-for work."""
    store = context.node.replica.store
    checked = checked_task(store, task)
    return checked is not None and not (
        review_gates(context, checked) or overseen_goal(store, task)
    )


def _unlogged_by(node: Node, task: WorknodeId) -> list[Unlogged]:
    return [it for it in unlogged(node) if it.task == task]


def _sum_of(runs: Sequence[Run], more: Sequence[Unlogged]) -> dict[str, int]:
    tokens = sum(run.reported.tokens or 0 for run in runs) + sum(it.tokens for it in more)
    cost = sum(run.reported.charged_micros for run in runs) + sum(it.cost_micros for it in more)
    # Count only ended runs, so that a run is not interrupted because its own start reached the
    # limit. An interrupted run is left out if it has used tokens. Without tokens it counts, since
    # the limits on reruns do not apply to these interruptions.
    ended = sum(
        run.end is not None and not (run.reported.stopped and run.reported.tokens) for run in runs
    )
    return dict(zip(UNITS, (ended, tokens, cost), strict=True))


def _used_recently(node: Node, task: WorknodeId, period_s: int | None) -> dict[str, int]:
    """Return what a task's runs have used in the last `RECENT_MS`, or in a shorter period."""
    span_ms = RECENT_MS if period_s is None else min(RECENT_MS, 1_000 * period_s)
    since_ms = node.now().wall_ms - span_ms
    runs = [run for run in counted_runs(node.replica, task) if run.at_ms > since_ms]
    return _sum_of(runs, _unlogged_by(node, task))


def _used_by(node: Node, task: WorknodeId, *, with_children: bool = False) -> dict[str, int]:
    """
    Return what a task's own runs have used, in any period, since a person last allowed it.

    The key `_OF_CHILDREN` has the cost of its children, if that is asked for.
    """
    store = node.replica.store
    allowed_hlc = read_fields(node.replica, task).stamp(*ALLOWED)
    # The latest part has counted the runs that its address had before the restart.
    since = max(allowed_hlc, restarted_hlc(store, task))
    runs = [run for run in counted_runs(node.replica, task) if run.claim.hlc > since]
    # A review is not among the counted runs until its usage is first logged.
    has_run = any(it.hlc > since for it in store.task_state(task).claims.values())
    used = _sum_of(runs, _unlogged_by(node, task) if has_run else [])
    costs = node.services.get(FamilyCosts)
    used[_OF_CHILDREN] = costs.below(node, task, since) if with_children else 0
    before: object = None
    if since > allowed_hlc and (latest := latest_part(store, task)).number:
        before = _used_by(node, latest.id, with_children=with_children)
    elif not since:
        before = to_json(read_fields(node.replica, task).register(*_USED_BEFORE))
    for unit, amount in before.items() if isinstance(before, dict) else ():
        if unit in used and type(amount) is int and (with_children or unit != _OF_CHILDREN):
            used[unit] += max(0, amount)
    return used


def carrying_write(node: Node, task: WorknodeId, successor: WorknodeId) -> Write:
    """Return the write by which the next part counts what *task* has used, with its present run."""
    used = _used_by(node, task, with_children=True)
    used["runs"] += 1
    bounded = {unit: min(amount, INT_MAX) for unit, amount in used.items()}
    return SetRegister(successor, *_USED_BEFORE, from_json(bounded))


def _has_run(node: Node, task: WorknodeId) -> bool:
    store = node.replica.store
    return bool(store.task_state(task).claims) or part_of(store, task) is not None


def _is_in_tenant(node: Node, task: WorknodeId) -> bool:
    """
    Whether *task* is in a tenant, where only `--per-task` limits a single task.

    One conversation is one task, and may rightly use all of its tenant's budget.
    """
    node.tasks.refresh()
    return node.tasks.containers.tenant_of(task) is not None


def _is_handlers(node: Node, task: WorknodeId) -> bool:
    """Whether a Python handler runs *task*. Only a handler's restart makes a part."""
    store = node.replica.store
    claims = store.task_state(task).claims.values()
    is_part = part_of(store, task) is not None
    return is_part or any(is_handlers(node.replica, claim) for claim in claims)


def whole_limits(node: Node, task: WorknodeId) -> tuple[WorknodeId, ...]:
    """Return the hard budgets of which *task* has used a whole limit, or `--per-task`."""
    return tuple(subtree for subtree, _ in reached_limits(node, task))


def reached_limits(node: Node, task: WorknodeId) -> list[tuple[WorknodeId, WorknodeId]]:
    """Like `whole_limits`, each with the task or part that has reached it: perhaps a caller."""
    store = node.replica.store
    task = current_part(store, task)
    is_in_tenant = _is_in_tenant(node, task)
    has_run = _has_run(node, task)
    budgets = hard_spending(node, task) if has_run or payer_of(store, task) else []
    may_use_all = bool(budgets) and (is_in_tenant or not has_run or _is_handlers(node, task))
    reached = []
    for spending in budgets:
        budget = spending.budget
        if may_use_all and not budget.per_task_micros:
            continue
        head = _head_below(node, task, spending.subtree) if budget.counts_children else task
        used = _used_by(node, head, with_children=budget.counts_children)
        if 0 < budget.per_task_micros <= used["cost_micros"] + used[_OF_CHILDREN]:
            reached.append((spending.subtree, head))
        elif not may_use_all:
            own = used if head == task else _used_by(node, task)
            if any(0 < most <= own[unit] for unit, most in budget.limits.items()):
                reached.append((spending.subtree, task))
    return reached


def _head_below(node: Node, task: WorknodeId, subtree: WorknodeId) -> WorknodeId:
    """Return the current part of the outermost caller that holds *task* back below a budget."""
    store = node.replica.store
    holding = node.tasks.holding(task)
    for caller in reversed(paying_tasks(store, task)):
        if caller in holding and is_within(store, caller, subtree):
            return last_part(node.replica, caller)
    return task


async def show_budgets(context: Context, args: BudgetShowArgs) -> list[BudgetView]:
    return with_waits_for_people(context, await show(context, args))


def with_waits_for_people(context: Context, views: list[BudgetView]) -> list[BudgetView]:
    """
    Correct `resumes_at` in each hard budget by what its tasks wait for.

    They may need more room than the next run frees. If they all wait for a person, name one.
    """
    node = context.node
    store = node.replica.store
    now_ms = node.now().wall_ms
    for view in views:
        if "resumes_at" not in view or (subtree := id_bytes(view["of"]["id"])) is None:
            continue
        if not view.get("each_tenant") and (lack := Reserves(node).lack_below(subtree)):
            room_ms = room_at_ms(node, lack.spending, lack.needed)
            view["resumes_at"] = None if room_ms is None else iso(room_ms)
        if not view["resumes_at"]:
            continue
        below = (it for it in node.tasks.open() if is_within(store, it, subtree))
        tasks = [it for it in below if node.tasks.stage(it, now_ms) in _UNFINISHED_WORK]
        if tasks and all(whole_limits(node, task) for task in tasks):
            view["resumes_at"] = None
            if context.can_see(tasks[0]):
                view["waits_for_person"] = reference(node.replica, tasks[0])
    return views


def is_costly(node: Node, task: WorknodeId) -> bool:
    """Whether a task has used `COSTLY_SHARE` of a hard budget, so that other tasks go first."""
    return bool(costly_for(node, task))


def costly_for(node: Node, task: WorknodeId) -> list[WorknodeId]:
    """Return the hard budgets of which *task* has used `COSTLY_SHARE`."""
    is_judged = _has_run(node, task) and not _is_in_tenant(node, task)
    budgets = hard_spending(node, task) if is_judged else []
    found = []
    for spending in budgets:
        if _is_handlers(node, task):
            used = _used_recently(node, task, spending.budget.period_s)
        else:
            used = _used_by(node, task)
        limits = spending.budget.limits
        own = spending.shares[-1].amounts if spending.shares else limits
        if any(used[unit] >= max(1, COSTLY_SHARE * own[unit]) for unit in limits):
            found.append(spending.subtree)
    return found


def hard_obstacle(context: Context, task: WorknodeId, budgets: list[Spending]) -> Obstacle | None:
    """Return what keeps a task from starting below its hard *budgets*, apart from exhaustion."""
    if whole := whole_limits(context.node, task):
        return Obstacle(WaitReason.BUDGET, USED_WHOLE, whole)
    is_review = checked_task(context.node.replica.store, task) is not None
    for spending in budgets:
        if spending.share < 1 <= spending.taken():
            return Obstacle(WaitReason.BUDGET, _APART, (spending.subtree,))
        is_near = WARNING_SHARE <= spending.taken() < 1
        if is_near and not is_review and _has_review(context, spending.subtree):
            return Obstacle(WaitReason.BUDGET, _AFTER_REVIEWS, (spending.subtree,))
    return None


def _has_review(context: Context, subtree: WorknodeId) -> bool:
    node = context.node
    store = context.node.replica.store
    for task in node.tasks.parked(Stage.REVIEW):
        delivery = current_delivery(node.replica, task) if is_within(store, task, subtree) else None
        if delivery and ATTESTED in delivery.missing and review_gates(context, task):
            is_recent = node.now().wall_ms < milliseconds(delivery.hlc) + _REVIEWER_MS
            if is_recent or store.task_state(check_id(task, delivery.attempt)).holder:
                return True
    return False
