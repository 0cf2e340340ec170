"""The history of a task as `show` and `brief` return it: attempts, questions, usage and budgets."""

from __future__ import annotations

from typing import Final, NotRequired, TypedDict

from capability.ids import WorknodeId
from mesh.features.agents.claim_views import last_failure
from mesh.features.agents.questions import Question, is_question_alert, questions_of
from mesh.features.index.service import current_index, index_of, ready_index
from mesh.operations.context import Context
from mesh.worknode.items.task_families import members_below
from mesh.worknode.items.view import kind_of
from mesh.worknode.lookup.names import WorknodeRef, reference
from mesh.worknode.state.record import CLAIMABLE
lazy from mesh.features.agents.attempts import Attempt, attempts_of
lazy from mesh.features.agents.usage import Usage, counted_runs, total_usage
lazy from mesh.features.budgets.budgets import BudgetView, budgets_on
lazy from mesh.features.index.subtrees import subtree_within
lazy from mesh.features.index.usage_sums import usage_below
lazy from mesh.features.memory.alerts import open_escalations
lazy from mesh.features.policy.rates import RateView, rate_views

#: The usage of at most this many items is added up without the search index.
SUMMED_WORKNODES_MAX: Final = 2_000
#: So few items never need the index: they take about 5 ms.
FEW_WORKNODES: Final = 100
#: The first sum from the index passes over this many rows in the time in which one item is read.
_SCANNED_PER_READ: Final = 50


class Costs(TypedDict):
    """
    The tokens and money that agents spent on a subtree, and the budgets that apply to it.

    A task's `usage` includes that of its children and its `on_failure`.

    `usage` is None for a subtree of over `SUMMED_WORKNODES_MAX` items in three cases: below a task,
    in a short answer, and while the search index is not built.
    """

    usage: Usage | None
    budgets: list[BudgetView]
    #: Present if any applies.
    rates: NotRequired[list[RateView]]


class TaskHistory(TypedDict):
    """A task's attempts and its agents' questions; `failure` is why the last failed one failed."""

    attempts: list[Attempt]
    failure: str | None
    questions: list[Question]
    escalations: list[WorknodeRef]


async def costs_of(context: Context, worknode_id: WorknodeId, *, may_wait: bool = False) -> Costs:
    """
    Return the tokens and money that agents spent at and below an item, and its budgets.

    With *may_wait*, it waits for the search index if the sum needs that.
    """
    usage = await _usage(context, worknode_id, may_wait=may_wait)
    costs: Costs = {"usage": usage, "budgets": budgets_on(context, worknode_id)}
    if rates := rate_views(context, worknode_id):
        costs["rates"] = rates
    return costs


async def _usage(context: Context, root: WorknodeId, *, may_wait: bool) -> Usage | None:
    node = context.node
    index = index_of(node)
    rows = index.last_key if index.is_open else 0
    few = min(SUMMED_WORKNODES_MAX, max(FEW_WORKNODES, rows // _SCANNED_PER_READ))
    if subtree := subtree_within(node.replica.store, root, few):
        return _added_up(context, subtree, root)
    # Workers show tasks, and programs ask briefly for an item's id. Neither should wait for a sum.
    is_wanted = may_wait or not (context.is_short or kind_of(node.replica.store, root) in CLAIMABLE)
    if is_wanted and index.exists and await ready_index(node):
        return (await usage_below(index, root)).total()
    if subtree := subtree_within(node.replica.store, root, SUMMED_WORKNODES_MAX):
        return _added_up(context, subtree, root)
    if may_wait:
        return (await usage_below(await current_index(node), root)).total()
    if is_wanted:
        context.warn("the usage is left out until the search index is built; `mesh report` has it")
    return None


def _added_up(context: Context, items: list[WorknodeId], root: WorknodeId) -> Usage:
    """Add up the subtree of *root*, and for a task also its family."""
    replica = context.node.replica
    if not context.is_short and kind_of(replica.store, root) in CLAIMABLE:
        items = [*items, *filter(context.can_see, members_below(replica.store, items))]
    return total_usage(run for item in items for run in counted_runs(replica, item))


async def history_of(context: Context, task_id: WorknodeId) -> TaskHistory:
    """Return a task's attempts, its agents' questions, and its open requests for help."""
    alerts = await open_escalations(context, task_id)
    replica = context.node.replica
    questions = questions_of(context, task_id)
    return {
        "attempts": attempts_of(context, task_id, questions),
        "failure": last_failure(replica, task_id),
        "questions": questions,
        "escalations": [
            reference(replica, alert)
            for alert in alerts
            if context.can_see(alert)
            # The alert of a question only repeats it.
            and not is_question_alert(replica, alert)
        ],
    }
