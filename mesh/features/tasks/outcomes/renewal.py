"""
When a waiting task has got over its setbacks, so that their counts are reset.

A *setback* is a failed attempt, an interruption, a crash or a takeover. Each kind has a limit over
the task's life, so a task that lives for months would reach a limit by unrelated setbacks.

The task has got over its setbacks once its line has gained a new wait, and also a step's result or
a message. A wait alone would not do, since a handler that adds a backoff after each failure would
never fail.
"""

from __future__ import annotations

from capability.ids import WorknodeId
from capability.ops import OP_RESULT
from mesh.core import step_keys
from mesh.features.tasks.outcomes.reruns import interruption_stamps, requeued_hlc
from mesh.replica.replica import Replica
from mesh.worknode.resumption.steps import Line
from mesh.worknode.state.task_state import TAKEN_OVER, is_ok


def has_recovered(replica: Replica, task: WorknodeId, line: Line) -> bool:
    """Whether the task has setbacks that still count, and *line* has advanced since the last."""
    setbacks = _setback_stamps(replica, task)
    return bool(setbacks) and _has_advanced(line, max(setbacks))


def _setback_stamps(replica: Replica, task: WorknodeId) -> list[int]:
    state = replica.store.task_state(task)
    steps = replica.store.worknodes[task].steps
    stamps = [it.hlc for it in steps if it.code == OP_RESULT and not is_ok(it)]
    claims = state.claims.values()
    taken_over = [it.attempt for it in claims if state.outcomes[it.at] == TAKEN_OVER]
    stamps += [min(it.hlc for it in claims if it.attempt > attempt) for attempt in taken_over]
    since = requeued_hlc(replica, task)
    return [hlc for hlc in (*stamps, *interruption_stamps(replica, task)) if hlc > since]


def _has_advanced(line: Line, since_hlc: int) -> bool:
    waits = {step_keys.step_key_of(it.key) for it in line.steps if step_keys.is_anchor(it.key)}
    new = [it for it in line.steps if it.hlc > since_hlc]
    outcomes = (it for it in new if not step_keys.is_note(it.key))
    has_result = any(
        it.key not in waits or step_keys.taken_message(it.arguments) for it in outcomes
    )
    return has_result and any(step_keys.is_anchor(it.key) for it in new)
