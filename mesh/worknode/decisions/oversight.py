"""
The executive's checks of a goal, as stored in the tree.

Each is a *check*, like that of a delivery: it has no gates, only a reviewer takes it, and reports
do not count it as work. The checks are in a folder below the goal, so the goal's budget and pauses
cover them, and the goal does not wait for them.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Final, NamedTuple

from capability.ids import CLASS_SHARED, WorknodeId, digest, worknode_id
from capability.ops import NS_PLAIN, NS_WORK
from crdt.cells import LOG, DotCell
from crdt.codec import encode
from mesh.core.writes import Create, SetRegister, Write
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.lifecycle.goals import is_goal
from mesh.worknode.lifecycle.review_claims import USAGE
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import from_json, id_bytes, id_text, to_json

#: The stored action of a schedule that creates such checks.
CREATE_OVERSIGHT: Final = "oversee_goals"
#: The register, in the namespace of runs, of what a check has decided.
VERDICT: Final = "_executive_verdict"
#: The tasks below a goal that are looked at, the nearest first. A guess.
TASKS_MAX: Final = 500
#: The origin key of the folder. It is not valid UTF-8, so no `--key` can produce it.
_KEY: Final = b"\xffexecutive"
#: The folder's register of its `Latest`.
_LATEST: Final = "_latest"
_TEXTS: Final = ("title", "description", "acceptance_criteria")


class Latest(NamedTuple):
    """A goal's last check, and the `fingerprint` of the goal when that was created."""

    check: WorknodeId
    fingerprint: str


def folder_of(goal: WorknodeId) -> WorknodeId:
    return worknode_id(goal, CLASS_SHARED, _KEY)


def overseen_goal(store: Store, task: WorknodeId) -> WorknodeId | None:
    """Return the goal of which *task* is an executive's check; None for any other item."""
    folder = checked_task(store, task)
    origin = None if folder is None else store.origins.get(folder)
    return origin.parent if origin is not None and folder == folder_of(origin.parent) else None


def latest_of(store: Store, goal: WorknodeId) -> Latest | None:
    match to_json(store.value(folder_of(goal), NS_PLAIN, _LATEST)):
        case [str(text), str(seen)] if check := id_bytes(text):
            return Latest(check, seen)
    return None


def folder_writes(store: Store, goal: WorknodeId, check: WorknodeId) -> list[Write]:
    """Return the writes that come before those of a new *check*."""
    folder = folder_of(goal)
    value = from_json([id_text(check), fingerprint(store, goal)])
    creation: list[Write] = [
        Create(goal, "folder", shared_key=_KEY),
        SetRegister(folder, NS_PLAIN, "title", "Executive"),
    ]
    return [
        *(() if store.exists(folder) else creation),
        SetRegister(folder, NS_PLAIN, _LATEST, value),
    ]


def tasks_below(store: Store, goal: WorknodeId, *, in_subgoals: bool = True) -> list[WorknodeId]:
    """Return the subtasks and follow-ups of a goal at any depth, without checks."""

    def walk() -> Iterator[WorknodeId]:
        parents = [goal]
        for parent in parents:
            for item in sorted(store.tree.family(parent)):
                kind = kind_of(store, item)
                if kind in CLAIMABLE and checked_task(store, item) is None:
                    yield item
                    if in_subgoals or not is_goal(store.worknodes[item]):
                        parents.append(item)
                elif kind == "folder" and item != folder_of(parent):
                    parents.append(item)

    return list(islice(walk(), TASKS_MAX))


def fingerprint(store: Store, goal: WorknodeId) -> str:
    """
    Return a digest of the tasks of a goal, with their texts, runs, statuses and spending.

    It leaves out comments and pauses, so what the executive does is no cause for another check.
    Unlike the time of the last change, it also notices an old write that has arrived late.
    """
    states = []
    for task in (goal, *tasks_below(store, goal)):
        if (record := store.worknodes.get(task)) is None:
            continue
        usage = record.cells.get((NS_WORK, USAGE, LOG))
        reports = len(usage.dots) if isinstance(usage, DotCell) else 0
        edits = (cell.hlc for name in _TEXTS if (cell := record.register(NS_PLAIN, name)))
        states.append((bytes(task), len(record.steps), reports, max(edits, default=0)))
    return digest(_KEY, encode(tuple(states))).hex()[:32]
