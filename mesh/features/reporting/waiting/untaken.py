"""Why no running worker takes a ready task, and whether a person should hear of that."""

from __future__ import annotations

from itertools import takewhile
from typing import Final, NamedTuple

from capability.ids import WorknodeId
from crdt.hlc import milliseconds
from mesh.features.agents.assignment import assignees
from mesh.features.agents.usage import is_counted, runs_of
from mesh.features.files.reach import out_of_reach
from mesh.features.landing.waits import LASTING_MS
from mesh.features.runs.takers import Takers
from mesh.features.splits.when_apart import absences
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.duplicates import UNFIT
from mesh.worknode.lifecycle.gates import checked_task, lineage
from mesh.worknode.lifecycle.obstacles import Obstacle, WaitReason
from mesh.worknode.lookup.names import short_id
from mesh.worknode.outputs.files import FileRecord
from mesh.worknode.state.store import Store
lazy from mesh.features.agents.run_ends import recorded_ends
lazy from mesh.features.reporting.waiting.projects import linked_project

#: A task needs a person after this time if its workers are unfit, or may not take it. A guess.
UNFIT_MS: Final = 600_000
#: A worker that passes over a task for these reasons does not count for its swarm.
_NOT_SERVING: Final = frozenset({WaitReason.ANCESTOR, WaitReason.NO_PERMISSION})
#: By code: the heading of the list, and the next step.
UNTAKEN: Final = {
    "assigned": (
        "assigned, so agents leave it alone",
        "for an agent to take it: mesh update {task} --remove-assignee NAME",
    ),
    "outside": ("outside the project of every running worker", "mesh move {task} --under PROJECT"),
    "untaken": ("taken by no running worker", "change the task, or start a worker that takes it"),
    "no_rights": (
        "outside the rights of every running worker",
        "start a worker on a machine that may claim it; see: mesh agents --workers",
    ),
    "file_away": (
        "waiting for an attached file",
        "start that machine, or do without it: mesh file delete FILE",
    ),
    "unfit": (
        "left by workers whose code or rights do not fit",
        "start a worker that has that code or right; see: mesh show {task}",
    ),
    "no_worker": ("waiting for a worker", "in a clone that is set up, run: mesh work"),
}


class Untaken(NamedTuple):
    """A wait whose *code* is in `UNTAKEN`."""

    code: str
    message: str
    needs_person: bool = False
    #: The swarm with `alert_after` that lacks a worker.
    swarm: WorknodeId | None = None


def untaken(context: Context, takers: Takers, task: WorknodeId) -> Untaken | None:
    """Only tasks that were meant for a repository's agents need a person; people do the others."""
    node = context.node
    replica = context.node.replica
    store = context.node.replica.store
    if checked_task(store, task) or (refusals := takers.refusals(task)) is None:
        return None
    is_linked = _is_linked(replica, task)
    first = next(iter(refusals), None)
    names = ", ".join(assignees(replica, task))
    row = node.tasks.row(task)
    if first is not None and first.reason is WaitReason.ASSIGNED:
        return Untaken("assigned", f"it {first.why}")
    if row is not None and _lack_rights(refusals):
        # Elsewhere, the task may be meant for a person.
        is_for_workers = not names and (is_linked or swarm_of(store, task) is not None)
        is_lasting = node.now().wall_ms - row.since_ms > UNFIT_MS
        why = "no running worker may take it: it is outside the rights of their machines"
        watched = None if names else _watched_swarm(context, task)
        return Untaken("no_rights", why, is_for_workers and is_lasting, watched)
    if first is not None and first.reason is not WaitReason.ANCESTOR:
        why = f"no running worker takes it: it {first.why}"
        return Untaken("untaken", why, is_linked and not names)
    if is_linked and row is not None:
        why = "no worker is running for its project" + (names and f"; it is assigned to {names}")
        is_lasting = node.now().wall_ms - row.since_ms > LASTING_MS
        return Untaken("assigned" if names else "no_worker", why, is_lasting and not names)
    if not names and (swarm := _watched_swarm(context, task)):
        return Untaken("no_worker", "no worker is running for its swarm", swarm=swarm)
    if first is None or not context.can_see(first.on[0]):
        return None
    above = set(lineage(store, task)) - {store.root}
    is_stray = all(kind_of(store, item) != "project" for item in above) and not names
    why = f"no running worker takes it: it {first.why}"
    return Untaken("outside", why, is_stray and _is_linked(replica, first.on[0]))


