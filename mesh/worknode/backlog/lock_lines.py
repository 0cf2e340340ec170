"""Which tasks stand in the line for a lock, and at which place."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from capability.ids import TRASH, WorknodeId
from crdt.classes import define, field
from mesh.worknode.backlog.endings import Left
from mesh.worknode.backlog.locks import Lock, Locks, Member, Place, begun_hlc, locks_for
from mesh.worknode.backlog.task import Row
from mesh.worknode.decisions.stops import (
    OFFER,
    CancelledSwarm,
)
from mesh.worknode.items import declared
from mesh.worknode.items.overlaps import revived_hlc
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lifecycle.obstacles import (
    Obstacle,
    WaitReason,
)
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.state.task_state import FREE

if TYPE_CHECKING:
    from mesh.worknode.backlog.backlog import Backlog


@define(eq=False)
class LockLines:
    """Keeps the lines of `Locks` in step with the rows."""

    _tasks: Backlog = field(repr=False)
    _rows: Mapping[WorknodeId, Row] = field(repr=False)
    lines: Locks = field(factory=Locks, repr=False)

    def holder(self, task: WorknodeId) -> WorknodeId | None:
        """Return the other task that has a lock which *task*, or a task above it, needs."""
        for item in (task, *ancestors_of(self._tasks.store, task)) if self.lines else ():
            # The lock of a task that has ended no longer holds its subtasks back.
            for lock in self.of(item) if item == task or item in self.lines else ():
                holder = self.lines.holder(lock)
                if holder not in {None, item}:
                    return holder
        return None

    def of(self, task: WorknodeId) -> tuple[Lock, ...]:
        """Return the locks that a task itself names, as of the last `refresh`."""
        row = self._rows.get(task)
        if row is None or row.lock is None or row.parent is None or not row.is_task:
            return ()
        parent = lineage(self._tasks.store, task)[1] if row.parent == TRASH else row.parent
        return locks_for(self._tasks.store, parent, row.lock, is_declared=bool(row.named_handler))

    def has_lock(self, task: WorknodeId) -> bool:
        """Whether *task*, or a task above it, holds or awaits a lock."""
        lineage = (task, *ancestors_of(self._tasks.store, task)) if self.lines else ()
        return any(item in self.lines for item in lineage)

    def obstacle(self, task: WorknodeId, now_ms: int) -> Obstacle | None:
        # A lock can change hands without a write, as when its holder expires.
        if self.lines and now_ms > self._tasks.now_ms:
            self._tasks.advance(now_ms)
        if (holder := self.holder(task)) is None:
            return None
        return Obstacle(WaitReason.LOCKED, "waits for its lock, which is held by", (holder,))

    def line_up(self, node: WorknodeId) -> Iterable[WorknodeId]:
        """
        Update a task's place in the line for its lock, and place those whose turn changes.

        Returns the tasks that may now inherit another urgency from their line.
        """
        locks = self.of(node)
        if not locks and node not in self.lines:
            return ()
        place = self._place_in_line(node) if locks else None
        member = Member(locks, place, self._tasks.order.urgencies[node]) if place else None
        former_firsts = self.lines.firsts(node)
        turned = self.lines.place(node, member)
        for task in turned:
            for item in (task, *self._tasks.links.subtree(task)):
                if item in self._tasks.order.urgencies and item in self._rows:
                    self._tasks.order.place(item, self._tasks.order.urgencies[item])
        if not turned:
            return ()
        return (*turned, *former_firsts, *self.lines.firsts(node))

    def _place_in_line(self, task: WorknodeId) -> Place | None:
        """A task that has begun keeps its place, and one that cannot begin yet lets others pass."""
        if not self._goes_on(task):
            rest = self._tasks.endings.rests.get(task)
            # A hook that exists has a place of its own.
            if rest is None or (
                rest.kind is Left.HOOK and rest.task in self._tasks.order.urgencies
            ):
                return None
            return self._place_of_begun(task, task)
        row = self._rows[task]
        if row.hook_of is not None and not row.claimed_hlc and not self._hooks_since_ms(row):
            # Once its function has been removed, no worker may ever take the hook.
            return None
        self._tasks.order.look_again(task, self._tasks.row_expires_ms(task, row))
        if place := self._inherited_place(task, row) or self._place_of_begun(task, task):
            return place
        self._tasks.order.look_again(task, row.not_before_ms)
        is_deferred = row.not_before_ms > self._tasks.now_ms
        if (
            is_deferred
            or row.stops
            or row.status not in FREE
            or self._tasks.links.indexed_needs(task)
        ):
            return None
        return Place(is_new=True, since=row.creation, task=task)

    def _place_of_begun(self, task: WorknodeId, begun: WorknodeId) -> Place | None:
        since_hlc = begun_hlc(self._tasks.store, {begun, self._tasks.indexed_current(begun)})
        return None if since_hlc is None else Place(is_new=False, since=since_hlc, task=task)

    def _inherited_place(self, hook: WorknodeId, row: Row) -> Place | None:
        """Return the place of a hook's task, unless the lock may have passed on meanwhile."""
        if row.hook_of is None or revived_hlc(self._tasks.store, hook):
            return None
        ending = self._tasks.indexed_ending(row.hook_of, self._tasks.now_ms)
        since_ms = self._hooks_since_ms(row)
        if ending is None or since_ms is None or since_ms > ending.at_ms:
            return None
        is_current = declared.round_of(self._tasks.store, hook) == declared.round_of(
            self._tasks.store, row.hook_of
        )
        return self._place_of_begun(hook, row.hook_of) if is_current else None

    def _hooks_since_ms(self, hook: Row) -> int | None:
        trigger = None if hook.trigger is None else self._rows.get(hook.trigger)
        return None if trigger is None else trigger.hooks_since_ms

    def _goes_on(self, task: WorknodeId) -> bool:
        """Whether a task is active, and not merely left behind in a cancelled swarm."""
        if not self._tasks.is_active(task, self._tasks.now_ms):
            return False
        is_claimed = self._tasks.current_row(task).holder is not None
        return is_claimed or self._tasks.indexed_barrier(task, OFFER, CancelledSwarm) is None
