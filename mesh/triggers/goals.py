"""Which goals a schedule of the template `executive` checks."""

from __future__ import annotations

from collections.abc import Iterator

from capability.ids import WorknodeId
from mesh.triggers.due import due_causes
from mesh.triggers.effects import Cause, oversight_id_of
from mesh.triggers.trigger import Trigger
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.decisions import stops
from mesh.worknode.decisions.oversight import fingerprint, latest_of
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.resumption.pruned import was_created
from mesh.worknode.syntax.text import id_text


def goal_causes(backlog: Backlog, trigger: Trigger, now_ms: int) -> Iterator[Cause]:
    """Yield a cause for each goal that needs a check at the schedule's latest time."""
    store = backlog.store
    for firing in due_causes(trigger, now_ms)[:1]:
        for goal in backlog.goals():
            cause = Cause(f"{firing.name} {id_text(goal)}", firing.at_ms, goal)
            is_watched = trigger.place in lineage(store, goal)
            is_checked = was_created(store, oversight_id_of(trigger, cause, goal))
            if is_watched and not is_checked and _needs_check(backlog, goal, now_ms):
                yield cause


def _needs_check(backlog: Backlog, goal: WorknodeId, now_ms: int) -> bool:
    """Whether a goal is under way, has changed since its last check, and has none in progress."""
    stopping = (kind for kind, rule in stops.RULES.items() if rule.is_inherited)
    if not backlog.is_active(goal, now_ms) or backlog.barrier(goal, stops.OFFER, *stopping):
        return False
    if (latest := latest_of(backlog.store, goal)) is None:
        return True
    # The goal's work goes on while a question waits for a person, so the checks do too.
    is_asking = backlog.stage(latest.check, now_ms) is Stage.NEEDS_ANSWER
    if backlog.is_active(latest.check, now_ms) and not is_asking:
        return False
    return latest.fingerprint != fingerprint(backlog.store, goal)
