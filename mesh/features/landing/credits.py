"""What the commit of a landing says about its task."""

from __future__ import annotations

from typing import TypedDict

from capability.ids import WorknodeId
from mesh.core.report_texts import by_machine
from mesh.features.agents.attempt_notes import SUMMARY, notes_of, summary_of
from mesh.features.agents.claim_views import current_delivery
from mesh.features.agents.usage import Run, runs_of
from mesh.features.landing.revert_records import original_of
from mesh.features.policy.gates import review_gates
from mesh.operations.args import LandingCreditsArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lifecycle.delivery import ATTESTED, REVIEWED
from mesh.worknode.lifecycle.gates import check_id
from mesh.worknode.lifecycle.goals import is_goal
from mesh.worknode.lookup.names import ancestors_of, title_of


class Credits(TypedDict):
    """
    A delivered task's summary, the title of its goal, and who made and approved its change.

    An agent is named by its program and, if that is known, its model. `has_output` is as in
    `has_command_output`.
    """

    summary: str | None
    has_output: bool
    goal: str | None
    agents: list[str]
    reviewers: list[str]


async def show(context: Context, args: LandingCreditsArgs) -> Credits:
    replica = context.node.replica
    task = resolve(replica, args["node"])
    store = replica.store
    above = filter(context.can_see, ancestors_of(store, task))
    goal = next((g for g in above if (one := store.worknodes.get(g)) and is_goal(one)), None)
    return {
        "summary": summary_of(replica, task),
        "has_output": has_command_output(replica, task),
        "goal": None if goal is None else title_of(replica, goal),
        "agents": _agents(runs_of(replica, task)),
        "reviewers": _reviewers(context, task),
    }


def has_command_output(replica: Replica, task: WorknodeId) -> bool:
    """Whether a task's summary may have a task command's output, which can contain secrets."""
    summarized = {note.attempt for note in notes_of(replica, task) if note.kind == SUMMARY}
    # A lander writes a revert's summary. Only a person's claim has no lease.
    return original_of(replica, task) is None and any(
        run.claim.attempt in summarized and run.claim.value and not run.reported.agent
        for run in runs_of(replica, task)
    )


def _agents(runs: list[Run]) -> list[str]:
    reports = (run.reported for run in runs if run.reported.agent)
    return list(
        dict.fromkeys(
            f"{one.agent} ({one.model})" if one.model else f"{one.agent}" for one in reports
        )
    )


def _reviewers(context: Context, task: WorknodeId) -> list[str]:
    """Return the agent and the person who have approved the current delivery."""
    replica = context.node.replica
    delivery = current_delivery(replica, task)
    if delivery is None:
        return []
    names = []
    if attested := delivery.approvals.get(ATTESTED):
        # A lander may see the verdict before the reviewer's usage and result.
        names += _agents(runs_of(replica, check_id(task, delivery.attempt))[-1:])
        if not names and review_gates(context, task):
            names.append(by_machine(str(attested.by)))
    if verdict := delivery.approvals.get(REVIEWED):
        names.append(by_machine(str(verdict.by)))
    return names
