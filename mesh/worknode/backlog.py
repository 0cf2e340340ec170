"""
The backlog: which tasks can be started now, best first, and why the others cannot.

It follows the store: what has changed since the last question is looked at again, with what waits
for it, so that a question among a hundred thousand tasks costs what has changed. Time is no part of
it: back-off, expiry and silence are looked at when somebody asks.

A task is ready when it is pending, nobody holds it, it stands in the tree, and nothing that it
depends on and no task below it is open. The order is that of urgency (`urgency_of`), and what
others wait for is as urgent as the most urgent of them.
"""

from __future__ import annotations

import sys
from bisect import bisect_left, insort
from collections import Counter, defaultdict, deque
from collections.abc import Collection, Iterator, Mapping
from heapq import merge
from itertools import islice
from typing import Final

from capability.ids import TRASH, NodeKey, WorknodeId
from crdt.cells import dot_entry
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.worknode.names import above
from mesh.worknode.record import is_over
from mesh.worknode.store import Store
from mesh.worknode.task import Row, WaitReason, Waits, row_of
from mesh.worknode.task_state import ENDED, FREE, MARKS, EntryOrder, Step

#: Urgency is inherited over so many dependencies. A guess; in a circle it would go round for ever.
_INHERITED_MAX: Final = 64
#: Worknodes that a search for a circle looks at. A guess: more than people link by hand.
_WAYS_MAX: Final = 4_096
#: Claims that are remembered in the order in which they came.
#: They reveal that other nodes are selecting tasks; 64 exceeds one second of claims.
LATELY_MAX: Final = 64


@define
class Holders:
    """Claims that hold, by the node that has made them."""

    order: EntryOrder
    #: The last claims that were heard of, in the order in which they came.
    lately: deque[Step] = field(factory=lambda: deque(maxlen=LATELY_MAX), repr=False)
    _held: defaultdict[NodeKey, dict[WorknodeId, Step]] = field(
        factory=lambda: defaultdict(dict), repr=False
    )
    #: What `sessions` has found, until a claim of that node comes or goes.
    _sessions: dict[NodeKey, Mapping[bytes, int]] = field(factory=dict, repr=False)

    def change(self, task: WorknodeId, before: Step | None, after: Step | None) -> None:
        """Another claim holds *task*, or none does any more."""
        if before == after:
            return
        if before is not None:
            author = self._author(before)
            self._held[author].pop(task, None)
            self._sessions.pop(author, None)
        if after is not None:
            author = self._author(after)
            self._held[author][task] = after
            self._sessions.pop(author, None)
            self.lately.append(after)

    def _author(self, claim: Step) -> NodeKey:
        return self.order(dot_entry(claim.at))[0]

    def authors(self) -> set[NodeKey]:
        """The nodes that hold tasks."""
        return {author for author, tasks in self._held.items() if tasks}

    def tasks(self, authors: Collection[NodeKey] | None) -> Iterator[WorknodeId]:
        """What these nodes hold, or all, in no order."""
        if authors is None:
            authors = self._held
        for author in authors:
            yield from self._held.get(author, ())

    def sessions(self, author: NodeKey) -> Mapping[bytes, int]:
        """
        Session of this node → when it has last claimed one of the tasks that it holds, in wall ms.

        Cost: O(its tasks) once after each claim of the node, else O(1).
        """
        found = self._sessions.get(author)
        if found is None:
            last: dict[bytes, int] = {}
            for claim in self._held.get(author, {}).values():
                last[claim.session] = max(last.get(claim.session, 0), milliseconds(claim.hlc))
            found = self._sessions[author] = last
        return found


