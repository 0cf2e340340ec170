"""When another machine may take over the task of one that has gone silent."""

from __future__ import annotations

from typing import TypedDict

from capability.ids import WorknodeId
from mesh.engine.absences import Why
from mesh.features.splits.when_apart import absences
from mesh.operations.context import Context
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.syntax.text import iso


class Takeover(TypedDict):
    """
    The silent machine that has claimed a task.

    Attributes:
        silent_s: None if this node has not heard it since starting.
        at: When this node will offer the task, if nothing changes; None if it never will.
    """

    machine: str
    silent_s: int | None
    at: str | None


def takeover_of(context: Context, task: WorknodeId) -> Takeover | None:
    """Return None unless *task* is running on another machine, which this node does not hear."""
    node = context.node
    now = context.node.now()
    if not context.is_running or node.tasks.stage(task, now.wall_ms) is not Stage.RUNNING:
        return None
    state = node.replica.store.task_state(task)
    beats = node.beats
    if state.holder is None or not isinstance(state.holder.value, int):
        return None
    author = node.replica.author_of(state.holder.at)
    if author == node.node_key or not beats.is_silent(author, now):
        return None
    reserved = absences(node).reserved(node.tasks, task)
    if reserved and reserved.why is not Why.STOPPING:
        # It is left to that machine, as its wait explains.
        return None
    left_ms = beats.lease_left_ms(
        author, now, lease_ms=state.holder.value, takeovers=state.takeovers
    )
    if left_ms is not None and reserved and reserved.standing:
        left_ms = max(left_ms, reserved.standing.stopping_ms(beats, author))
    silent_s = beats.last_heard_s(author, now)
    return {
        "machine": context.labels()(author) or author.hex()[:8],
        "silent_s": None if silent_s is None else round(silent_s),
        "at": None if left_ms is None else iso(now.wall_ms + left_ms),
    }
