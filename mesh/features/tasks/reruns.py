"""Runs that end without using an attempt although nobody asked for that, and their limits."""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_WORK
from capability.permissions import WRITE
from mesh.core.writes import Append, Write
from mesh.features.agents.authority import permission_filter
from mesh.operations.context import Context
from mesh.worknode.reading import log
from mesh.worknode.task_state import FREE, is_status_change

_LOG: Final = "_reruns"
SUBTASKS: Final = "subtasks"
INTERRUPTED: Final = "interrupted"
CRASHED: Final = "crashed"
#: Guesses. A script that always adds a subtask repeats its effects in each run, so that limit is
#: low. A task may itself have its worker stopped, as systemd does when memory runs out.
RERUNS_MAX: Final = {SUBTASKS: 2, INTERRUPTED: 10, CRASHED: 2}


def rerun_writes(
    context: Context, task_id: WorknodeId, cause: str, attempt: int
) -> list[Write] | None:
    """
    Return the writes that count a further run after *attempt*; None if *cause* is at its limit.

    An attempt counts once, and the count starts again when the task is reopened or redriven.
    """
    replica = context.node.replica
    steps = replica.store.worknodes[task_id].steps
    since = max((s.hlc for s in steps if is_status_change(s) and s.value in FREE), default=0)
    own, records = f"{cause} {attempt}", log(replica, task_id, NS_WORK, _LOG)
    earlier = {str(value) for hlc, _, value in records if hlc > since} - {own}
    if sum(record.startswith(f"{cause} ") for record in earlier) >= RERUNS_MAX[cause]:
        return None
    # A member that may only claim must still be able to release.
    may_count = permission_filter(context, WRITE)(task_id)
    return [Append(task_id, NS_WORK, _LOG, own)] if may_count else []
