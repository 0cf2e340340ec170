"""What a revert records of the landing that it takes back, and a task's reverts."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypedDict

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import SET
from mesh.features.landing.records import (
    FORGE_TREE,
    commit_in,
    landing_of,
    mapping_at,
    text_in,
    texts_in,
)
from mesh.features.tasks.outcomes.change import CHANGE
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.delivery import LAND, PULL_RECORD, REVERT
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.syntax.text import Json, node_of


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
    #: The commits that then took back its earlier landings, in their order on the target.
    after: list[str]


def original_of(replica: Replica, revert: WorknodeId) -> Original | None:
    """Return what a task reverts; None if it is no revert."""
    stored = mapping_at(replica, revert, REVERT)
    commit = commit_in(stored.get("commit"))
    merged = commit_in(stored.get("merged"))
    if commit is None or merged is None:
        return None
    task = str(stored.get("task"))
    number = stored.get("pull_request")
    since = stored.get("round")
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


def merges_of(replica: Replica, task: WorknodeId) -> list[dict[str, Json]]:
    """Return what a revert would record of each landing that changed something, latest first."""
    history = history_of(replica.store, task)
    found = list[dict[str, Json]]()
    for fact in reversed(history.landings):
        landing, named = fact.landing, history.deliveries.get(fact.about)
        if not (commit_in(landing.get("commit")) and commit_in(landing.get("merged"))):
            continue
        pull: Mapping[str, Json] = {"number": fact.pull_request, "carrier": fact.carrier}
        change = mapping_at(replica, task, CHANGE)
        target = named.target if named else mapping_at(replica, task, LAND)
        number = target.get("round", 0) if isinstance(target, dict) else 0
        if fact.is_legacy:
            stored = mapping_at(replica, task, PULL_RECORD)
            pull = stored if stored.get("round") == number else {"number": stored.get("number", 0)}
        pushed = (it for it in history.deliveries.values() if it.commit == landing["merged"])
        if (delivery := next(pushed, named)) and delivery.document.get("bases"):
            change = delivery.document
        record = {name: landing.get(name) for name in ("commit", "merged", "branch")}
        record |= {"round": number, "delivered": change.get("commit")}
        record["bases"] = change.get("bases") or [change.get("base")]
        if FORGE_TREE in landing:
            record |= {"pull_request": pull.get("number", 0), "carrier": pull.get("carrier")}
        found.append(record)
    return found


def reverts_of(replica: Replica, task: WorknodeId) -> dict[str, tuple[WorknodeId, Original]]:
    """Return the reverts that a task depends on, in whatever stage, by the commit that landed."""
    needs = map(node_of, read_fields(replica, task).members(NS_PLAIN, "depends_on", SET))
    others = sorted(filter(replica.store.exists, filter(None, needs)), reverse=True)
    return {it["commit"]: (other, it) for other in others if (it := original_of(replica, other))}


def latest_revert(replica: Replica, task: WorknodeId) -> tuple[WorknodeId, Original] | None:
    """Return the revert of a task's latest merge, unless the task has landed since."""
    history = history_of(replica.store, task)
    if not history.landings or (history.landing and not history.landing.get("merged")):
        return None
    merges = merges_of(replica, task)
    return reverts_of(replica, task).get(merges[0]["commit"]) if merges else None


def reverted(replica: Replica, task: WorknodeId) -> Reverted | None:
    """Return how a task's latest landing was taken back; None unless that has landed."""
    found = latest_revert(replica, task)
    landing = found and landing_of(replica, found[0])
    if not found or not landing or not landing["merged"]:
        return None
    reverts = reverts_of(replica, task)
    _, latest = found
    after = []
    for merge in merges_of(replica, task)[1:]:
        if merge["commit"] not in reverts:
            continue
        revert, _ = reverts[merge["commit"]]
        # Reverts that were requested together depend on the revert of the latest landing.
        if latest["commit"] not in reverts_of(replica, revert):
            continue
        revert_landing = landing_of(replica, revert)
        if revert_landing and revert_landing["merged"]:
            after.append(revert_landing["commit"])
    return {"commit": landing["commit"], "delivered": latest["delivered"], "after": after}
