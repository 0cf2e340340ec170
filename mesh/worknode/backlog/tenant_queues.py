"""
The queues of tenants, and the order in which they take turns.

A tenant has the rank of its most urgent task, as if that task had been created at the tenant's
latest claim. So within a priority, the tenant that has waited longest is next. A search gets one
task of each tenant, then a second one of each, and so on.

Tenants that may start nothing have waited longest, so each search would begin by passing over all
of them. A search that finds such a tenant lets it *rest*, and the workers' searches then leave it
out until a time, or until something changes in it.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from heapq import heappop, heappush, merge
from typing import Final, NamedTuple

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.worknode.backlog.task import end_of_rank, key_as_if_created

#: A key in the backlog, and the task or tenant that has it.
type Ranked = tuple[int, WorknodeId]
_TENANT_BITS: Final = 32


class Line(NamedTuple):
    """
    What the tasks of a queue have in common. A search passes over a whole line at no cost.

    Attributes:
        swarm: The parent of the tenants.
        is_exempt: Whether the tasks are exempt from their tenant's budget and rate.
        handler: Their declared handler, if they have one.
    """

    swarm: WorknodeId
    region: str
    skills: frozenset[str]
    is_exempt: bool
    handler: str = ""


class Queued(NamedTuple):
    """A task's queue, and its key in the backlog."""

    line: Line
    tenant: WorknodeId
    urgency: int


#: Picks from a tenant's queue the tasks to offer, each with the number of its round, from 0.
type Picker = Callable[[Line, WorknodeId, Sequence[Ranked]], Iterable[tuple[int, Ranked]]]
type _Entry = tuple[int, WorknodeId, Line]


