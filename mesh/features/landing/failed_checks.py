"""The first commit with which a task failed its check. A lander looks for skips added since."""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_WORK
from mesh.core.writes import Append, Write
from mesh.features.landing.records import commit_in, landing_key, target_of
from mesh.replica.replica import Replica
from mesh.worknode.lookup.reading import log
from mesh.worknode.syntax.text import from_json, to_json

_LOG: Final = "_failed_checks"


def failed_commit(replica: Replica, task: WorknodeId) -> str | None:
    """Failures from before the task was last reopened do not count."""
    for _, _, value in log(replica, task, NS_WORK, _LOG):
        stored = to_json(value)
        if isinstance(stored, dict) and stored.get("key") == _key(replica, task):
            return commit_in(stored.get("commit"))
    return None


def failure_writes(replica: Replica, task: WorknodeId, commit: str | None) -> list[Write]:
    if commit is None or failed_commit(replica, task):
        return []
    return [Append(task, NS_WORK, _LOG, from_json({"key": _key(replica, task), "commit": commit}))]


def _key(replica: Replica, task: WorknodeId) -> str:
    return landing_key(task, target_of(replica, task))
