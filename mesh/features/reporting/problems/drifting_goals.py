"""Goals that have left their approved plan, or that their executive has paused or cannot check."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_COMMENT
from mesh.core.waits import Wait, new_wait
from mesh.features.reporting.waiting.waits import Found
from mesh.operations.context import Context
from mesh.worknode.decisions.oversight import latest_of
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import short_id, title_of
from mesh.worknode.lookup.reading import log
from mesh.worknode.syntax.text import id_text, to_json
from mesh.worknode.syntax.text_versions import MARKS
lazy from mesh.features.tasks.goals.deviation import deviation_of
lazy from mesh.features.tasks.goals.executive import pause_reason

#: The open goals that are looked at, since health probes call this often. A guess.
GOALS_MAX: Final = 200
#: A check that is ready for this long has probably no reviewer. A guess.
_UNTAKEN_MS: Final = 3_600_000
_NAMED_MAX: Final = 3


def drifting_goals(context: Context) -> Iterator[Found]:
    """Cost: O(tasks of the open goals)."""
    node = context.node
    for goal in list(filter(context.can_see, node.tasks.goals()))[:GOALS_MAX]:
        if node.tasks.stage(goal, node.now().wall_ms) is Stage.CANCELLED:
            continue
        waits = _paused(context, goal), _deviating(context, goal), _unchecked(context, goal)
        yield from (Found(wait, f"{wait['code']} {id_text(goal)}") for wait in waits if wait)


def deviating_goals(context: Context) -> list[WorknodeId]:
    """Return the open goals that have left their plan without a person's consent."""
    return [it for it in context.node.tasks.goals()[:GOALS_MAX] if _deviating(context, it)]


def _name(context: Context, goal: WorknodeId) -> str:
    replica = context.node.replica
    return f"the goal {short_id(replica, goal)} {title_of(replica, goal)!r:.80}"


def _paused(context: Context, goal: WorknodeId) -> Wait | None:
    replica = context.node.replica
    if (reason := pause_reason(replica.store, goal)) is None:
        return None
    short = short_id(replica, goal)
    message = f"the executive has paused {_name(context, goal)}: {' '.join(reason.split()):.500}"
    hint = f"see mesh show {short}; then mesh resume {short}, or mesh cancel {short}"
    return new_wait("executive_pause", message, hint)


def _deviating(context: Context, goal: WorknodeId) -> Wait | None:
    """A person's comment on the goal, or edit of its text, accepts the changes so far."""
    replica = context.node.replica
    deviation = deviation_of(context, goal)
    if deviation is None or not deviation.is_alarming:
        return None
    for hlc, _, mark in log(replica, goal, NS_COMMENT, MARKS):
        # The mark of an agent's comment is empty.
        if hlc > deviation.latest_hlc and to_json(mark):
            return None
    tasks = [short_id(replica, task) for task in (*deviation.added, *deviation.dropped)]
    examples = ", ".join((*tasks[:_NAMED_MAX], *sorted(deviation.files)[:_NAMED_MAX]))
    message = f"{_name(context, goal)} has left its plan by {deviation}, as with {examples:.300}"
    short = short_id(replica, goal)
    hint = f"accept that with mesh comment {short} TEXT, or stop it with mesh pause {short}"
    return new_wait("plan_deviation", message, hint)


def _unchecked(context: Context, goal: WorknodeId) -> Wait | None:
    node = context.node
    latest = latest_of(node.replica.store, goal)
    row = None if latest is None else node.tasks.row(latest.check)
    now_ms = node.now().wall_ms
    if latest is None or row is None or now_ms - row.since_ms < _UNTAKEN_MS:
        return None
    if node.tasks.stage(latest.check, now_ms) is not Stage.READY:
        return None
    message = f"no worker has taken the executive's check of {_name(context, goal)} for an hour"
    hint = "with the permissions APPROVE and WRITE, run: mesh work --checks --agent NAME"
    return new_wait("executive_untaken", message, hint, needs_person=False)
