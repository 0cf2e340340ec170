"""
Sums over finished tasks, so that a report need not decode each of them.

A *tally* covers those finished tasks within one page of the index that have the same parent, and
the same batch or none. It is made when a query first reads that page, and kept in memory until a
row of the page changes. Finished tasks seldom change, so a later query decodes only the pages in
which tasks are still running.
"""

from __future__ import annotations

from array import array
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final

from capability.ids import WorknodeId
from crdt.classes import define, field
from crdt.codec import INT_MAX
from crdt.hlc import milliseconds
from mesh.features.agents.usage import UsageSum, Used
from mesh.features.index.items import Completion, Item, RunFacts, State
from mesh.features.index.service import Index
from mesh.features.index.subtrees import (
    Where,
    first_key_of_page,
    inside,
    key_ranges,
    own_page,
    scan,
)
from mesh.features.index.tables import Facts, Previous
from mesh.operations.timeslice import query_slices

#: Fewer tasks of a page are read one by one, so that small batches take no memory.
TASKS_MIN: Final = 32
_PAGE: Final = "FROM item NOT INDEXED WHERE key BETWEEN ? AND ?"
#: Reports list each task that ran twice, so those stay out of the tallies. So do parts.
_TALLIED: Final = f"state >= {State.DONE} AND NOT is_duplicated AND NOT is_internal"
_NOTHING_USED: Final = Used(0, None, None, None, None)


@define(eq=False)
class Tally:
    """
    The finished tasks of one parent and batch in one page of the index.

    Attributes:
        keys: The first and last row key of the page.
        first_ms: The earliest time at which any of the tasks was created, ran or ended.
        last_ms: The latest such time.
        runs: The usage by kind of run. A key is a run without its times and usage.
        completions: The done tasks by who completed them. A key has no times.
        took_s: Their durations, by the same keys.
        first_places: The `place` of the first of them among its siblings, by the same keys.
        began_ms: The creation of the first task.
        latest: The creation timestamp and id of the last task.
        changed_ms: The latest change of any of the tasks.
        ends_ms: When the last run of each done task ended.
        micros: The cost of all runs, with estimates; None if none has reported any.
        done_micros: The part of that which the done tasks have cost.
    """

    parent: WorknodeId
    batch: str | None
    keys: tuple[int, int]
    done: int = 0
    cancelled: int = 0
    statuses: Counter[str] = field(factory=Counter)
    first_ms: int = INT_MAX
    last_ms: int = 0
    runs: defaultdict[RunFacts, UsageSum] = field(factory=lambda: defaultdict(UsageSum))
    completions: Counter[Completion] = field(factory=Counter)
    took_s: Counter[Completion] = field(factory=Counter)
    first_places: dict[Completion, bytes] = field(factory=dict)
    began_ms: int = INT_MAX
    latest: tuple[int, WorknodeId] = (0, WorknodeId(b""))
    changed_ms: int = 0
    ends_ms: array[int] = field(factory=lambda: array("q"))
    longest_done_ms: int = 0
    micros: int | None = None
    done_micros: int = 0

    @property
    def where(self) -> Where:
        """The condition that selects its tasks among the rows of its page."""
        return Where(f"batch IS ? AND parent = ? AND {_TALLIED}", (self.batch, self.parent))

    def rows(self, index: Index, columns: str) -> list[Any]:
        """Return the *columns* of its tasks, as the index has them now."""
        query = f"SELECT {columns} {_PAGE} AND {self.where.sql}"
        return index.rows(query, *self.keys, *self.where.values)

    def note_stamps(self, task: WorknodeId, created_hlc: int, changed_hlc: int) -> None:
        self.began_ms = min(self.began_ms, milliseconds(created_hlc))
        self.latest = max(self.latest, (created_hlc, task))
        self.changed_ms = max(self.changed_ms, milliseconds(changed_hlc))

    def add(
        self, state: int, place: bytes, ended_ms: int, facts: Facts, runs: list[RunFacts]
    ) -> None:
        """Add a task. Its *runs* include those of its parts, whose rows no tally covers."""
        self.statuses[facts.status] += 1
        times_ms = [facts.since_ms, ended_ms]
        for run in facts.runs:
            times_ms += run.at_ms, run.last_ms
            self.runs[run._replace(at_ms=0, last_ms=0, used=_NOTHING_USED)].add(run.used)
        micros = cost_micros(runs)
        if micros is not None:
            self.micros = (self.micros or 0) + micros
        if state == State.CANCELLED:
            self.cancelled += 1
        else:
            self.done += 1
            self.done_micros += micros or 0
            self.ends_ms.append(max((run.last_ms for run in runs), default=ended_ms))
            if runs:
                self.longest_done_ms = max(self.longest_done_ms, runs[-1].used.duration_ms)
            if (completion := facts.completion) is not None:
                times_ms.append(completion.at_ms)
                by = completion._replace(at_ms=0, took_s=None)
                self.completions[by] += 1
                self.first_places[by] = min(place, self.first_places.get(by, place))
                self.took_s[by] += completion.took_s or 0
        self.first_ms = min(self.first_ms, *times_ms)
        self.last_ms = max(self.last_ms, *times_ms)


