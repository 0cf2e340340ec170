"""Why a task is not ready."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.worknode.backlog.endings import Left
from mesh.worknode.backlog.slots import slot_obstacle
from mesh.worknode.backlog.task import Row
from mesh.worknode.decisions.stops import (
    LANDING,
    OFFER,
    PAUSES,
    Barrier,
)
from mesh.worknode.items.task_families import callers_of
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lifecycle.obstacles import (
    Obstacle,
    WaitReason,
    inherited_dependencies,
    inherited_obstacle,
    own_obstacle,
)
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.resumption.parts import current_part
from mesh.worknode.resumption.suspension import suspension_obstacle
from mesh.worknode.state.task_state import CANCELLED, ENDED

if TYPE_CHECKING:
    from mesh.worknode.backlog.backlog import Backlog

_PARKED: Final = {
    Stage.REVIEW: (WaitReason.DELIVERED, "is in review"),
    Stage.LANDING: (WaitReason.DELIVERED, "is waiting to land"),
    Stage.NEEDS_ANSWER: (WaitReason.NEEDS_ANSWER, "needs an answer"),
}


@define(eq=False)
class Waits:
    """Finds the first obstacle of a task."""

    _tasks: Backlog = field(repr=False)
    _rows: Mapping[WorknodeId, Row] = field(repr=False)

    def obstacle(
        self, node: WorknodeId, now_ms: int, *, is_stacked: bool = False
    ) -> Obstacle | None:
        """
        Return why no agent that asks for work would get the task *node*; None if it is ready.

        With *is_stacked*, its `prerequisites` are no obstacle.
        """
        self._tasks.refresh()
        row = self._tasks.row(node)
        if row is not None and row.is_stub:
            return Obstacle(WaitReason.NOT_A_TASK, "was pruned, so it does not run again")
        if row is None or not row.is_task:
            return Obstacle(WaitReason.NOT_A_TASK, "is not a task")
        own = own_obstacle(
            row.status,
            is_claimed=row.holder is not None,
            expires_ms=self._tasks.row_expires_ms(node, row),
            retry_ms=row.retry_ms,
            now_ms=now_ms,
        )
        if row.status in ENDED and row.parked is None:
            return own
        if not self._tasks.store.is_in_tree(node):
            return Obstacle(WaitReason.ARCHIVED, "is archived")
        if row.parked is not None:
            return self._parked_obstacle(node, row.parked)
        if obstacle := self._restart_obstacle(node, row):
            return obstacle
        if obstacle := own if is_stacked else self._tasks.links.obstacle(node) or own:
            return obstacle
        rest = None if row.hook_of is None else self._tasks.rest_of(row.hook_of, now_ms)
        if row.hook_of is not None and rest is not None and rest.kind is not Left.HOOK:
            return Obstacle(WaitReason.ENDING, "waits for what is left of", (row.hook_of,))
        return self._queue_obstacle(node, row, now_ms, is_stacked=is_stacked)

    def _queue_obstacle(
        self, node: WorknodeId, row: Row, now_ms: int, *, is_stacked: bool
    ) -> Obstacle | None:
        """Return why a task that is free to start must still wait for its time or its turn."""
        if suspended := suspension_obstacle(row.suspension, now_ms):
            # A pause or a cancellation outlasts the wait, so name that first.
            is_stopped = self._tasks.indexed_barrier(node, OFFER) is not None
            return self.held_back(node, now_ms) if is_stopped else suspended
        if (full := self._tasks.slots.full()) and (
            full := full.intersection(self._tasks.slots.pools(node))
        ):
            return self._tasks.locks.obstacle(node, now_ms) or slot_obstacle(full)
        held_back = self.held_back(node, now_ms, is_stacked=is_stacked)
        return (
            held_back
            or self._tasks.triggers.overlap_obstacle(node, row, now_ms)
            or self._tasks.locks.obstacle(node, now_ms)
        )

    def _restart_obstacle(self, node: WorknodeId, row: Row) -> Obstacle | None:
        if row.restarted_era is not None:
            part = current_part(self._tasks.store, node)
            return Obstacle(WaitReason.SUBTASKS, "has restarted, and goes on in its part", (part,))
        if self._tasks.is_given_up(row):
            return Obstacle(WaitReason.ENDED, "is a part that its task no longer needs")
        return None

    def _parked_obstacle(self, node: WorknodeId, stage: Stage) -> Obstacle:
        if stage is Stage.LANDING and (stopped := self._tasks.barrier(node, LANDING)):
            return landing_obstacle(node, stopped)
        reason, why = _PARKED[stage]
        if stage is Stage.REVIEW:
            delivery = history_of(self._tasks.store, node).current
            if delivery is not None and delivery.hold is not None and delivery.hold.missing:
                why = f"{why}: {delivery.hold.reason}"
        below = self._tasks.links.open_subtasks(node)
        return Obstacle(reason, f"{why}; its open subtasks:" if below else why, below)

    def held_back(
        self,
        node: WorknodeId,
        now_ms: int,
        *,
        is_stacked: bool = False,
        ignore_dependants: bool = False,
    ) -> Obstacle | None:
        """
        Return why a task must not start yet, if it is paused or an ancestor blocks it.

        An ancestor blocks the tasks below it while it is paused, cancelled, deferred, or waiting
        for a dependency or its turn. Otherwise, returns None.
        """
        stopped = self._tasks.indexed_barrier(node, OFFER)
        paused = stopped.item if stopped and isinstance(stopped.stop, PAUSES) else None
        cancelled = stopped.item if stopped and stopped.rule.stage is Stage.CANCELLED else None
        ancestors = ancestors_of(self._tasks.store, node)
        if paused is not None and paused not in ancestors:
            return _pause_obstacle(node, paused)
        for ancestor in ancestors:
            if (row := self._tasks.row(ancestor)) is None:
                continue
            if obstacle := inherited_obstacle(
                ancestor,
                CANCELLED if ancestor == cancelled else row.status,
                is_paused=ancestor == paused,
                not_before_ms=row.not_before_ms,
                now_ms=now_ms,
            ):
                return obstacle
            if row.is_shelved:
                return Obstacle(WaitReason.ANCESTOR, "has a deferred ancestor:", (ancestor,))
            if obstacle := self._tasks.triggers.overlap_obstacle(ancestor, row, now_ms):
                return obstacle
            if is_stacked:
                continue
            needs = (
                self._tasks.links.passed_on_needs(ancestor)
                if row.is_open or not row.is_task
                else ()
            )
            if needs and not ignore_dependants and self._tasks.links.checks_delivery(node):
                continue
            # For a child that nothing depends on, the result is the same as for its parent.
            start = (ignore_dependants and self._tasks.links.parent(node)) or node
            if needs and (
                obstacle := inherited_dependencies(self._tasks.links, start, ancestor, needs)
            ):
                return obstacle
        return None

    def queued_plainly_in(self, task: WorknodeId) -> WorknodeId | None:
        """
        Return the swarm of a new, queued task that neither itself nor its tenant holds back.

        All such tasks of a swarm have the same `stage`, so a report need derive it only once.
        """
        self._tasks.refresh()
        queued = self._tasks.order.tenant_queues.queued(task)
        if queued is None or self._tasks.store.parent(task) != queued.tenant:
            return None
        row, tenant = self._rows[task], self._rows.get(queued.tenant)
        if row.claimed_hlc or row.trigger or tenant is None:
            return None
        if self._tasks.paused and callers_of(self._tasks.store, task):
            return None
        is_held = tenant.stops or tenant.not_before_ms or tenant.is_shelved or tenant.trigger
        if is_held or tenant.status == CANCELLED or self._tasks.links.indexed_needs(queued.tenant):
            return None
        return None if queued.tenant in self._tasks.slots.full() else queued.line.swarm


def _pause_obstacle(task: WorknodeId, paused: WorknodeId) -> Obstacle:
    """Name a pause that is not an ancestor's."""
    if paused == task:
        return Obstacle(WaitReason.PAUSED, "is paused")
    return Obstacle(WaitReason.PAUSED, "is paused with its caller, by the pause of", (paused,))


def landing_obstacle(task: WorknodeId, stopped: Barrier) -> Obstacle:
    """Say why a stop keeps the delivery of *task* from landing."""
    state = "paused" if isinstance(stopped.stop, PAUSES) else stopped.rule.stage.value
    if stopped.item == task:
        return Obstacle(WaitReason.DELIVERED, f"does not land while it is {state}")
    why = f"does not land while an ancestor is {state}"
    return Obstacle(WaitReason.DELIVERED, why, (stopped.item,))