def _lack_rights(refusals: list[Obstacle]) -> bool:
    """Whether some workers serve the task's place, and all of those may not claim it."""
    return {it.reason for it in refusals} - {WaitReason.ANCESTOR} == {WaitReason.NO_PERMISSION}


def unfit(context: Context, task: WorknodeId) -> Untaken | None:
    """Return why the worker of a task's last run has left it to others, if it has."""
    replica = context.node.replica
    if task not in context.node.tasks.at_risk:
        return None
    claims = replica.store.task_state(task).claims
    ends = recorded_ends(replica, task)
    raced = {it.claim for it in runs_of(replica, task) if not is_counted(replica, task, it)}
    begun = (run for run, claim in claims.items() if claim not in raced)
    latest_first = sorted(begun, key=lambda run: claims[run].hlc, reverse=True)
    runs = list(takewhile(lambda run: run in ends and ends[run].cause == UNFIT, latest_first))
    if not runs:
        return None
    waited_ms = context.node.now().wall_ms - milliseconds(claims[runs[-1]].hlc)
    why = f"a worker has left it to others: {ends[runs[0]].detail}"
    return Untaken("unfit", why, needs_person=waited_ms > UNFIT_MS)


def swarm_of(store: Store, task: WorknodeId) -> WorknodeId | None:
    """Return the nearest swarm above *task*."""
    return next((item for item in lineage(store, task) if kind_of(store, item) == "swarm"), None)


def _watched_swarm(context: Context, task: WorknodeId) -> WorknodeId | None:
    """Return the nearest swarm with `alert_after` above *task*, if the caller may see it."""
    node = context.node
    rows = ((item, node.tasks.row(item)) for item in lineage(node.replica.store, task)[1:])
    swarm = next((item for item, row in rows if row and row.alert_after_s), None)
    return swarm if swarm and context.can_see(swarm) else None


def unserved_swarm(context: Context, takers: Takers, task: WorknodeId) -> WorknodeId | None:
    """Return the swarm of a ready *task*, if no worker is running there or above it."""
    replica = context.node.replica
    swarm = swarm_of(replica.store, task)
    if (tenant := context.node.tasks.containers.tenant_of(task)) is not None:
        # One program serves all the tenants of a swarm.
        above = replica.store.parent(tenant)
        swarm = above if above is not None and context.can_see(above) else tenant
    # A node that is off knows nothing of the workers of other machines.
    if swarm is None or not context.is_running or not context.can_see(swarm):
        return None
    if assignees(replica, task) or checked_task(replica.store, task):
        return None
    refusals = takers.refusals(task)
    if refusals is None or any(it.reason not in _NOT_SERVING for it in refusals):
        return None
    return swarm


def restart_hint(path: str) -> str:
    return f"start or restart the program that serves {path}; see: mesh agents --workers"


def file_away(context: Context, item: WorknodeId) -> Untaken | None:
    """Return why workers give back the tasks at and below *item*, if a file is the cause."""
    record = out_of_reach(context.node, item) if context.is_running else None
    if record is None or not context.can_see(item):
        return None
    replica = context.node.replica
    machines = ", ".join(sorted(map(context.views().author_name, record.holders))) or "no machine"
    why = f"its file {record.name} ({short_id(replica, record.id)}) is out of reach, on {machines}"
    needs_person = _is_linked(replica, item) or _holds_back_for_long(context, item, record)
    return Untaken("file_away", why, needs_person)


def _holds_back_for_long(context: Context, item: WorknodeId, record: FileRecord) -> bool:
    """Whether a task is under `share_by=region`, and no holder of its file has left lately."""
    node = context.node
    if not node.tasks.settings.is_shared_by_region(item):
        return False
    absent = absences(node).absent
    lost_ms = [absent[key].contact.absent_ms for key in record.holders if key in absent]
    return all(it is not None and node.now().wall_ms - it > LASTING_MS for it in lost_ms)


def _is_linked(replica: Replica, item: WorknodeId) -> bool:
    return linked_project(replica, item) is not None