def cost_micros(runs: Iterable[RunFacts]) -> int | None:
    """Return what *runs* have cost, with estimates; None if none has reported any cost."""
    parts = ((run.used.cost_micros, run.used.estimated_micros) for run in runs)
    known = [micros for pair in parts for micros in pair if micros is not None]
    return sum(known) if known else None


class _Tallies:
    """The tallies of one node, by the first row key of their page and whether they have batches."""

    def __init__(self, index: Index) -> None:
        self._index = index
        self._generation = index.generation
        self._by_page: dict[tuple[int, bool], list[Tally]] = {}
        index.observers.append(self._observe)

    def _observe(self, _node: WorknodeId, item: Item, previous: Previous | None) -> None:
        if previous is not None and previous.key is not None:
            self._forget_page_of(previous.key)
        if item.address is not None and self._by_page:
            for (key,) in self._index.rows("SELECT key FROM unheld WHERE id = ?", item.address):
                self._forget_page_of(key)

    def _forget_page_of(self, key: int) -> None:
        for in_batches in (True, False) if self._by_page else ():
            self._by_page.pop((first_key_of_page(key), in_batches), None)

    def of_page(self, keys: tuple[int, int], *, in_batches: bool) -> list[Tally]:
        index = self._index
        if self._generation != index.generation:
            self._generation = index.generation
            self._by_page.clear()
        first, last = keys
        if (first, in_batches) not in self._by_page:
            if not index.rows("SELECT 1 FROM item WHERE key = ?", last):
                # New rows still go to this page.
                return []
            self._by_page[first, in_batches] = list(_count_page(index, keys, in_batches=in_batches))
        return self._by_page[first, in_batches]


def _count_page(index: Index, keys: tuple[int, int], *, in_batches: bool) -> Iterator[Tally]:
    groups = (
        f"SELECT parent, batch {_PAGE} AND (batch IS NOT NULL) = ? AND {_TALLIED} "
        f"GROUP BY parent, batch HAVING count(*) >= {TASKS_MIN}"
    )
    for parent, batch in index.rows(groups, *keys, in_batches):
        tally = Tally(parent, batch, keys)
        rows = tally.rows(index, "id, state, place, created_hlc, changed_hlc, ended_ms, facts")
        for task, state, place, created_hlc, changed_hlc, ended_ms, data in rows:
            facts = index.facts(data)
            if facts.amount is not None or facts.estimate is not None or facts.is_check:
                # A tally has no place for these, which `map` does not set.
                break
            if batch is None and any(run.program for run in facts.runs):
                # Nor does it know which of a session's coding agents has completed which task.
                break
            tally.note_stamps(task, created_hlc, changed_hlc)
            tally.add(state, place, ended_ms, facts, index.runs(task, facts))
        else:
            yield tally


async def scan_tallied(
    index: Index,
    root: WorknodeId,
    columns: str,
    where: Where,
    *,
    take: Callable[..., object],
    take_tally: Callable[[Tally], bool],
    outside_batches: bool = False,
) -> None:
    """
    Like `subtrees.scan`, but offer the finished tasks of batches to *take_tally* first.

    If that returns False, such as for a tally that lies only partly in a period, *take* gets the
    tally's rows. Each task is passed once, in one way or the other. *where* applies only to rows.
    With *outside_batches*, the tallies of other tasks are offered too.
    """
    if own_page(index, root):
        await scan(index, root, columns, where, take)
        return
    node = index.node
    is_inside = inside(node.replica.store, root)
    slices = query_slices(node)
    tallies = node.services.get(_Tallies, lambda: _Tallies(index))
    for keys in key_ranges(index):
        offered = tallies.of_page(keys, in_batches=True)
        if outside_batches:
            offered = offered + tallies.of_page(keys, in_batches=False)
        rest = _without([it for it in offered if not is_inside(it.parent) or take_tally(it)], where)
        query = f"SELECT parent, {columns} {_PAGE} AND ({rest.sql})"
        for parent, *row in index.rows(query, *keys, *rest.values):
            if is_inside(parent):
                take(*row)
        await slices.next()
    await node.settled()


def _without(tallies: Sequence[Tally], where: Where) -> Where:
    """Narrow *where* to the rows that none of the *tallies* of a page covers."""
    if not tallies:
        return where
    groups = " OR ".join("(parent IS ? AND batch IS ?)" for _ in tallies)
    values = tuple(value for tally in tallies for value in (tally.parent, tally.batch))
    return where & Where(f"NOT ({_TALLIED} AND ({groups}))", values)


def latest_tallies(tallies: Sequence[Tally], tasks: int) -> list[Tally]:
    """Return the *tallies* that may have the latest done *tasks*, or the latest in no batch."""
    outside_batches = [tally for tally in tallies if tally.batch is None]
    return list(dict.fromkeys([*_latest(tallies, tasks), *_latest(outside_batches, tasks)]))


def _latest(tallies: Iterable[Tally], tasks: int) -> Iterator[Tally]:
    found = 0
    since_ms = INT_MAX
    for tally in sorted(tallies, key=lambda it: it.last_ms, reverse=True):
        if found < tasks:
            found += tally.done
            since_ms = min(since_ms, tally.first_ms)
        if tally.done and tally.last_ms >= since_ms:
            yield tally
