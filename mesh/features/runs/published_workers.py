"""
What other machines learn of this one's workers: a row for each, in a field of the node's profile.

A row has only what changes seldom, so a worker that is idle, or that works normally, writes nothing
to the log. Other machines count its busy jobs from the claims. Steps change often, so a row has
them only below a swarm with `alert_after`, and only once they have run for `SLOW_STEP_MS`.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from capability.ids import NodeKey, WorknodeId
from mesh.core.sessions import Process, read_process
from mesh.features.agents.registry import profile_field
from mesh.features.runs.own_workers import OwnWorker
from mesh.node.node import Node
from mesh.storage.loop_registry import LoopRegistration
from mesh.storage.worker_status import RunningStep, WorkerStatus, parse_status
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.syntax.text import Json, id_bytes, id_text
from mesh.worknode.system import node_profile

FIELD: Final = node_profile.LOOPS
SLOW_STEP_MS: Final = 60_000
_SLOW_STEPS_MAX: Final = 3
#: A machine publishes as many workers as fit in this many characters: about thirty.
CHARACTERS_MAX: Final = 8_000


class ListedWorker(NamedTuple):
    """A worker of any machine. *number* is that of a Python loop, and None for `mesh work`."""

    process: Process
    number: int | None
    subtree: WorknodeId
    status: WorkerStatus
    is_frozen: bool


def listed(node: Node, workers: Sequence[OwnWorker]) -> Iterator[ListedWorker]:
    for worker in workers:
        file = worker.registration
        number = file.number if isinstance(file, LoopRegistration) else None
        if (subtree := worker.subtree(node)) is not None:
            yield ListedWorker(file.process, number, subtree, worker.status, worker.is_frozen)


def rows_of(node: Node, workers: Sequence[OwnWorker]) -> Json:
    """Return the value of `FIELD`. If not all workers fit, those in trouble come first."""
    lasting = [
        it._replace(status=it.status._replace(busy=0, held=0, steps=_slow_steps(node, it)))
        for it in listed(node, workers)
    ]
    rows: list[Json] = []
    room = CHARACTERS_MAX
    for worker in sorted(lasting, key=lambda it: (not it.is_frozen, not it.status.steps)):
        row = row_of(worker)
        room -= len(json.dumps(row))
        if room >= 0:
            rows.append(row)
    return rows or None


def row_of(worker: ListedWorker) -> Json:
    row = {
        **worker.status._asdict(),
        "under": id_text(worker.subtree),
        "process": worker.process.text(),
        "number": worker.number,
        "is_frozen": worker.is_frozen,
    }
    return json.loads(json.dumps(row))


def _slow_steps(node: Node, worker: ListedWorker) -> tuple[RunningStep, ...]:
    def is_watched(step: RunningStep) -> bool:
        task = id_bytes(step.task)
        return task is not None and not watched.isdisjoint(lineage(node.replica.store, task))

    slow_ms = node.now().wall_ms - SLOW_STEP_MS
    slow = [step for step in worker.status.steps if step.since_ms <= slow_ms]
    watched = set(node.tasks.settings.watched()) if slow else set()
    return tuple(filter(is_watched, slow))[:_SLOW_STEPS_MAX]


def published_by(node: Node, author: NodeKey) -> Iterator[ListedWorker]:
    """Yield the workers in a member's profile. A member may write anything there."""
    rows = profile_field(node.replica, author, FIELD)
    for row in rows if isinstance(rows, list) else ():
        match row:
            case {
                "process": str(text),
                "number": int() | None as number,
                "is_frozen": bool(frozen),
            }:
                process = read_process(text)
                status = parse_status(json.dumps(row).encode())
                subtree = id_bytes(status.under) if status and status.under else None
                if process and status and subtree and node.replica.store.exists(subtree):
                    yield ListedWorker(process, number, subtree, status, frozen)
