"""
Counting and limiting reruns: further runs of a task that use no attempt.

A task is rerun after it has waited for new subtasks, or after its worker was interrupted or died.
It is also rerun, after a deferral, if its handler could not fetch a file.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, NS_WORK
from crdt.codec import encode
from mesh.core.writes import Write
from mesh.features.agents.run_ends import end_writes
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.duplicates import RUN_ENDS
from mesh.worknode.lookup.reading import log, register
from mesh.worknode.state.task_state import FREE, is_status_change

SUBTASKS: Final = "subtasks"
INTERRUPTED: Final = "interrupted"
CRASHED: Final = "crashed"
FILE_AWAY: Final = "file_away"
#: How long a task is deferred each time that a file is out of reach, and how long in all. Guesses.
FILE_DEFERRAL_S: Final = 60
FILE_WAIT_S_MAX: Final = 1_800
#: Marks the attempt that finished its task although it had open subtasks.
_CUT_OFF: Final = "cut_off"
#: The most reruns for each cause. Guesses. Interruptions need a limit too, because the task itself
#: may cause them: systemd, for example, terminates a worker whose task exhausts the memory.
RERUNS_MAX: Final = {
    SUBTASKS: 49,
    INTERRUPTED: 10,
    CRASHED: 2,
    FILE_AWAY: FILE_WAIT_S_MAX // FILE_DEFERRAL_S,
}
#: The most reruns after identical subtasks. This is low, because a script that adds the same
#: subtasks again repeats its other effects too.
REPEATS_MAX: Final = 2


def rerun_writes(
    context: Context,
    task_id: WorknodeId,
    cause: str,
    attempt: int,
    subtasks: Collection[WorknodeId] = (),
) -> list[Write] | None:
    """
    Return the writes that count a further run after *attempt*; None if *cause* is at its limit.

    An attempt counts once, and the count starts again when the task is requeued.
    """
    replica = context.node.replica
    since = requeued_hlc(replica, task_id)
    earlier: dict[str, list[str]] = {}
    for hlc, _, value in log(replica, task_id, NS_WORK, RUN_ENDS):
        match str(value).split():
            case [name, number, *added] if hlc > since and name == cause and number != str(attempt):
                earlier[number] = added
    own = [_digest(replica, subtasks)] if subtasks else []
    repeats = list(earlier.values()).count(own) if own else 0
    if len(earlier) >= RERUNS_MAX[cause] or repeats >= REPEATS_MAX:
        return None
    return end_writes(context, task_id, cause, attempt, *own)


def requeued_hlc(replica: Replica, task_id: WorknodeId) -> int:
    """Return when the task was last reopened, redriven or renewed; 0 if it never was."""
    steps = replica.store.worknodes[task_id].steps
    return max((s.hlc for s in steps if is_status_change(s) and s.value in FREE), default=0)


def interruption_stamps(replica: Replica, task_id: WorknodeId) -> list[int]:
    """Return the times at which a worker of the task was interrupted or has died."""
    records = log(replica, task_id, NS_WORK, RUN_ENDS)
    return [hlc for hlc, _, value in records if str(value).startswith((INTERRUPTED, CRASHED))]


def cut_off_writes(context: Context, task_id: WorknodeId, attempt: int) -> list[Write]:
    """Return the writes that record that *attempt* gets no further run after its subtasks."""
    return end_writes(context, task_id, _CUT_OFF, attempt)


def has_crashed_often(replica: Replica, task_id: WorknodeId) -> bool:
    """Whether so many workers have died on a task that a further death may use an attempt."""
    records = log(replica, task_id, NS_WORK, RUN_ENDS)
    crashes = [hlc for hlc, _, value in records if str(value).startswith(CRASHED)]
    since = requeued_hlc(replica, task_id) if crashes else 0
    return sum(hlc > since for hlc in crashes) >= RERUNS_MAX[CRASHED]


def was_cut_off(replica: Replica, task_id: WorknodeId, attempt: int) -> bool:
    records = log(replica, task_id, NS_WORK, RUN_ENDS)
    return any(value == f"{_CUT_OFF} {attempt}" for _, _, value in records)


def _digest(replica: Replica, subtasks: Collection[WorknodeId]) -> str:
    """Return a digest of the titles and descriptions of *subtasks*, ignoring their order."""
    texts = {
        encode(tuple(register(replica, task, NS_PLAIN, name) for name in ("title", "description")))
        for task in subtasks
    }
    return hashlib.blake2b(b"".join(sorted(texts)), digest_size=8).hexdigest()
