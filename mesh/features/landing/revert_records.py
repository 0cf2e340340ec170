"""What a revert records of the landing that it takes back, and a task's reverts."""

from __future__ import annotations

from typing import TypedDict

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import SET
from mesh.features.landing.records import commit_in, landing_of, mapping_at, text_in, texts_in
from mesh.features.tasks.eligibility import REVERT
from mesh.replica.replica import Replica
from mesh.worknode.delivery import LANDED
from mesh.worknode.reading import read_fields
from mesh.worknode.text import node_of


class Original(TypedDict):
    """
    The landing that a revert takes back.

    Attributes:
        key: Its trailer, if a lander pushed it.
        commit: The commit of the target with which it landed.
        merged: What was merged: the delivery, or the head of its pull request.
        delivered: The task's latest commit, which adds its change to `bases`.
        pull_request: The number of the pull request, if a forge merged it.
        reason: Why it is taken back.
    """

    task: str
    key: str
    commit: str
    merged: str
    delivered: str | None
    bases: list[str]
    pull_request: int | None
    reason: str


class Reverted(TypedDict):
    """A task's latest landing, made from its commit `delivered`, was taken back in `commit`."""

    commit: str
    delivered: str | None


def original_of(replica: Replica, revert: WorknodeId) -> Original | None:
    """Return what a task reverts; None if it is no revert."""
    stored = mapping_at(replica, revert, REVERT)
    commit, merged = commit_in(stored.get("commit")), commit_in(stored.get("merged"))
    if commit is None or merged is None:
        return None
    task, number, since = str(stored.get("task")), stored.get("pull_request"), stored.get("round")
    task = task if task.isascii() and task.isalnum() and task.islower() else "0"
    return {
        "task": task,
        "key": f"{task}/{abs(since)}" if type(since) is int and since else task,
        "commit": commit,
        "merged": merged,
        "delivered": commit_in(stored.get("delivered")),
        "bases": list(filter(commit_in, texts_in(stored.get("bases")))),
        "pull_request": abs(number) if type(number) is int else None,
        "reason": text_in(stored.get("reason")) or "",
    }


def latest_revert(replica: Replica, task: WorknodeId) -> tuple[WorknodeId, Original] | None:
    """Return the revert of a task's latest landing, in whatever stage. The task depends on it."""
    if (landed := mapping_at(replica, task, LANDED).get("commit")) is None:
        return None
    needs = map(node_of, read_fields(replica, task).members(NS_PLAIN, "depends_on", SET))
    for other in sorted(filter(replica.store.exists, filter(None, needs))):
        if (original := original_of(replica, other)) and original["commit"] == landed:
            return other, original
    return None


def reverted(replica: Replica, task: WorknodeId) -> Reverted | None:
    """Return how a task's latest landing was taken back; None unless that has landed."""
    found = latest_revert(replica, task)
    landing = found and landing_of(replica, found[0])
    if not found or not landing or not landing["merged"]:
        return None
    return {"commit": landing["commit"], "delivered": found[1]["delivered"]}
