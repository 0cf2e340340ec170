"""The search for ready tasks, which passes over those that a caller cannot take."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from heapq import merge
from itertools import chain, islice
from typing import TYPE_CHECKING, Final, NamedTuple

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.worknode.backlog.chains import longest_first
from mesh.worknode.backlog.order import Lane
from mesh.worknode.backlog.slots import Pool
from mesh.worknode.backlog.task import Row
from mesh.worknode.backlog.tenant_queues import Line, Ranked
from mesh.worknode.decisions.stops import (
    OFFER,
    PAUSES,
)
from mesh.worknode.items.task_families import callers_of
from mesh.worknode.lifecycle.gates import VALIDATE
from mesh.worknode.lookup.names import ancestors_of

if TYPE_CHECKING:
    from mesh.worknode.backlog.backlog import Backlog

#: After this many unwanted tasks in a row, the tasks of the other parents are sorted instead, if
#: there are few enough. Both are guesses.
_MISSES_MAX: Final = 64
_SORTED_MAX: Final = 1_024
#: A paused tenant rests this long, unless it is resumed earlier.
_PAUSED_REST_MS: Final = 3_600_000
#: Names the tasks that inherit the same obstacles: by their parent, and then their callers.
type _Heirs = tuple[WorknodeId | None, ...]


class Shortcuts(NamedTuple):
    """
    What a search says about the tasks that it refuses, so that the backlog need not visit them.

    Attributes:
        besides: Sets of refused tasks.
        is_barred: Whether all children of a container are refused, except those that are exempt.
        has_skills: Whether tasks that need these skills may be wanted.
        skipped_handlers: Pairs of a tenant, or its swarm, and a handler whose tasks are refused
            there.
        skips_resting: Whether to leave out the tenants that rest.
    """

    besides: Sequence[set[WorknodeId]] = ()
    is_barred: Callable[[WorknodeId], bool] | None = None
    has_skills: Callable[[frozenset[str]], bool] | None = None
    skips_resting: bool = False
    skipped_handlers: Collection[tuple[WorknodeId, str]] = ()


NO_SHORTCUTS: Final = Shortcuts()


@define(eq=False)
class Search:
    """Reads the order, and checks what depends on the time or the caller."""

    _tasks: Backlog = field(repr=False)
    _rows: Mapping[WorknodeId, Row] = field(repr=False)

    def ready(
        self,
        now_ms: int,
        regions: Collection[str] | None = None,
        *,
        from_last: bool = False,
        under: WorknodeId | None = None,
        wanted: Callable[[WorknodeId], bool] | None = None,
        shortcuts: Shortcuts = NO_SHORTCUTS,
    ) -> Iterator[WorknodeId]:
        """
        Yield the tasks that can be started now, the most urgent first.

        *regions* restricts them to tasks of these regions, and *under* to a subtree. A task that
        is not *wanted* is left out, and uses no turn of its tenant. Exhaust or drop the iterator
        before the next query.
        """
        self._tasks.advance(now_ms)
        full = self._tasks.slots.full(with_promised=True)
        is_unwanted = cache(partial(self._is_unwanted, full, under, shortcuts.is_barred))
        # Thousands of tasks may share a parent, so decide what they inherit once.
        blocked: dict[_Heirs, bool] = {}

        def is_offered(rank: Ranked) -> bool:
            return self._can_start(rank[1], now_ms, blocked) and (wanted is None or wanted(rank[1]))

        named = dict.fromkeys(
            (region, pool)
            for region, pool in self._tasks.order.lanes
            if pool not in full and (regions is None or region in regions)
        )
        ranked = self._in_order(named, shortcuts.besides, from_last=from_last)
        if full or under is not None or shortcuts.is_barred is not None:
            ranked = self._ranked_unless(is_unwanted, ranked, named, from_last=from_last)
        ranked = filter(is_offered, ranked)
        if self._tasks.open_goals and not from_last:
            ranked = longest_first(self._tasks, ranked, is_offered, shortcuts.besides)
        if self._tasks.order.tenant_queues:
            in_turns = self._in_turns(regions, under, full, shortcuts, is_offered)
            ranked = chain(in_turns, ranked) if from_last else merge(ranked, in_turns)
        for _, node in ranked:
            yield node

    def _in_order(
        self, named: Collection[Lane], besides: Sequence[set[WorknodeId]], *, from_last: bool
    ) -> Iterable[Ranked]:
        orders = [
            self._tasks.order.lanes[name] for name in named if name in self._tasks.order.lanes
        ]
        lasts = [reversed(order) if from_last else order for order in orders]
        refused = sum(map(len, besides))
        if (
            refused > max(_MISSES_MAX, len(self._tasks.order.placed) - _SORTED_MAX)
            and not from_last
        ):
            places = (
                (self._tasks.order.placed[task], task)
                for task in set(self._tasks.order.placed).difference(*besides)
            )
            return sorted((urgency, task) for (name, urgency), task in places if name in named)
        return lasts[0] if len(lasts) == 1 else merge(*lasts, reverse=from_last)

    def _can_start(self, node: WorknodeId, now_ms: int, blocked: dict[_Heirs, bool]) -> bool:
        """
        Check the conditions that a task's place in the order does not reflect.

        *blocked* is a cache for one query.
        """
        row = self._rows[node]
        if node in self._tasks.promised or row.retry_ms > now_ms or row.wakes_ms > now_ms:
            return False
        may_expire = row.expires_ms is not None or self._tasks.expiring or row.part is not None
        if may_expire and self._tasks.has_expired(node, now_ms):
            return False
        if row.trigger is not None and self._tasks.triggers.overlap_obstacle(node, row, now_ms):
            return False
        if row.is_hook:
            return self._tasks.waits.obstacle(node, now_ms) is None
        heirs = row.parent, *(callers_of(self._tasks.store, node) if self._tasks.paused else ())
        if (is_blocked := blocked.get(heirs)) is None:
            is_blocked = blocked[heirs] = self._blocks_children(node, now_ms)
        # Neither a check nor a task that an ancestor waits for need wait with its siblings.
        if is_blocked and (
            row.blocks or self._tasks.links.dependants.get(node) or VALIDATE in row.skills
        ):
            return self._tasks.waits.obstacle(node, now_ms) is None
        return not is_blocked

    def _in_turns(
        self,
        regions: Collection[str] | None,
        under: WorknodeId | None,
        full: frozenset[Pool],
        shortcuts: Shortcuts,
        is_offered: Callable[[Ranked], bool],
    ) -> Iterator[Ranked]:
        """Yield the tenants' tasks for `ready`. A tenant that may start nothing costs O(1)."""
        only = None if under is None else self._tasks.containers.tenant_of(under)
        # A task that is being claimed has used its tenant's turn, although the log does not show
        # that yet.
        promised = Counter(map(self._tasks.containers.tenant_of, self._tasks.slots.promised_only()))
        is_outside = cache(partial(self._is_unwanted, full, under, None))

        @cache
        def is_closed(container: WorknodeId, *, is_exempt: bool) -> bool:
            # A hook, which is exempt, runs below a cancelled swarm.
            kinds = PAUSES if is_exempt else ()
            if (
                container in full
                or self._tasks.indexed_barrier(container, OFFER, *kinds) is not None
            ):
                return True
            is_barred = shortcuts.is_barred
            return not is_exempt and is_barred is not None and is_barred(container)

        def is_stopped(container: WorknodeId, line: Line) -> bool:
            pool = container, line.handler
            is_skipped = pool in shortcuts.skipped_handlers or pool in full
            return is_skipped or is_closed(container, is_exempt=line.is_exempt)

        def is_wanted(line: Line) -> bool:
            if regions is not None and line.region not in regions:
                return False
            if shortcuts.has_skills is not None and not shortcuts.has_skills(line.skills):
                return False
            is_inside = only is not None or not is_outside(line.swarm)
            has_room = (
                self._tasks.slots.limiting_app(line.swarm, line.handler),
                line.handler,
            ) not in full
            return is_inside and has_room and not is_stopped(line.swarm, line)

        def pick(
            line: Line, tenant: WorknodeId, queue: Sequence[Ranked]
        ) -> Iterable[tuple[int, Ranked]]:
            if (row := self._rows.get(tenant)) is not None and row.is_paused:
                self._tasks.order.tenant_queues.rest(tenant, self._tasks.now_ms + _PAUSED_REST_MS)
            if is_stopped(tenant, line):
                return ()
            inside = (rank for rank in queue if not is_outside(self._rows[rank[1]].parent))
            return enumerate(filter(is_offered, inside), promised[tenant])

        with_resting = not shortcuts.skips_resting
        return self._tasks.order.tenant_queues.in_turns(
            is_wanted, pick, only=only, with_resting=with_resting
        )

    def _is_unwanted(
        self,
        full: frozenset[Pool],
        under: WorknodeId | None,
        is_barred: Callable[[WorknodeId], bool] | None,
        parent: WorknodeId | None,
    ) -> bool:
        if parent is None:
            return under is not None
        lineage = (parent, *ancestors_of(self._tasks.store, parent))
        if not full.isdisjoint(lineage) or (under is not None and under not in lineage):
            return True
        # The subtask that checks a task is exempt from rates and budgets.
        return is_barred is not None and not self._tasks.is_task(parent) and is_barred(parent)

    def _ranked_unless(
        self,
        is_unwanted: Callable[[WorknodeId | None], bool],
        ranked: Iterable[tuple[int, WorknodeId]],
        regions: Collection[Lane],
        *,
        from_last: bool,
    ) -> Iterator[tuple[int, WorknodeId]]:
        """Yield *ranked* without the children of unwanted parents, skipping long runs of those."""
        misses = 0
        for rank in ranked:
            misses = misses + 1 if is_unwanted(self._rows[rank[1]].parent) else 0
            if not misses:
                yield rank
            elif misses == _MISSES_MAX and (wanted := self._free_unless(is_unwanted)) is not None:
                places = ((self._tasks.order.placed[task], task) for task in wanted)
                ranks = ((urgency, task) for (name, urgency), task in places if name in regions)
                rest = (it for it in ranks if (it < rank if from_last else it > rank))
                yield from sorted(rest, reverse=from_last)
                return

    def _free_unless(
        self, is_unwanted: Callable[[WorknodeId | None], bool]
    ) -> list[WorknodeId] | None:
        """Return other parents' free tasks; None if too many to sort. Cost: O(parents of tasks)."""
        found: list[WorknodeId] = []
        for parent, tasks in self._tasks.links.tasks_below.items():
            if self._tasks.containers.tenant_of(parent) is None and not is_unwanted(parent):
                found += islice(
                    filter(self._tasks.order.placed.__contains__, tasks), _SORTED_MAX + 1
                )
                if len(found) > _SORTED_MAX:
                    return None
        return found

    def _blocks_children(self, child: WorknodeId, now_ms: int) -> bool:
        """
        Return whether the ancestors of *child* keep it and its siblings from being started.

        The caller must recheck a sibling that other items depend on: an ancestor may be waiting for
        that very task, and then does not block it.
        """
        return (
            not self._tasks.store.is_in_tree(child)
            or self._tasks.waits.held_back(child, now_ms, ignore_dependants=True) is not None
        )
