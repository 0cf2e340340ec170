"""
Swarms with tasks that only snooze. Their workers are busy and nothing fails, yet no work is done.

A handler may snooze on purpose, to wait for another system. So this only warns.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from capability.ids import WorknodeId
from mesh.core.waits import new_wait
from mesh.features.reporting.waiting.waits import Found
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.worknode.lookup.names import path_of, short_id
from mesh.worknode.resumption.parts import address_of
from mesh.worknode.resumption.steps import last_step_hlc
from mesh.worknode.syntax.text import id_text
lazy from mesh.features.agents.run_ends import recorded_ends
lazy from mesh.features.runs.groups import swarm_above

#: A task is reported once this many runs in a row have snoozed without storing a step. A guess.
SNOOZES_MIN: Final = 5
#: The most deferred tasks whose runs are read, since health probes call this often.
_LOOKED_AT_MAX: Final = 200
_NAMED_MAX: Final = 3


def snoozing_tasks(context: Context) -> Iterator[Found]:
    """Yield one wait for each such swarm, including its tenants. Cost: O(deferred tasks)."""
    node = context.node
    replica = node.replica
    state_of = replica.store.task_state
    often_run = [it for it in node.tasks.deferred() if len(state_of(it).claims) >= SNOOZES_MIN]
    by_swarm = defaultdict[WorknodeId, list[WorknodeId]](list)
    for task in sorted(filter(context.can_see, often_run))[:_LOOKED_AT_MAX]:
        if node.tasks.is_open(task) and _only_snoozes(node, task):
            by_swarm[_swarm_of(context, task)].append(address_of(replica.store, task))
    for swarm, tasks in by_swarm.items():
        count = f"{len(tasks):,}" + (" or more" if len(often_run) > _LOOKED_AT_MAX else "")
        named = ", ".join(short_id(replica, task) for task in tasks[:_NAMED_MAX])
        more = ", …" if len(tasks) > _NAMED_MAX else ""
        message = (
            f"tasks below {path_of(replica, swarm)} whose last {SNOOZES_MIN} runs have only "
            f"snoozed, without a new step: {count} ({named}{more})"
        )
        hint = f"see why their handler puts them off: mesh show {short_id(replica, tasks[0])}"
        yield Found(new_wait("only_snoozing", message, hint, needs_person=False), id_text(swarm))


def _swarm_of(context: Context, task: WorknodeId) -> WorknodeId:
    node = context.node
    swarm = swarm_above(node, task)
    if node.tasks.containers.is_tenant(swarm) and context.can_see(
        parent := node.tasks.links.parent(swarm) or swarm
    ):
        return parent
    return swarm if context.can_see(swarm) else task


def _only_snoozes(node: Node, task: WorknodeId) -> bool:
    state = node.replica.store.task_state(task)
    ended = [run for run, claim in state.claims.items() if claim != state.holder]
    latest = ended[-SNOOZES_MIN:]
    if len(latest) < SNOOZES_MIN:
        return False
    if last_step_hlc(node.replica.store, task) > state.claims[latest[0]].hlc:
        return False
    ends = recorded_ends(node.replica, task)
    return all(run in ends and ends[run].cause == "deferred" for run in latest)