@define
class Backlog:
    """The backlog of one store."""

    store: Store
    _rows: dict[WorknodeId, Row] = field(factory=dict, repr=False)
    #: Tasks that were over when the node started, and bear on no other: most of an old mesh.
    _over: set[WorknodeId] = field(init=False, repr=False)
    #: Tasks for which a claim is on its way: nobody else on this node is offered them.
    promised: set[WorknodeId] = field(factory=set)
    #: Tasks that sessions of this node are claiming, each as often as there are such.
    taking: list[WorknodeId] = field(factory=list)
    #: Who holds what, as of the last `refresh`.
    held: Holders = field(init=False, repr=False)
    _changed: set[WorknodeId] = field(init=False, repr=False)
    #: prerequisite → what names it in `depends_on`; task → what names it in `blocks`.
    _waiting: defaultdict[WorknodeId, set[WorknodeId]] = field(
        factory=lambda: defaultdict(set), repr=False
    )
    _blockers: defaultdict[WorknodeId, set[WorknodeId]] = field(
        factory=lambda: defaultdict(set), repr=False
    )
    _tasks_below: defaultdict[WorknodeId, set[WorknodeId]] = field(
        factory=lambda: defaultdict(set), repr=False
    )
    #: Swarms that say how many tasks may be held in them.
    _limited: set[WorknodeId] = field(factory=set, repr=False)
    _urgency: dict[WorknodeId, int] = field(factory=dict, repr=False)
    #: Region → what is ready there.
    _order: defaultdict[str, list[tuple[int, WorknodeId]]] = field(
        factory=lambda: defaultdict(list), repr=False
    )
    #: Whether everything has been looked at once.
    _is_whole: bool = False
    _placed: dict[WorknodeId, tuple[str, int]] = field(factory=dict, repr=False)

    def __attrs_post_init__(self) -> None:
        self.held = Holders(self.store.order)
        self._changed = self.store.follow()
        self._over = set(self.store.worknodes.resting(is_over))
        self._changed.update(self.store.unfinished())

    @property
    def rows(self) -> dict[WorknodeId, Row]:
        """What is known of each Worknode. Cost: that of all that was over, once."""
        self._changed |= self._over
        self._over.clear()
        self.refresh()
        return self._rows

    def look_back(self, most: int) -> bool:
        """Read at most so many of those that were over; whether `rows` costs nothing any more."""
        some = list(islice(self._over, most))
        self._changed.update(some)
        self._over.difference_update(some)
        return self.refresh(most) and not self._over

    def row(self, node: WorknodeId) -> Row | None:
        """What is known of one; None while it does not exist."""
        return row_of(self.store, node) if node in self._over else self._rows.get(node)

    def priority(self, node: WorknodeId) -> int:
        """That of a task which is offered or held."""
        return self._rows[node].priority

    # -- asking ---------------------------------------------------------------------------------

    def ready(
        self, now_ms: int, regions: Collection[str] | None = None, *, from_last: bool = False
    ) -> Iterator[WorknodeId]:
        """
        Tasks that can be started, the most urgent first; of all regions, or of those named.

        To be read to the end, or dropped, before anything else is asked.
        """
        self.refresh()
        full = self.full()
        named = self._order if regions is None else regions
        orders = [self._order[name] for name in named if name in self._order]
        lasts = [reversed(order) if from_last else order for order in orders]
        # Nothing moves while this is read, and thousands of tasks may stand in one place.
        stands: dict[WorknodeId | None, bool] = {}
        for _, node in lasts[0] if len(lasts) == 1 else merge(*lasts, reverse=from_last):
            row = self._rows[node]
            if node in self.promised or row.retry_ms > now_ms or row.has_expired(now_ms):
                continue
            if (is_there := stands.get(row.parent)) is None:
                is_there = stands[row.parent] = self._stands(node)
            if is_there and (not full or full.isdisjoint(above(self.store, node))):
                yield node

    def full(self) -> frozenset[WorknodeId]:
        """Swarms in which as many tasks are held as may be at once. Cost: O(held tasks)."""
        if not self._limited:
            return frozenset()
        held = Counter(place for task in self.claimed() for place in above(self.store, task))
        return frozenset(at for at in self._limited if held[at] >= (self._rows[at].held_max or 0))

    def claimed(self, authors: Collection[NodeKey] | None = None) -> list[WorknodeId]:
        """Tasks in the tree that somebody holds, or one of these nodes, the most urgent first."""
        self.refresh()
        return sorted(filter(self._stands, self.held.tasks(authors)), key=self._rank)

    def holders(self) -> set[NodeKey]:
        """The nodes that hold tasks."""
        self.refresh()
        return self.held.authors()

    def open(self) -> list[WorknodeId]:
        """All tasks in the tree that wait for something, the most urgent first."""
        self.refresh()
        found = (node for node, row in self._rows.items() if row.is_task and row.is_open)
        return sorted(filter(self._stands, found), key=self.urgency)

    def regions(self) -> list[str]:
        """Where something may be ready; an empty name is anywhere."""
        self.refresh()
        return sorted(name for name, order in self._order.items() if order)

    def region(self, node: WorknodeId) -> str:
        """Where *node* is to be done, empty if nobody has said so. Cost: O(depth)."""
        above: WorknodeId | None = node
        while above is not None and (row := self.row(above)) is not None:
            if row.region:
                return row.region
            # Not as its row has it: of two that have changed places one may have been read alone.
            above = self.store.parent(above)
        return ""

    def _rank(self, node: WorknodeId) -> tuple[int, WorknodeId]:
        # The order of a set is another one in each process.
        return self.urgency(node), node

    def urgency(self, node: WorknodeId) -> int:
        """Milliseconds since 1970 plus a day for each step of priority; less is more urgent."""
        return self._urgency.get(node, 0)

    def waits(self, node: WorknodeId, now_ms: int) -> Waits | None:
        """Why *node* cannot be started now; None if it can, as far as the backlog can tell."""
        self.refresh()
        row = self.row(node)
        if row is None or not row.is_task:
            return Waits(WaitReason.NOT_A_TASK, "is no task")
        if row.status in ENDED:
            return Waits(WaitReason.ENDED, f"is {row.status}")
        if not self._stands(node):
            return Waits(WaitReason.ARCHIVED, "is archived")
        if others := self._others(node):
            return others
        if row.holder is not None:
            return Waits(WaitReason.CLAIMED, "is claimed")
        if row.status not in FREE:
            reason = WaitReason.MARKED if row.status in MARKS else WaitReason.STATUS
            return Waits(reason, f"is {row.status}")
        if row.has_expired(now_ms):
            return Waits(WaitReason.EXPIRED, "is expired")
        if row.retry_ms > now_ms:
            left_s = (row.retry_ms - now_ms) / 1000
            return Waits(WaitReason.DEFERRED, f"is put off for {left_s:.0f} s")
        if full := self.full().intersection(above(self.store, node)):
            return Waits(WaitReason.SWARM_FULL, "waits until fewer tasks are held in", tuple(full))
        return None

    def _others(self, node: WorknodeId) -> Waits | None:
        if needs := self._open_needs(node):
            if circle := self.way(node, node):
                return Waits(WaitReason.CYCLE, "waits for itself:", circle)
            return Waits(WaitReason.DEPENDENCIES, "waits for", needs)
        below = self._open_below(node)
        return Waits(WaitReason.SUBTASKS, "has open tasks below it", below) if below else None

    def needed_by(self, node: WorknodeId) -> list[WorknodeId]:
        """What names *node* as something that it waits for, or is named by it."""
        self.refresh()
        row = self._rows.get(node)
        return sorted({*self._waiting.get(node, ()), *(row.blocks if row else ())})

    def way(self, node: WorknodeId, end: WorknodeId) -> tuple[WorknodeId, ...]:
        """
        From *node* to *end* over what each waits for; empty if there is no such way.

        From a Worknode to itself it is a circle, in which all wait for ever. At most `_WAYS_MAX`
        are looked at.
        """
        self.refresh()
        before: dict[WorknodeId, WorknodeId] = {}
        todo = [node]
        while todo and len(before) < _WAYS_MAX:
            here = todo.pop()
            for other in self._waits_for(here):
                if other == end:
                    found = [end, here]
                    while found[-1] != node:
                        found.append(before[found[-1]])
                    return tuple(reversed(found))
                if other not in before:
                    before[other] = here
                    todo.append(other)
        return ()

    def _stands(self, node: WorknodeId) -> bool:
        """Whether it stands in the tree, and not in the trash."""
        parent = self.store.parent(node)
        while parent is not None and parent != TRASH:
            node, parent = parent, self.store.parent(parent)
        return node == self.store.root

    # -- following ------------------------------------------------------------------------------

    def refresh(self, most: int = sys.maxsize) -> bool:
        """
        Look at what has changed, at most at so many Worknodes; whether that was all.

        Cost: O(changed, and what waits for it), some 0.1 ms each.
        """
        self.store.tree  # noqa: B018 - looking at it says what has moved
        if not self._changed:
            return True
        again: set[WorknodeId] = set()
        while self._changed and most > 0:
            most -= 1
            node = self._changed.pop()
            self._over.discard(node)
            old, new = self._rows.get(node), row_of(self.store, node)
            if new is not None and not new.is_open:
                self.store.note_over(node)
            if old == new:
                continue
            self._relate(node, old, new)
            again.add(node)
            # What waits for it may be free now; what it waits for may be less urgent.
            again.update(self._waiting.get(node, ()), self._tasks_below.get(node, ()))
            for row in filter(None, (old, new)):
                again.update(row.needs, row.blocks, (row.parent,) if row.parent else ())
            was_at, is_at = old and old.parent, new and new.parent
            if (self._is_whole and was_at != is_at) or _region(old) != _region(new):
                # All below it has moved along, perhaps into the trash, and others waited for it.
                again.update(self._concerned_below(node))
        self._place_all(again)
        self._is_whole = self._is_whole or not self._changed
        return not self._changed

    def _concerned_below(self, node: WorknodeId) -> Iterator[WorknodeId]:
        """All that stands below *node*, and what waits for it."""
        todo = [node]
        while todo:
            below = self.store.tree.family(todo.pop())
            todo += below
            for other in below:
                yield other
                yield from self._waiting.get(other, ())

    def _relate(self, node: WorknodeId, old: Row | None, new: Row | None) -> None:
        if old is not None:
            for other in old.needs:
                self._waiting[other].discard(node)
            for other in old.blocks:
                self._blockers[other].discard(node)
            if old.parent is not None:
                self._tasks_below[old.parent].discard(node)
        if new is None:
            self._rows.pop(node, None)
            self._limited.discard(node)
            self.held.change(node, old.holder if old else None, None)
            return
        self._rows[node] = new
        (self._limited.discard if new.held_max is None else self._limited.add)(node)
        for other in new.needs:
            self._waiting[other].add(node)
        for other in new.blocks:
            self._blockers[other].add(node)
        if new.parent is not None and new.is_task:
            self._tasks_below[new.parent].add(node)
        self.held.change(node, old.holder if old else None, new.holder)

    def _place_all(self, again: set[WorknodeId]) -> None:
        """Sort these in anew; what they wait for inherits their urgency."""
        todo = [node for node in again if node in self._urgency or self._is_task(node)]
        for turn in range(_INHERITED_MAX):
            nodes, todo = todo, []
            for node in nodes:
                urgency = self._urgency_of(node)
                if urgency != self._urgency.get(node):
                    if urgency is None:
                        del self._urgency[node]
                    else:
                        self._urgency[node] = urgency
                    todo += self._open_needs(node)
                    todo += self._open_below(node)
                elif turn:
                    continue
                self._place(node, urgency)
            if not todo:
                break
            todo = list(set(todo))

    def _urgency_of(self, node: WorknodeId) -> int | None:
        row = self._rows.get(node)
        if row is None or not row.is_task:
            return None
        waiting = [*self._waiting.get(node, ()), *row.blocks, *([row.parent] if row.parent else ())]
        inherited = (
            self._urgency[other]
            for other in waiting
            if other in self._urgency and self._rows[other].status not in ENDED
        )
        return min(row.key, min(inherited, default=row.key))

    def _place(self, node: WorknodeId, urgency: int | None) -> None:
        is_ready = urgency is not None and self._is_free(node)
        before = self._placed.get(node)
        after = (self.region(node), urgency) if is_ready and urgency is not None else None
        if before == after:
            return
        if before is not None:
            order = self._order[before[0]]
            del order[bisect_left(order, (before[1], node))]
            del self._placed[node]
        if after is not None:
            insort(self._order[after[0]], (after[1], node))
            self._placed[node] = after

    def _is_free(self, node: WorknodeId) -> bool:
        row = self._rows[node]
        if row.status not in FREE or row.holder is not None:
            return False
        if any(map(self._is_open, self._tasks_below.get(node, ()))):
            return False
        return not self._open_needs(node)

    def _is_task(self, node: WorknodeId) -> bool:
        row = self._rows.get(node)
        return row is not None and row.is_task

    def _waits_for(self, node: WorknodeId) -> tuple[WorknodeId, ...]:
        row = self._rows.get(node)
        below = self._open_below(node) if row is not None and row.is_task else ()
        return (*self._open_needs(node), *below)

    def _open_needs(self, node: WorknodeId) -> tuple[WorknodeId, ...]:
        row = self._rows.get(node)
        # Most wait for nothing.
        if row is None or (not row.needs and node not in self._blockers):
            return ()
        blockers = self._blockers.get(node)
        if not row.needs and not blockers:
            return ()
        needs = row.needs.union(blockers or ()) - row.waived
        return tuple(sorted(other for other in needs if self._is_open(other)))

    def needs(self, node: WorknodeId) -> frozenset[WorknodeId]:
        """All that *node* was said to wait for, open or not, waived or not."""
        self.refresh()
        row = self._rows.get(node)
        return (row.needs if row else frozenset()) | self._blockers.get(node, frozenset())

    def _open_below(self, node: WorknodeId) -> tuple[WorknodeId, ...]:
        below = self._tasks_below.get(node)
        return tuple(sorted(filter(self._is_open, below))) if below else ()

    def _is_open(self, node: WorknodeId) -> bool:
        row = self._rows.get(node)
        return row is not None and row.is_open and self._stands(node)


def _region(row: Row | None) -> str:
    return "" if row is None else row.region
