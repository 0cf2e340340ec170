"""
Substitutes for the `worker_*` operations on a node of 0.1.0 that is still up after an upgrade.

They poll with its operations, so `mesh work` keeps working in the meantime. Later nodes only lack
some arguments.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import Any, Final

from mesh.core.workers import FREE_RELEASES_MAX, ClaimState

Send = Callable[[str, Mapping[str, Any]], Any]

_POLL_S: Final = 1.0
#: The arguments that older nodes refuse, and that a worker can do without; the newest first.
DISPENSABLE: Final = {
    "usage_record": ("spent", "priced_tokens", "overage"),
    "worker_claim": ("worker_version",),
    "worker_meter": ("spent",),
    "change_begin": ("command",),
    "change_record": ("failed_check", "tests", "patch"),
    "gate_verdict": ("tests_reason",),
    "landing_queue": ("limit",),
    "landing_receipt": ("old_check", "skip_files", "old_tests", "project_check"),
    "landing_reject": ("failed_check",),
    "landing_target_record": ("circumstances",),
}


def _claim(send: Send, arguments: Mapping[str, Any]) -> dict[str, Any]:
    own = ("seconds", "until_empty", "skip", "worker_version")
    task_filter = {name: value for name, value in arguments.items() if name not in own}
    task = send("ready", {**task_filter, "claim": True, "waits": True})
    if task is not None:
        releases = min(task["claim"]["attempt"] - 1, FREE_RELEASES_MAX)
        return {"task": task, "empty": False, "releases": releases, "exclusive": False}
    backlog = send("backlog", task_filter)
    is_empty = not (backlog["ready"] or backlog["claimed"] or backlog["later"])
    time.sleep(min(_POLL_S, arguments["seconds"]))
    return {"task": None, "empty": is_empty and arguments["until_empty"]}


def _status(send: Send, arguments: Mapping[str, Any]) -> dict[str, Any]:
    task = send("show", {"node": arguments["node"]})
    if task["claim"] and task["claim"]["won"]:
        return {"state": ClaimState.HELD}
    if task["result"] and task["result"]["attempt"] == arguments["attempt"]:
        return {"state": ClaimState.COMPLETED}
    return {"state": ClaimState.WITHDRAWN}


SUBSTITUTES: Final[Mapping[str, Callable[[Send, Mapping[str, Any]], Any]]] = {
    "worker_claim": _claim,
    "worker_status": _status,
    "worker_abandon": lambda send, arguments: send("release", arguments),
}
