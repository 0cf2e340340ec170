"""
Returns: deliveries that a lander sent back to an agent, and why.

A return that is not the task's fault uses no attempt, up to a limit for each cause. Tasks that
conflicted on one file take turns, since in parallel all but one would conflict again.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, TypedDict

from capability.ids import WorknodeId
from capability.ops import NS_WORK
from crdt.hlc import milliseconds
from mesh.core.writes import Append, Write
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.obstacles import Obstacle, WaitReason
from mesh.worknode.lifecycle.review_claims import RETURNS
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.reading import log
from mesh.worknode.syntax.text import Json, from_json, iso, to_json

CONFLICT: Final = "conflict"
#: Returns of each cause that use no attempt. Guesses: a task that takes its turn seldom conflicts
#: twice. Review rounds end with a question to a person.
FREE_MAX: Final = {CONFLICT: 10, "stale": 10, "review": 100, "corrected": 100}
_FILES_MAX: Final = 20
_BEHIND_MAX: Final = 64
_REASON_CHARACTERS_MAX: Final = 4_000
_UNDER_WAY: Final = frozenset({Stage.READY, Stage.RUNNING, Stage.REVIEW, Stage.LANDING})


class Return(TypedDict):
    """
    The return of the delivery of `attempt`.

    Attributes:
        cause: `check`, `conflict`, `stale`, `review`, `refused` or `corrected`.
        is_free: It used no attempt. Otherwise the attempt's failure has the whole reason.
        behind: The tasks that had conflicted on one of `files` before, as hexadecimal ids.
    """

    attempt: int
    cause: str
    reason: str
    files: list[str]
    is_free: bool
    behind: list[str]
    at: str


def returns_of(replica: Replica, task_id: WorknodeId) -> list[Return]:
    """Return a task's returns, oldest first."""
    return [
        {
            "attempt": stored["attempt"],
            "cause": str(stored.get("cause")),
            "reason": str(stored.get("reason")),
            "files": _texts(stored.get("files")),
            "is_free": stored.get("is_free") is True,
            "behind": _texts(stored.get("behind")),
            "at": iso(milliseconds(hlc)),
        }
        for hlc, _, value in log(replica, task_id, NS_WORK, RETURNS)
        if isinstance(stored := to_json(value), dict) and type(stored.get("attempt")) is int
    ]


def last_return(replica: Replica, task_id: WorknodeId) -> Return | None:
    return next(reversed(returns_of(replica, task_id)), None)


def is_free(replica: Replica, task_id: WorknodeId, cause: str) -> bool:
    """Return whether one more return for *cause* uses no attempt."""
    earlier = sum(other["cause"] == cause for other in returns_of(replica, task_id))
    return earlier < FREE_MAX.get(cause, 0)


def return_write(
    context: Context,
    task_id: WorknodeId,
    attempt: int,
    *,
    cause: str,
    reason: str,
    files: list[str],
) -> Write:
    """Return the write that records a return. Cost of a conflict: O(open tasks)."""
    free = is_free(context.node.replica, task_id, cause)
    files = files[:_FILES_MAX]
    stored = {
        "attempt": attempt,
        "cause": cause,
        "reason": reason[:_REASON_CHARACTERS_MAX] if free else reason.partition("\n")[0][:200],
        "files": files,
        "is_free": free,
        "behind": _rivals(context, task_id, files) if cause == CONFLICT else [],
    }
    return Append(task_id, NS_WORK, RETURNS, from_json(stored))


def _rivals(context: Context, task_id: WorknodeId, files: Sequence[str]) -> list[str]:
    replica = context.node.replica

    def conflicts(task: WorknodeId) -> list[Return]:
        return [other for other in returns_of(replica, task) if other["cause"] == CONFLICT]

    # Ordered by their first conflict, so that no two tasks wait for each other.
    own = conflicts(task_id)
    rivals = sorted(
        (theirs[0]["at"], other.hex())
        for other in context.node.tasks.open()
        if other != task_id
        and (theirs := conflicts(other))
        and not set(files).isdisjoint(theirs[-1]["files"])
    )
    earlier = [task for at, task in rivals if not own or (at, task) < (own[0]["at"], task_id.hex())]
    return earlier[-_BEHIND_MAX:]


def turn_obstacle(context: Context, task_id: WorknodeId) -> Obstacle | None:
    """Return which tasks must land first, because they conflicted on the same file."""
    node = context.node
    last = last_return(node.replica, task_id)
    if last is None or not last["behind"]:
        return None
    now_ms = node.now().wall_ms
    ahead = tuple(
        other
        for other in node.tasks.open()
        if other.hex() in last["behind"] and node.tasks.stage(other, now_ms) in _UNDER_WAY
    )
    why = f"takes its turn on {', '.join(last['files'][:3])} after"
    return Obstacle(WaitReason.TURN, why, ahead) if ahead else None


def _texts(value: Json) -> list[str]:
    return [item for item in value if isinstance(item, str)] if isinstance(value, list) else []
