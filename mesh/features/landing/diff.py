"""A task's change and its check, read from attached files so that any node can show them."""

from __future__ import annotations

import math
from collections.abc import Collection
from typing import Final, TypedDict

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import REGISTER, RegisterCell
from mesh.core.checks import has_passed_text
from mesh.core.errors import MeshError, NotFound
from mesh.features.agents.attempt_notes import CHECK, notes_of
from mesh.features.files.fetch import ensure_local
from mesh.features.files.storage import FileStorage
from mesh.features.landing.receipts import receipts_of
from mesh.features.landing.records import (
    Landing,
    change_of,
    commit_in,
    landing_of,
    mapping_at,
    target_of,
)
from mesh.features.tasks.outcomes.change import CHANGE
from mesh.operations.args import DiffArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lifecycle.deliveries import Delivery
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import WorknodeRef, reference, short_id
from mesh.worknode.outputs.files import CONTENT, META, ROLE, FileRecord, files_of

#: The largest patch or check output that is returned. Workers attach no larger ones.
TEXT_BYTES_MAX: Final = 4 * 1024 * 1024
_ROLES: Final = ("patch", "check")


class CheckView(TypedDict):
    """The last test run before a task's commit is merged; `output` is None if unavailable."""

    command: str
    passed: bool
    output: str | None


class DiffView(WorknodeRef):
    """The git diff of a task's commit. If `patch` is None, `unavailable` gives the reason."""

    target: str | None
    via: str | None
    base: str | None
    commit: str
    patch: str | None
    truncated: bool
    unavailable: str | None
    check: CheckView | None
    landed: Landing | None


async def diff(context: Context, args: DiffArgs) -> DiffView:
    replica = context.node.replica
    task_id = resolve(replica, args["node"])
    change = change_of(replica, task_id)
    target = target_of(replica, task_id)
    commit = _commit(context, task_id)
    patch, check = _evidence(context, task_id, commit)
    text = None
    unavailable = "no patch is attached; workers attach one only with --land"
    if patch is not None:
        text, unavailable = await _read(context, patch)
    elif change and change["commit"] == commit and "patch" in mapping_at(replica, task_id, CHANGE):
        unavailable = (
            "its patch is not stored; a worker whose disk was low attaches it once there is room"
        )
    base = change["base"] if change and change["commit"] == commit else None
    checked: CheckView | None = None
    if check is not None:
        checked = {
            "command": check.meta.get("command", ""),
            "passed": check.meta.get("code") == "0",
            "output": (await _read(context, check))[0],
        }
    return {
        **reference(replica, task_id),
        "target": target["branch"] if target else None,
        "via": target["via"] if target else None,
        "base": commit_in(patch.meta.get("base")) if patch else base,
        "commit": commit,
        "patch": text,
        "truncated": patch is not None and "truncated" in patch.meta,
        "unavailable": unavailable or None,
        "check": checked,
        "landed": landing_of(replica, task_id),
    }


def _commit(context: Context, task_id: WorknodeId) -> str:
    """Return the task's git commit that was merged or awaits review or merging, else its latest."""
    node = context.node
    landing = landing_of(node.replica, task_id)
    change = change_of(node.replica, task_id)
    delivery = history_of(node.replica.store, task_id).latest
    delivered = commit_in(delivery and delivery.commit)
    is_decided = node.tasks.stage(task_id, node.now().wall_ms) in {
        Stage.REVIEW,
        Stage.LANDING,
        Stage.DONE,
    }
    commit = (
        (landing["merged"] if landing else None)
        or (delivered if is_decided else None)
        or (change["commit"] if change else delivered)
    )
    if commit is None:
        raise NotFound(
            f"no commit is recorded on {short_id(node.replica, task_id)}",
            hint="`mesh work --worktree` records the commits of the tasks that it runs",
        )
    return commit


