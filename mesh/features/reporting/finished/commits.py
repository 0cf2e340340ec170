"""From a commit to the task that it landed, for `mesh audit COMMIT`."""

from __future__ import annotations

import re
from typing import Final

from capability.ids import WorknodeId
from mesh.core.errors import Conflict
from mesh.features.agents.attempts import Attempt, attempts_of
from mesh.features.index.items import COMMIT_DIGITS_MIN, State, commit_key
from mesh.features.index.service import current_index
from mesh.features.index.subtrees import inside
from mesh.features.landing.records import landing_of
from mesh.features.reporting.finished.outcomes import DeliveryOutcome, outcome_of
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.lookup.names import WorknodeRef, reference, short_id

COMMIT_PREFIX: Final = re.compile(f"[0-9a-f]{{{COMMIT_DIGITS_MIN},64}}")
_WITH_KEY: Final = f"""
    SELECT id, parent FROM item
    WHERE (landed_key = ?1 OR merged_key = ?1) AND +state >= {State.UNAPPROVED}
"""  # noqa: S608 - constants only


class Provenance(WorknodeRef, DeliveryOutcome):
    """Where a landed commit came from: its task, who wrote that, and the run that did the work."""

    author: str | None
    run: Attempt | None


async def task_of_commit(context: Context, prefix: str) -> WorknodeId | None:
    """
    Return the task that landed as this commit, or whose own commit it is.

    Raises Conflict if *prefix* is ambiguous.
    """
    replica = context.node.replica
    index = await current_index(context.node)
    is_inside = inside(replica.store, replica.store.root)
    found = [
        task
        for task, parent in index.rows(_WITH_KEY, commit_key(prefix))
        if is_inside(parent) and _has_landed_as(replica, task, prefix)
    ]
    if len(found) > 1:
        names = ", ".join(short_id(replica, task) for task in found[:5])
        raise Conflict(
            f"{prefix} is ambiguous: it matches commits of the tasks {names}",
            hint="give more digits of the commit, or one of these tasks",
        )
    return found[0] if found else None


def _has_landed_as(replica: Replica, task: WorknodeId, prefix: str) -> bool:
    landing = landing_of(replica, task)
    if landing is None or not landing["merged"]:
        return False
    return landing["commit"].startswith(prefix) or landing["merged"].startswith(prefix)


def provenance_of(context: Context, task: WorknodeId) -> Provenance:
    replica = context.node.replica
    done = [run for run in attempts_of(context, task, []) if run["outcome"] == "done"]
    return {
        **reference(replica, task),
        **outcome_of(context.node, task),
        "author": context.view(task)["created"]["by"],
        "run": done[-1] if done else None,
    }