@define
class TenantQueues:
    """The free tasks of all tenants. A change costs O(log n), and a search O(tenants visited)."""

    _places: dict[WorknodeId, Queued] = field(factory=dict)
    _queues: dict[WorknodeId, dict[Line, list[Ranked]]] = field(factory=dict)
    #: The tenants in the order of their turns, by their line and by whether they rest.
    _lines: dict[tuple[Line, bool], list[Ranked]] = field(factory=dict)
    _claimed_hlc: dict[WorknodeId, int] = field(factory=dict)
    _resting_until_ms: dict[WorknodeId, int] = field(factory=dict)
    _wakings: list[tuple[int, WorknodeId]] = field(factory=list)
    #: The rests that the next `advance` begins. They cannot begin at once, since a search may still
    #: be reading the lines.
    _requested_rests: dict[WorknodeId, int] = field(factory=dict)

    def __len__(self) -> int:
        return len(self._places)

    def queued(self, task: WorknodeId) -> Queued | None:
        return self._places.get(task)

    def claimed_hlc(self, tenant: WorknodeId) -> int:
        """Return when a tenant last had its turn; 0 if that is unknown."""
        return self._claimed_hlc.get(tenant, 0)

    def regions(self) -> set[str]:
        return {line.region for line, _ in self._lines}

    def place(self, task: WorknodeId, after: Queued | None) -> None:
        """Move a task into, within or out of its tenant's queues."""
        before = self._places.get(task)
        if before == after:
            return
        if before is not None:
            del self._places[task]
            self._dequeue(task, before)
        if after is not None:
            self._places[task] = after
            self._enqueue(task, after)

    def _enqueue(self, task: WorknodeId, queued: Queued) -> None:
        line, tenant, urgency = queued
        queue = self._queues.setdefault(tenant, {}).setdefault(line, [])
        if queue:
            self._leave(tenant, line)
        insort(queue, (urgency, task))
        self._enter(tenant, line)

    def _dequeue(self, task: WorknodeId, queued: Queued) -> None:
        line, tenant, urgency = queued
        queues = self._queues[tenant]
        self._leave(tenant, line)
        del queues[line][bisect_left(queues[line], (urgency, task))]
        if queues[line]:
            self._enter(tenant, line)
        elif len(queues) > 1:
            del queues[line]
        else:
            del self._queues[tenant]

    def note_claim(self, tenant: WorknodeId, hlc: int) -> None:
        """Send a tenant to the end of its lines."""
        if hlc > self._claimed_hlc.get(tenant, 0):
            self._change(tenant, self._claimed_hlc, hlc)

    # -- rests ----------------------------------------------------------------------------------

    @property
    def has_rests(self) -> bool:
        return bool(self._resting_until_ms or self._requested_rests)

    def rest(self, tenant: WorknodeId, until_ms: int) -> None:
        if tenant in self._queues and tenant not in self._resting_until_ms:
            self._requested_rests[tenant] = until_ms

    def wake(self, tenant: WorknodeId) -> None:
        self._requested_rests.pop(tenant, None)
        if tenant in self._resting_until_ms:
            self._change(tenant, self._resting_until_ms, None)

    def wake_all(self) -> None:
        for tenant in [*self._resting_until_ms, *self._requested_rests]:
            self.wake(tenant)
        self._wakings.clear()

    def advance(self, now_ms: int) -> None:
        """Begin the requested rests, and end those that are over."""
        while self._requested_rests:
            tenant, until_ms = self._requested_rests.popitem()
            self._change(tenant, self._resting_until_ms, until_ms)
            heappush(self._wakings, (until_ms, tenant))
        while self._wakings and self._wakings[0][0] <= now_ms:
            until_ms, tenant = heappop(self._wakings)
            if self._resting_until_ms.get(tenant) == until_ms:
                self.wake(tenant)

    # -- the order ------------------------------------------------------------------------------

    def _change(self, tenant: WorknodeId, table: dict[WorknodeId, int], value: int | None) -> None:
        """Set or remove a tenant's entry in a table on which its places in the lines depend."""
        lines: Mapping[Line, object] = self._queues.get(tenant, {})
        for line in lines:
            self._leave(tenant, line)
        if value is None:
            del table[tenant]
        else:
            table[tenant] = value
        for line in lines:
            self._enter(tenant, line)

    def _key(self, tenant: WorknodeId, urgency: int) -> int:
        return max(urgency, key_as_if_created(urgency, self._claimed_hlc.get(tenant, 0)))

    def _rank(self, tenant: WorknodeId, line: Line) -> Ranked:
        return self._key(tenant, self._queues[tenant][line][0][0]), tenant

    def _rests(self, tenant: WorknodeId, line: Line) -> bool:
        return tenant in self._resting_until_ms and not line.is_exempt

    def _leave(self, tenant: WorknodeId, line: Line) -> None:
        where = line, self._rests(tenant, line)
        tenants = self._lines[where]
        del tenants[bisect_left(tenants, self._rank(tenant, line))]
        if not tenants:
            del self._lines[where]

    def _enter(self, tenant: WorknodeId, line: Line) -> None:
        where = line, self._rests(tenant, line)
        insort(self._lines.setdefault(where, []), self._rank(tenant, line))

    def in_turns(
        self,
        is_wanted: Callable[[Line], bool],
        pick: Picker,
        *,
        only: WorknodeId | None,
        with_resting: bool,
    ) -> Iterator[Ranked]:
        """Yield the tasks of the wanted lines, or those of the tenant *only*, with their keys."""
        later: list[tuple[int, WorknodeId, Iterator[Ranked]]] = []

        def keyed(tenant: WorknodeId, line: Line, number: int) -> Iterator[Ranked]:
            queue = self._queues.get(tenant, {}).get(line, ())
            for turn, (urgency, task) in pick(line, tenant, queue):
                if turn:
                    yield end_of_rank(urgency) + (turn << _TENANT_BITS) + number, task
                else:
                    yield self._key(tenant, urgency), task

        def push_next(tasks: Iterator[Ranked]) -> None:
            if (first := next(tasks, None)) is not None:
                heappush(later, (*first, tasks))

        def due(before: int | None) -> Iterator[Ranked]:
            while later and (before is None or later[0][0] <= before):
                key, task, rest = heappop(later)
                yield key, task
                push_next(rest)

        entries = self._entries(is_wanted, only, with_resting=with_resting)
        for number, (key, tenant, line) in enumerate(entries):
            yield from due(key)
            push_next(keyed(tenant, line, number))
        yield from due(None)

    def _entries(
        self, is_wanted: Callable[[Line], bool], only: WorknodeId | None, *, with_resting: bool
    ) -> Iterable[_Entry]:
        if only is not None:
            lines = filter(is_wanted, self._queues.get(only, ()))
            return sorted(((*self._rank(only, line), line) for line in lines), key=_order)
        streams = [
            _with_line(tenants, line)
            for (line, is_resting), tenants in self._lines.items()
            if (with_resting or not is_resting) and is_wanted(line)
        ]
        return streams[0] if len(streams) == 1 else merge(*streams, key=_order)


def _with_line(tenants: list[Ranked], line: Line) -> Iterator[_Entry]:
    return ((key, tenant, line) for key, tenant in tenants)


def _order(entry: _Entry) -> tuple[int, WorknodeId, str, list[str], bool, str]:
    """Order a tenant's lines too, and in the same way on all nodes."""
    key, tenant, line = entry
    return key, tenant, line.region, sorted(line.skills), line.is_exempt, line.handler
