"""
Swarms whose ready tasks no worker takes, and frozen workers.

Reports name them for every swarm. They raise an alert only below a swarm with `alert_after`, since
nothing else tells a dead service from a batch that was stopped by hand.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Final

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.core.inputs import Now
from mesh.core.waits import new_wait
from mesh.features.agents.assignment import assignees
from mesh.features.reporting.waiting.untaken import restart_hint
from mesh.features.reporting.waiting.waits import Found, Waits
from mesh.features.runs.takers import Takers
from mesh.features.tasks.claiming.tenant_rests import rest_if_at_limit
from mesh.operations.context import Context
from mesh.operations.timeslice import query_slices
from mesh.worknode.backlog.search import Shortcuts
from mesh.worknode.lookup.names import WorknodeRef, path_of, reference
from mesh.worknode.syntax.text import id_text, iso
lazy from mesh.features.runs.worker_list import WorkerView, workers_for

#: How many of a swarm's ready tasks the alert looks at, the most urgent first. A task that no
#: worker takes moves to the front of its priority as the others are done.
LOOKED_AT_MAX: Final = 20


class SwarmRef(WorknodeRef):
    """A swarm with its path."""

    path: str


class UnservedSwarm(SwarmRef):
    """A swarm with `ready` tasks for which no worker runs; the oldest was created at `since`."""

    ready: int
    since: str


def swarm_ref(context: Context, swarm: WorknodeId) -> SwarmRef:
    replica = context.node.replica
    return {**reference(replica, swarm), "path": path_of(replica, swarm)}


async def unserved_swarms(
    context: Context, waits: Waits, tasks: Iterable[WorknodeId], unread: Counter[WorknodeId]
) -> list[UnservedSwarm]:
    """Return the swarms of those *tasks* that are ready and have no worker; see `Survey.unread`."""
    slices = query_slices(context.node)
    created_ms = dict[WorknodeId, list[int]]()
    for task in tasks:
        if (swarm := waits.unserved_swarm(task)) and (row := context.node.tasks.row(task)):
            created_ms.setdefault(swarm, []).append(row.since_ms)
        await slices.next()
    return [
        {
            **swarm_ref(context, swarm),
            "ready": len(times_ms) + unread[swarm],
            "since": iso(min(times_ms)),
        }
        for swarm, times_ms in created_ms.items()
    ]


def frozen_workers(context: Context, root: WorknodeId) -> list[WorkerView]:
    """Return the frozen workers of responsive machines that may take tasks below *root*."""
    found = workers_for(context, root)
    return [machine.view(it) for machine, it in found if it.is_frozen and not machine.is_away]


def frozen_alerts(context: Context) -> Iterator[Found]:
    """Yield the frozen workers of the swarms with `alert_after`. Cost: O(1) without one."""
    workers = {
        f"{worker['node_id']} {worker['name']}": worker
        for swarm in context.node.tasks.settings.watched()
        for worker in frozen_workers(context, swarm)
    }
    for subject, worker in workers.items():
        message = f"the worker {worker['name']} of {worker['swarm']} on {worker['node']} is frozen"
        hint = "end or resume its process; its tasks and steps are in: mesh agents --workers"
        yield Found({**new_wait("worker_frozen", message, hint), "by": worker["node"]}, subject)


@define
class _Outages:
    #: When this node first found each swarm without a worker. A task's age would not do, since a
    #: deployment of ten seconds would then raise an alert in an old backlog.
    began: dict[WorknodeId, Now] = field(factory=dict)


def outage_alerts(context: Context) -> Iterator[Found]:
    """Yield the swarms that have had no worker for their `alert_after`. Cost: O(1) without one."""
    node = context.node
    now = node.now()
    outages = node.services.get(_Outages)
    # The times are the node's, and must not depend on what the caller may see.
    takers = Takers(Context(node, is_running=context.is_running))
    unserved = [
        swarm for swarm in node.tasks.settings.watched() if _is_unserved(context, takers, swarm)
    ]
    outages.began = {swarm: outages.began.get(swarm, now) for swarm in unserved}
    for swarm, began in outages.began.items():
        row = node.tasks.row(swarm)
        after_ms = 1_000 * (row.alert_after_s or 0) if row else 0
        if now.mono_ms - began.mono_ms >= after_ms and context.can_see(swarm):
            path = path_of(node.replica, swarm)
            message = f"{path} has ready tasks, and no worker takes them"
            wait = new_wait("no_worker", message, restart_hint(path), since=iso(began.wall_ms))
            yield Found(wait, id_text(swarm))


def _is_unserved(context: Context, takers: Takers, swarm: WorknodeId) -> bool:
    node = context.node
    # Skip the tenants at their limits, since a worker could not start their tasks either.
    shortcuts = Shortcuts(is_barred=partial(rest_if_at_limit, node), skips_resting=True)
    ready = node.tasks.search.ready(node.now().wall_ms, under=swarm, shortcuts=shortcuts)
    ready = islice(ready, LOOKED_AT_MAX)
    unassigned = [task for task in ready if not assignees(node.replica, task)]
    return any(takers.refusals(task) is not None for task in unassigned)
