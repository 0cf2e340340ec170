"""The history of a task as `show` and `brief` return it: attempts, questions, usage and budgets."""

from __future__ import annotations

from typing import Final, NotRequired, TypedDict

from capability.ids import WorknodeId
from mesh.features.agents.attempts import Attempt, attempts_of
from mesh.features.agents.claim_views import last_failure
from mesh.features.agents.questions import Question, is_question_alert, questions_of
from mesh.features.agents.usage import Usage, counted_runs, total_usage
from mesh.features.memory.alerts import open_escalations
from mesh.features.policy.budgets import BudgetView, budgets_on
from mesh.features.policy.rates import RateView, rate_views
from mesh.operations.context import Context
from mesh.worknode.names import WorknodeRef, reference

#: `show` adds up the usage of a subtree of at most this many items; `report` has no limit.
SUMMED_WORKNODES_MAX: Final = 2_000


class Costs(TypedDict):
    """
    The tokens and money that agents spent on a subtree, and the budgets that apply to it.

    `usage` is None if the subtree is too large to add up.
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


def costs_of(context: Context, worknode_id: WorknodeId) -> Costs:
    """Return the tokens and money that agents spent at and below an item, and its budgets."""
    replica = context.node.replica
    costs: Costs = {"usage": None, "budgets": budgets_on(context, worknode_id)}
    if rates := rate_views(context, worknode_id):
        costs["rates"] = rates
    subtree = [worknode_id]
    for member in subtree:
        children = replica.store.tree.family(member)
        if len(subtree) + len(children) > SUMMED_WORKNODES_MAX:
            return costs
        subtree.extend(children)
    usage = total_usage(run for member in subtree for run in counted_runs(replica, member))
    return {**costs, "usage": usage}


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
