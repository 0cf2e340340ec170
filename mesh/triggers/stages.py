"""
When a task's stage changes without a write to the task.

A stage is derived from the clock, the task's prerequisites and its ancestors. So a trigger on
`stage` must look at a task when one of those changes, and must take the date of the new stage from
that change. The date is a function of the replica, so a restart neither repeats a firing nor loses
one.
"""

from __future__ import annotations

from collections.abc import Iterator

from capability.ids import WorknodeId
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.decisions.stops import pause_written_hlc
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.resumption.suspension import ENDLESS_MS
from mesh.worknode.state.task_state import ENDED


def stage_changed_ms(backlog: Backlog, task: WorknodeId, now_ms: int) -> int:
    """Return when the clock or another item has put a task into its stage; 0 if neither has."""
    stage = backlog.stage(task, now_ms)
    part = backlog.current(task)
    row = backlog.row(part)
    times: list[int] = []
    if stage is Stage.FAILED and row is not None and row.status not in ENDED:
        times.append(backlog.expires_ms(part) or 0)
    if stage in {Stage.READY, Stage.WAITING, Stage.PAUSED}:
        times += _ancestors_changed_ms(backlog, part)
    if stage is Stage.READY:
        times += _deferrals_ms(backlog, part)
        times += _prerequisites_ended_ms(backlog, part)
    return max((at_ms for at_ms in times if at_ms <= now_ms), default=0)


def next_stage_ms(backlog: Backlog, task: WorknodeId, now_ms: int) -> int | None:
    """Return when the clock alone may next change a task's stage; None if it cannot."""
    if not backlog.is_open(task):
        return None
    part = backlog.current(task)
    times = (backlog.expires_ms(part) or 0, *_deferrals_ms(backlog, part))
    return min((at_ms for at_ms in times if now_ms < at_ms < ENDLESS_MS), default=None)


def _deferrals_ms(backlog: Backlog, task: WorknodeId) -> Iterator[int]:
    if (row := backlog.row(task)) is not None:
        yield row.retry_ms
        yield row.wakes_ms
    for ancestor in ancestors_of(backlog.store, task):
        if (above := backlog.row(ancestor)) is not None:
            yield above.not_before_ms


def _ancestors_changed_ms(backlog: Backlog, task: WorknodeId) -> Iterator[int]:
    for ancestor in ancestors_of(backlog.store, task):
        if (row := backlog.row(ancestor)) is not None:
            yield row.ended_ms
            yield milliseconds(pause_written_hlc(backlog.store.worknodes[ancestor]))


def _prerequisites_ended_ms(backlog: Backlog, task: WorknodeId) -> Iterator[int]:
    lineage = (task, *ancestors_of(backlog.store, task))
    needs = [need for item in lineage for need in backlog.links.needs(item)]
    for prerequisite in (*needs, *backlog.links.indexed_subtasks(task)):
        if (row := backlog.row(prerequisite)) is not None and not row.is_open:
            yield row.ended_ms


@define(eq=False)
class StageFollower:
    """Finds the open tasks whose stage may have changed because another item has changed."""

    #: What each container has last passed on to the tasks below it. Most changes of a swarm leave
    #: that as it is, and must not cause a visit to each of a hundred thousand tasks.
    _passed_on: dict[WorknodeId, tuple[object, ...]] = field(factory=dict)

    def affected(self, backlog: Backlog, changed: WorknodeId) -> Iterator[WorknodeId]:
        """Yield those tasks. Cost: O(dependants), plus O(open items) if a container has changed."""
        dependants = backlog.links.needed_by(changed)
        yield from filter(backlog.is_open, dependants)
        if (parent := backlog.links.parent(changed)) is not None and backlog.is_open(parent):
            yield parent
        for item in (changed, *dependants):
            if self._passes_on_news(backlog, item):
                yield from backlog.links.open_descendants(item)

    def _passes_on_news(self, backlog: Backlog, item: WorknodeId) -> bool:
        row = backlog.row(item)
        if row is None or not backlog.store.child_count(item) or (row.is_task and not row.is_open):
            return self._passed_on.pop(item, None) is not None
        passed_on = (
            row.parent,
            row.stops,
            row.is_open,
            row.is_shelved,
            row.not_before_ms,
            row.task_lifetime_s,
            bool(backlog.links.open_needs(item)),
        )
        is_news = self._passed_on.get(item) != passed_on
        self._passed_on[item] = passed_on
        return is_news