def _evidence(
    context: Context, task_id: WorknodeId, commit: str
) -> tuple[FileRecord | None, FileRecord | None]:
    """Return the patch of *commit* from the worker that made it, and its latest check."""
    replica = context.node.replica
    state = replica.store.task_state(task_id)
    delivery = history_of(replica.store, task_id).latest
    claimants = {author for author, _ in state.claims}
    if delivery is None:
        patch, check = (_latest(replica, task_id, role, {commit}, claimants) for role in _ROLES)
        return patch, check
    landers = {author for (author, _), claim in state.claims.items() if claim.hlc > delivery.hlc}
    if state.result is not None:
        landers = {replica.author_of(state.result.at)}
    delivered = delivery.document.get("commit")
    workers = {author for author, attempt in state.claims if attempt == delivery.attempt}
    workers = workers & {replica.author_of(delivery.dot)} or workers
    if commit == delivered:
        # What is attached later cannot change what reviewers see.
        patch = _latest(replica, task_id, "patch", {commit}, workers, before=delivery.hlc)
        patch = patch or _late_patch(replica, task_id, delivery)
    else:
        # An attempt after the delivery, or one that ran at the same time.
        patch = _latest(replica, task_id, "patch", {commit}, claimants)
    commits = {commit, str(delivered)} if state.result is not None else {commit}
    # The agent may run on the lander's machine, but only until it has delivered.
    check = _latest(replica, task_id, "check", commits, landers, after=delivery.hlc)
    early = _latest(replica, task_id, "check", commits, workers, before=delivery.hlc)
    return patch, check or (early if early and _is_confirmed(replica, early) else None)


def _late_patch(replica: Replica, task_id: WorknodeId, delivery: Delivery) -> FileRecord | None:
    """Return the patch whose digest its worker had recorded by the time of the delivery."""
    cell = replica.store.register(task_id, NS_PLAIN, CHANGE)
    stored = mapping_at(replica, task_id, CHANGE)
    if (
        cell is None
        or cell.hlc > delivery.hlc
        or replica.author_of(cell.dot) != replica.author_of(delivery.dot)
        or stored.get("commit") != delivery.commit
    ):
        return None
    files = files_of(replica.store, task_id)
    return next((it for it in files if it.digest.hex() == stored.get("patch")), None)


def _is_confirmed(replica: Replica, early: FileRecord) -> bool:
    """
    Whether a check from before the delivery has passed by the word of its lander, or else worker.

    A lander attaches nothing if it reuses that pass, or if its own output is the same.
    """
    task_id = early.owner
    command = early.meta.get("command")
    if early.meta.get("code") != "0":
        return False
    if receipts := receipts_of(replica, task_id):
        last = receipts[-1]
        if last["delivered"] == early.meta["commit"]:
            return (last["command"], last["outcome"]) == (command, "passed")
    notes = [note.text for note in notes_of(replica, task_id) if note.kind == CHECK]
    return bool(notes) and notes[-1].startswith(has_passed_text(command))


def _latest(
    replica: Replica,
    task_id: WorknodeId,
    role: str,
    commits: Collection[str],
    authors: Collection[NodeKey],
    *,
    after: int = 0,
    before: float = math.inf,
) -> FileRecord | None:
    """Return the last file of *role* on one of *commits* that only one of *authors* has written."""

    def is_authentic(file: FileRecord) -> bool:
        cells = replica.store.worknodes[file.id].cells
        written = (cells.get((NS_PLAIN, name, REGISTER)) for name in (CONTENT, ROLE, META))
        return file.author in authors and all(
            isinstance(cell, RegisterCell)
            and replica.author_of(cell.dot) == file.author
            and after < cell.hlc < before
            for cell in written
        )

    files = files_of(replica.store, task_id)
    matching = (file for file in files if file.role == role and file.meta.get("commit") in commits)
    return max(filter(is_authentic, matching), key=lambda file: file.created_ms, default=None)


async def _read(context: Context, record: FileRecord) -> tuple[str | None, str]:
    """Return an attached file's text and "", or None and the reason why it cannot be read."""
    if record.size > TEXT_BYTES_MAX:
        return None, f"{record.name} is larger than {TEXT_BYTES_MAX} bytes"
    try:
        await ensure_local(context, record)
    except MeshError as error:
        return None, error.message
    storage = FileStorage.of(context.node)
    content = await storage.run(storage.blobs.path(record.digest).read_bytes)
    return content.decode(errors="replace"), ""
