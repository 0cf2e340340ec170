"""From a commit to the task that it landed, for `mesh audit COMMIT`."""

from __future__ import annotations

import re
from typing import Final

from capability.ids import WorknodeId
from mesh.core.errors import Conflict
from mesh.features.agents.attempts import Attempt, attempts_of
from mesh.features.index.items import State
from mesh.features.index.service import current_index
from mesh.features.index.subtrees import Where, scan
from mesh.features.landing.records import landing_of
from mesh.features.reporting.finished.outcomes import DeliveryOutcome, outcome_of
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices
from mesh.worknode.lookup.names import WorknodeRef, reference, short_id

#: git abbreviates to at least seven digits.
COMMIT_PREFIX: Final = re.compile(r"[0-9a-f]{7,64}")
#: A landing is noted in the task's `commits`, with twelve digits of the commit.
_MENTIONS: Final = "(SELECT instr(text, ?) FROM text WHERE text.key = item.key)"


class Provenance(WorknodeRef, DeliveryOutcome):
    """Where a landed commit came from: its task, who wrote that, and the run that did the work."""

    author: str | None
    run: Attempt | None


async def task_of_commit(context: Context, prefix: str) -> WorknodeId | None:
    """
    Return the task that landed as this commit, or whose own commit it is.

    The latter reads every landed task. Raises Conflict if *prefix* is ambiguous.
    """
    node = context.node
    slices = TimeSlices(context.node)
    index = await current_index(node)
    for text in (prefix[:12], " landed on "):
        tasks = list[WorknodeId]()
        found = list[WorknodeId]()
        where = Where(f"state >= {State.UNAPPROVED}") & Where(_MENTIONS, (text,))
        await scan(index, node.replica.store.root, "id", where, tasks.append)
        for task in tasks:
            landing = landing_of(node.replica, task)
            commits = (
                (landing["commit"], landing["merged"]) if landing and landing["merged"] else ()
            )
            if any(commit and commit.startswith(prefix) for commit in commits):
                found.append(task)
            await slices.next()
        if len(found) > 1:
            names = ", ".join(short_id(node.replica, task) for task in found[:5])
            raise Conflict(
                f"{prefix} is ambiguous: it matches commits of the tasks {names}",
                hint="give more digits of the commit, or one of these tasks",
            )
        if found:
            return found[0]
    return None


def provenance_of(context: Context, task: WorknodeId) -> Provenance:
    replica = context.node.replica
    done = [run for run in attempts_of(context, task, []) if run["outcome"] == "done"]
    return {
        **reference(replica, task),
        **outcome_of(context.node, task),
        "author": context.view(task)["created"]["by"],
        "run": done[-1] if done else None,
    }
