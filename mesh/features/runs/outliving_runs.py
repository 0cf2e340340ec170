"""
Tells the mesh which of this node's runs outlive their claims.

See `mesh.worknode.resumption.outliving`.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from capability.ids import WorknodeId
from mesh.core.errors import Denied
from mesh.core.step_keys import CHILD_KEY
from mesh.core.writes import Write
from mesh.features.agents.registry import local_agent
from mesh.node.node import Node
from mesh.observe.processes import is_running
from mesh.worknode.resumption import outliving
from mesh.worknode.resumption.parts import address_of
from mesh.worknode.state.task_state import Step
lazy from mesh.features.runs.running_tasks import RunningTasks

#: Most cancelled runs end within this time, and then need no renewal.
_PATIENCE_MS: Final = 3_000


def _may_be_awaited(node: Node, task: WorknodeId) -> bool:
    """Whether anything may wait for the end of a task's runs. Other tasks are spared the writes."""
    address = address_of(node.replica.store, task)
    row = node.tasks.row(address)
    if row is not None and (
        row.lock or row.named_handler or node.tasks.containers.tenant_of(address)
    ):
        return True
    return node.tasks.is_rested_on(address)


def _goes_on(node: Node, task: WorknodeId, claim: Step) -> bool:
    running = node.services.get(RunningTasks)
    process = local_agent(node, claim.session).process
    if process is not None and not is_running(process):
        running.finish((task, claim.attempt))
    return running.outlives((task, claim.attempt))


async def note_overdue(node: Node, task: WorknodeId, claim: Step) -> None:
    """Record that the run of an overdue claim goes on. Call it in the entry that ends the claim."""
    is_child = node.replica.store.origins[task].key.startswith(CHILD_KEY.encode())
    if (is_child or _may_be_awaited(node, task)) and _goes_on(node, task, claim):
        with suppress(Denied):
            await node.submit([outliving.going_on_write(task, claim.attempt, node.now().wall_ms)])


async def report(node: Node) -> None:
    """Renew the runs that go on, and end the others. Cost: O(runs that outlive their claims)."""
    now_ms = node.now().wall_ms
    writes: list[Write] = []
    for task, run in node.tasks.outliving(now_ms):
        claim = node.replica.store.task_state(task).claims.get((node.node_key, run.attempt))
        if claim is None or not (run.is_confirmed or _may_be_awaited(node, task)):
            continue
        renews_ms = (
            outliving.RENEWED_MS // 2 if run.is_confirmed else outliving.UNHEARD_MS - _PATIENCE_MS
        )
        if not _goes_on(node, task, claim):
            writes.append(outliving.ended_write(task, run.attempt))
        elif run.until_ms - now_ms < renews_ms:
            writes.append(outliving.going_on_write(task, run.attempt, now_ms))
    if writes:
        async with node.one_entry():
            for write in writes:
                with suppress(Denied):
                    await node.submit([write])
