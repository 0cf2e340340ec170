"""
The version of the worker that has made each run, and finding tasks by it or by their error.

A claim carries no data, so the version is appended to a hidden log of the task. That write shares
the claim's entry, so its author and timestamp identify the claim.
"""

from __future__ import annotations

from collections.abc import Callable

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_WORK
from capability.permissions import CLAIM, WRITE
from mesh.core.errors import UsageError
from mesh.core.writes import Append, Write
from mesh.features.agents.authority import is_restricted_to_fields, permission_filter
from mesh.features.agents.claim_views import failure_reason
from mesh.features.agents.usage import runs_of
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.storage.worker_status import VERSION_CHARACTERS_MAX
from mesh.worknode.lookup.reading import log
from mesh.worknode.resumption.parts import is_closing, last_part
from mesh.worknode.syntax.bookkeeping import WORKER_VERSIONS


def version_writes(context: Context, task: WorknodeId, version: str | None) -> list[Write]:
    """Return the write that records a run's version. A member that may only claim records none."""
    if not version or is_restricted_to_fields(context):
        return []
    may_write = permission_filter(context, CLAIM | WRITE)(task)
    return [Append(task, NS_WORK, WORKER_VERSIONS, version)] if may_write else []


def recorded_versions(replica: Replica, task: WorknodeId) -> dict[tuple[NodeKey, int], str]:
    """Return the versions of a task's runs, by the author and timestamp of their claims."""
    records = log(replica, task, NS_WORK, WORKER_VERSIONS)
    return {(signer, hlc): str(value)[:VERSION_CHARACTERS_MAX] for hlc, signer, value in records}


def last_version(replica: Replica, task: WorknodeId) -> str | None:
    """Return the version of a task's last run, if that has recorded one."""
    part = last_part(replica, task)
    if not (versions := recorded_versions(replica, part)):
        return None
    claims = [run.claim for run in runs_of(replica, part)]
    own = [it for it in claims if not is_closing(replica.store, part, it.attempt)]
    return versions.get((replica.author_of(own[-1].at), own[-1].hlc)) if own else None


def last_run_filter(
    context: Context, *, version: str | None, error: str | None
) -> Callable[[WorknodeId], bool] | None:
    """Return a test for `--worker-version` and `--error`; None if neither is given."""
    for option, value in {"--worker-version": version, "--error": error}.items():
        if value is not None and not value.strip():
            # An unset variable must not choose every failed task.
            raise UsageError(f"{option} is empty", hint="pass a value, or omit the option")
    if version is None and error is None:
        return None

    def matches(task: WorknodeId) -> bool:
        if version is not None and last_version(context.node.replica, task) != version.strip():
            return False
        return error is None or error.casefold() in (failure_reason(context, task) or "").casefold()

    return matches
