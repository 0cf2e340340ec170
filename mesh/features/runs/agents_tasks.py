"""The guard that counts the tasks which coding agents create; see `policy.runaways`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from capability.ids import CLASS_OWN, CLASS_SHARED, WorknodeId, own_key, worknode_id
from mesh.core.workers import is_job_session
from mesh.core.writes import Create, Write
from mesh.features.agents.authority import is_person, is_restricted_to_fields
from mesh.features.agents.claim_views import Caller
from mesh.features.agents.registry import has_loop
from mesh.operations.context import Context
from mesh.worknode.items import descent
from mesh.worknode.state.record import CLAIMABLE
lazy from mesh.features.memory.handlers import tasks_claimed_by
lazy from mesh.features.policy import runaways
lazy from mesh.features.runs.run_stops import Jobs
lazy from mesh.features.runs.running_tasks import RunningTasks

#: The operations by which an agent chooses new tasks. Others create checks, repairs and imports.
_CREATING: Final = frozenset({"create", "batch", "done"})


async def check(context: Context, writes: Sequence[Write]) -> Sequence[Write]:
    """Return the writes that give an agent's new tasks their descent, and perhaps a question."""
    # A map that an agent starts is a program's batch.
    if context.operation not in _CREATING or context.outer_operation == "values_create":
        return ()
    creations = [it for it in writes if type(it) is Create and it.kind in CLAIMABLE]
    if not creations or not _is_coding_agent(context) or is_restricted_to_fields(context):
        return ()
    store = context.node.replica.store
    tasks = [(task, it.parent) for it in creations if (task := _chosen_task(context, it))]
    descents = [descent.of_agents_task(store, maker) for maker in _makers(context)]
    if not tasks or not descents:
        return ()
    of_new = max(descents, key=lambda it: it.generation)
    added = [descent.descent_write(task, of_new) for task, _ in tasks]
    if question := await runaways.admit(context, of_new, len(tasks), runaways.AGENTS_TASKS):
        context.warn("the new work is beyond a limit, and waits for a person; add no more tasks")
        added += runaways.asking_writes(context, of_new.head, question, tasks)
    return added


def _is_coding_agent(context: Context) -> bool:
    """A task command is a program like a handler, and may rightly hand on its work for ever."""
    if is_job_session(context.session):
        # After a restart, the node knows a job only from its next request.
        job = context.services.get(Jobs).by_session.get(context.session)
        return job is None or job.runs_agent
    is_program = context.token is not None and context.outer_operation != "mcp"
    if is_program or is_person(context):
        return False
    # A Python program may be named like an agent, or have been started by one.
    caller = Caller.of(context)
    return not has_loop(context.node.replica, caller.author, caller.session)


def _makers(context: Context) -> list[WorknodeId]:
    """Return the caller's tasks. A worker's agent may go on after it has finished its task."""
    held = tasks_claimed_by(context, Caller.of(context))
    return held or context.services.get(RunningTasks).of_session(context.session)


def _chosen_task(context: Context, creation: Create) -> WorknodeId | None:
    """Return the id of a new task; None for one that the node adds, such as a delivery's check."""
    if (key := creation.shared_key) is not None:
        is_nodes = key.startswith(b"\xff")
        return None if is_nodes else worknode_id(creation.parent, CLASS_SHARED, key)
    assert creation.nonce is not None, "as Create says"
    return worknode_id(creation.parent, CLASS_OWN, own_key(context.node.node_key, creation.nonce))
