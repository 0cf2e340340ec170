"""A task's change and its check, read from attached files so that any node can show them."""

from __future__ import annotations

from typing import Final, TypedDict

from capability.ids import WorknodeId
from mesh.core.errors import MeshError, NotFound
from mesh.features.files.fetch import ensure_local
from mesh.features.files.storage import FileStorage
from mesh.features.landing.records import (
    Landing,
    change_of,
    commit_in,
    landing_of,
    mapping_at,
    target_of,
)
from mesh.features.query.listing import WorknodeRef, reference
from mesh.operations.args import DiffArgs
from mesh.operations.context import Context
from mesh.worknode.delivery import DELIVERED
from mesh.worknode.files import FileRecord, files_of
from mesh.worknode.names import short_id
from mesh.worknode.resolve import resolve
from mesh.worknode.stage import Stage

#: The largest patch or check output that is returned. Workers attach no larger ones.
TEXT_BYTES_MAX: Final = 4 * 1024 * 1024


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
    change, target = change_of(replica, task_id), target_of(replica, task_id)
    commit = _commit(context, task_id)
    patch, check = (_latest(context, task_id, role, commit) for role in ("patch", "check"))
    text, unavailable = None, "no patch is attached; workers attach one only with --land"
    if patch is not None:
        text, unavailable = await _read(context, patch)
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
    landing, change = landing_of(node.replica, task_id), change_of(node.replica, task_id)
    delivered = commit_in(mapping_at(node.replica, task_id, DELIVERED).get("commit"))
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


def _latest(context: Context, task_id: WorknodeId, role: str, commit: str) -> FileRecord | None:
    files = files_of(context.node.replica.store, task_id)
    matching = (file for file in files if file.role == role and file.meta.get("commit") == commit)
    return max(matching, key=lambda file: file.created_ms, default=None)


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
