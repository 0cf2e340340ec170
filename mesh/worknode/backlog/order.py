"""The urgency of each open task, and the order of those that are free to start."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from heapq import heappop, heappush
from typing import TYPE_CHECKING, Final

from capability.ids import NodeKey, WorknodeId
from crdt.classes import define, field
from mesh.worknode.backlog.slots import Pool
from mesh.worknode.backlog.task import ORDER_BITS, Row
from mesh.worknode.backlog.tenant_queues import Line, Queued, TenantQueues
from mesh.worknode.backlog.urgency import rises_at
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.resumption.suspension import ENDLESS_MS
from mesh.worknode.state.task_state import ENDED, FREE

if TYPE_CHECKING:
    from mesh.worknode.backlog.backlog import Backlog

#: Urgency is inherited across this many dependencies. A guess; a cycle would never end.
_INHERITED_MAX: Final = 64
#: Scheduled priority rises per row, beyond which those of evicted tasks are removed.
_RISES_PER_ROW_MAX: Final = 16
#: A region, and the pool of a limited handler. A search passes over a full pool at no cost.
type Lane = tuple[str, Pool | None]


@define(eq=False)
class Order:
    """Sorts tasks in again when they change, wake or become more urgent."""

    _tasks: Backlog = field(repr=False)
    _rows: Mapping[WorknodeId, Row] = field(repr=False)
    urgencies: dict[WorknodeId, int] = field(factory=dict, repr=False)
    #: The ready tasks of each lane, sorted by urgency.
    lanes: defaultdict[Lane, list[tuple[int, WorknodeId]]] = field(
        factory=lambda: defaultdict(list), repr=False
    )
    placed: dict[WorknodeId, tuple[Lane, int]] = field(factory=dict, repr=False)
    #: A heap of the times at which a task's priority may rise, or its suspension ends.
    _rises: list[tuple[int, WorknodeId]] = field(factory=list, repr=False)
    #: Tasks whose suspension has a deadline.
    _sleeping: set[WorknodeId] = field(factory=set, repr=False)
    #: The free tasks of tenants, which are in neither `_order` nor `_placed`.
    tenant_queues: TenantQueues = field(factory=TenantQueues, repr=False)

    def relate(self, node: WorknodeId, old: Row | None, new: Row | None) -> None:
        """Note the times at which a task wakes, or becomes more urgent."""
        is_sleeping = new is not None and 0 < new.wakes_ms < ENDLESS_MS
        (self._sleeping.add if is_sleeping else self._sleeping.discard)(node)
        if new is None or not (new.is_task and new.is_open):
            return
        now_ms = self._tasks.now_ms
        known = rises_at(old.since_ms, old.due_ms) if old and old.is_open else set()
        for at_ms in rises_at(new.since_ms, new.due_ms) - known:
            if at_ms > now_ms:
                heappush(self._rises, (at_ms, node))
        if is_sleeping and new.wakes_ms > now_ms:
            heappush(self._rises, (new.wakes_ms, node))

    def advance(self, now_ms: int) -> None:
        risen = set()
        while self._rises and self._rises[0][0] <= now_ms:
            risen.add(heappop(self._rises)[1])
        if risen:
            self.sort_in_all(risen)
        self.tenant_queues.advance(now_ms)

    def forget(self, evicted: Iterable[WorknodeId]) -> None:
        """Drop what is known of tasks that have lost their rows."""
        for task in evicted:
            self.urgencies.pop(task, None)
        if len(self._rises) > _RISES_PER_ROW_MAX * (len(self._rows) + 1):
            self._rises = sorted({rise for rise in self._rises if rise[1] in self._rows})

    def sleeping(self) -> Collection[WorknodeId]:
        """Return the tasks whose handler waits for a time, which may have come. Cost: O(1)."""
        self._tasks.refresh()
        return self._sleeping

    def urgency(self, node: WorknodeId) -> int:
        """
        Return a task's sort key in the backlog; a smaller key is more urgent.

        A task is at least as urgent as the tasks that wait for it.
        """
        return self.urgencies.get(node, 0)

    def rank(self, node: WorknodeId) -> tuple[int, WorknodeId]:
        # Break ties by id, because the order of a set differs between processes.
        return self.urgency(node), node

    def regions(self) -> list[str]:
        """Return the regions that may have ready tasks; "" stands for none."""
        self._tasks.refresh()
        names = {name for (name, _), order in self.lanes.items() if order}
        return sorted(names | self.tenant_queues.regions())

    def offered_max(self, own: NodeKey) -> int:
        """Return a cheap upper bound on the tasks that the node *own* could claim or take over."""
        claimed = sum(map(self._tasks.claims.count, self._tasks.claims.authors() - {own}))
        return len(self.placed) + len(self.tenant_queues) + claimed

    def look_again(self, task: WorknodeId, at_ms: int | None) -> None:
        """Have a task sorted in again at a time at which it changes without a write."""
        if at_ms is not None and self._tasks.now_ms < at_ms < ENDLESS_MS:
            heappush(self._rises, (at_ms, task))

    def sort_in_all(self, again: set[WorknodeId]) -> None:
        """Recompute the urgency of the tasks in *again*, and pass it on to their prerequisites."""
        todo = [node for node in again if node in self.urgencies or self._tasks.is_task(node)]
        for turn in range(_INHERITED_MAX):
            nodes, todo = todo, []
            for node in nodes:
                urgency = self._urgency_of(node)
                if urgency != self.urgencies.get(node):
                    if urgency is None:
                        del self.urgencies[node]
                    else:
                        self.urgencies[node] = urgency
                    todo += self._tasks.links.indexed_needs(node)
                    todo += self._tasks.links.open_subtasks(node)
                elif turn:
                    continue
                todo += self._tasks.wind_up(node)
                self.place(node, urgency)
            if not todo:
                break
            todo = list(set(todo))

    def _urgency_of(self, node: WorknodeId) -> int | None:
        row = self._rows.get(node)
        if row is None or not row.is_task:
            return None
        waiting = [
            *self._tasks.links.dependants.get(node, ()),
            *row.blocks,
            *([row.parent] if row.parent else ()),
        ]
        behind = None if row.lock is None else self._tasks.locks.lines.most_urgent_behind(node)
        if behind is not None and behind in self._rows:
            waiting.append(behind)
        own = row.urgency(self._tasks.now_ms, ages=self._tasks.containers.tenant_of(node) is None)
        inherited = (
            self.urgencies[other] >> ORDER_BITS
            for other in waiting
            if other in self.urgencies and self._rows[other].status not in ENDED
        )
        # Tasks that inherit the same urgency keep their own order among themselves.
        return min((own, *inherited)) << ORDER_BITS | own

    def _queued(self, task: WorknodeId, tenant: WorknodeId, urgency: int) -> Queued | None:
        """
        Return a free task's place in its tenant's queue.

        One that is deferred or has expired gets none, or its tenant would stay first in line.
        """
        row = self._rows[task]
        expires_ms = self._tasks.row_expires_ms(task, row)
        if expires_ms is not None and expires_ms <= self._tasks.now_ms:
            return None
        if row.retry_ms > self._tasks.now_ms:
            self.look_again(task, row.retry_ms)
            return None
        self.look_again(task, expires_ms)
        swarm = self._tasks.store.parent(tenant)
        assert swarm is not None
        line = Line(swarm, self._tasks.region(task), row.skills, row.is_exempt, row.named_handler)
        return Queued(line, tenant, urgency)

    def place(self, node: WorknodeId, urgency: int | None) -> None:
        is_ready = urgency is not None and self._is_free(node)
        queued = None
        if urgency is not None and (tenant := self._tasks.containers.tenant_of(node)) is not None:
            self.tenant_queues.note_claim(tenant, self._rows[node].claimed_hlc)
            queued = self._queued(node, tenant, urgency) if is_ready else None
            is_ready = False
        self.tenant_queues.place(node, queued)
        before = self.placed.get(node)
        after = None
        if is_ready and urgency is not None:
            pools = (
                self._tasks.slots.handler_pools(node)
                if self._tasks.slots.with_handler_limits
                else ()
            )
            after = (self._tasks.region(node), pools[0] if pools else None), urgency
        if before == after:
            return
        if before is not None:
            order = self.lanes[before[0]]
            del order[bisect_left(order, (before[1], node))]
            del self.placed[node]
        if after is not None:
            insort(self.lanes[after[0]], (after[1], node))
            self.placed[node] = after

    def _is_free(self, node: WorknodeId) -> bool:
        row = self._rows[node]
        if row.status not in FREE or row.holder is not None or row.parked or row.stops:
            return False
        if row.wakes_ms > self._tasks.now_ms or not self._tasks.store.is_in_tree(node):
            return False
        if self._tasks.locks.lines and any(
            map(self._tasks.locks.lines.waits, (node, *ancestors_of(self._tasks.store, node)))
        ):
            return False
        if any(map(self._tasks.is_open_row, self._tasks.links.tasks_below.get(node, ()))):
            return False
        if row.restarted_era is not None or self._tasks.is_given_up(row):
            return False
        if self._tasks.store.scopes.restricted and self._tasks.links.may_have_unseen_subtasks(node):
            return False
        return not self._tasks.links.indexed_needs(node) and not (
            row.part and self._tasks.links.open_subtasks(node)
        )

    def wake_tenants(self, changed: WorknodeId) -> None:
        if changed in self._tasks.containers.tenant_swarms:
            self.tenant_queues.wake_all()
        elif (tenant := self._tasks.containers.tenant_of(changed)) is not None:
            self.tenant_queues.wake(tenant)
