"""
The tasks that this node's workers leave to the idle workers of the tasks' own regions.

A heartbeat counts idle agents of any swarm and with any skills, so it cannot tell whether one of
them will take a task. The published list of workers can tell. One task is left to each free job of
those workers, and the rest of a burst is open to every region at once.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from itertools import islice
from typing import Final, NamedTuple

from capability.ids import NodeKey, WorknodeId
from crdt.classes import define, field
from mesh.features.runs.takers import Takers
from mesh.features.runs.worker_list import Machine
from mesh.operations.context import Context
from mesh.swarm.regions import has_waited_enough
from mesh.worknode.backlog.task import skills_in

#: The ready tasks among which those for one worker are sought. A guess.
_SEARCHED_MAX: Final = 1_024
#: A burst of searches reads the published workers once in this time.
_FRESH_MS: Final = 100


class _IdleWorker(NamedTuple):
    """A worker of another region that has free jobs. Without *skills*, it takes any task."""

    machine: NodeKey
    region: str
    subtree: WorknodeId
    skills: frozenset[str] | None
    free_jobs: int


@define(eq=False)
class _Notes:
    workers: list[_IdleWorker] = field(factory=list)
    read_at: object = None
    #: Since when each task has been left to its region, in monotonic ms.
    since_ms: dict[WorknodeId, int] = field(factory=dict)


def left_to_their_regions(context: Context) -> set[WorknodeId]:
    """
    Return the ready tasks of other regions that an idle worker there is about to take.

    A worker may pass over a task for a reason that is unknown here, so no task is left to it for
    longer than three heartbeats.
    """
    node = context.node
    now_ms = node.now().mono_ms
    notes = node.services.get(_Notes)
    regions = set(node.tasks.order.regions()) - {"", node.beats.region}
    if notes.read_at != (moment := (now_ms // _FRESH_MS, regions)):
        notes.read_at = moment
        notes.workers = list(_idle_workers(context, regions))
    takers = Takers(context)
    left: set[WorknodeId] = set()
    for worker in notes.workers:
        suitable = (it for it in _served_by(context, worker) if it not in left)
        taken = (it for it in suitable if takers.has_taker_on(worker.machine, it))
        left.update(list(islice(taken, worker.free_jobs)))
    notes.since_ms = {task: notes.since_ms.get(task, now_ms) for task in left}
    return {it for it in left if not has_waited_enough(node.beats, now_ms - notes.since_ms[it])}


def _idle_workers(context: Context, regions: Collection[str]) -> Iterator[_IdleWorker]:
    beats = context.node.beats
    now = context.node.now()
    for author, region in beats.alive(now).items():
        if region not in regions or beats.is_silent(author, now):
            continue
        machine = Machine(context, author, is_away=False)
        for worker in machine.workers():
            if free_jobs := machine.free_jobs(worker):
                skills = skills_in(worker.status.skills)
                yield _IdleWorker(author, region, worker.subtree, skills, free_jobs)


def _served_by(context: Context, worker: _IdleWorker) -> Iterator[WorknodeId]:
    """Yield the ready tasks of a worker's region and subtree for which it has the skills."""
    backlog = context.node.tasks
    ready = backlog.search.ready(context.node.now().wall_ms, (worker.region,), under=worker.subtree)
    for task in islice(ready, _SEARCHED_MAX):
        row = backlog.row(task)
        if row is not None and (worker.skills is None or row.skills <= worker.skills):
            yield task
