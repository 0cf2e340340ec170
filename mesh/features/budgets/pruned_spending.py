"""
What pruned tasks have spent: the manifest's sums, and the late usage on stubs.

The manifest charges each pruned run to its nearest ancestor that stays. A run keeps its own time if
it is one of the latest, or if it is within the period of a budget above it. Other runs are summed
over spans that grow with their age, and dated from the last. So every total is exact, and a rolling
budget or rate that is set later holds a run for at most 1/64 of its period too long.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Generator, Iterable, Iterator
from collections.abc import Set as AbstractSet
from copy import copy
from functools import cache, partial
from heapq import heappush, heappushpop
from itertools import accumulate, batched, chain
from operator import add, attrgetter, neg
from typing import TYPE_CHECKING, Final, NamedTuple

from attrs import asdict, evolve

from capability.ids import TRASH, WorknodeId
from crdt.cells import DotCell, dot_entry
from crdt.classes import define, field
from crdt.codec import INT_MAX, Value, decode, encode
from crdt.errors import CodecError
from mesh.features.agents.usage import Reported, counted_runs, reports_of
from mesh.features.budgets.budget_registers import PERIOD, UNITS, settings_of, tenant_settings_of
from mesh.operations.token_scope import parent_before_trash
from mesh.replica.pruning.choice import Floors, is_task
from mesh.replica.replica import Replica
from mesh.worknode.items.task_families import charged_items, with_payers
from mesh.worknode.lookup.reading import log
from mesh.worknode.resumption.pruned import PRUNED_RUNS, Stubs, is_stub
from mesh.worknode.state.store import Store, Worknode
from mesh.worknode.syntax.text import to_json

if TYPE_CHECKING:
    from mesh.node.node import Node

NOTE: Final = "spending"
#: The latest runs that always keep their own time, in about 20 kB.
EXACT_RUNS: Final = 1_000
#: A span is at most this fraction of its age.
_SPANS_PER_AGE: Final = 64
#: They take at most 32 kB.
_CHARGES_PER_PART: Final = 500


class Amounts(NamedTuple):
    """Totals of agent runs, LLM tokens and cost; the cost of `unpriced_runs` is unknown."""

    runs: int = 0
    tokens: int = 0
    cost_micros: int = 0
    unpriced_runs: int = 0
    #: What estimates and running totals add to the cost, and the unpriced runs that have one.
    estimated_micros: int = 0
    estimated_runs: int = 0

    def by_unit(self) -> dict[str, int]:
        """Return what counts against each limit of a budget, estimates included."""
        cost_micros = self.cost_micros + self.estimated_micros
        return dict(zip(UNITS, (self.runs, self.tokens, cost_micros), strict=True))

    def plus(self, other: Amounts) -> Amounts:
        return Amounts._make(map(add, self, other, strict=True))


class Charge(NamedTuple):
    """What one or more runs have used, and the time from which that dates."""

    at_ms: int
    amounts: Amounts


def charges_of(replica: Replica, item: WorknodeId) -> list[Charge]:
    """Return what a task has spent, or what a stub adds to the manifest's sums."""
    if is_stub(replica.store, item):
        return _late_charges(replica, item)
    runs = counted_runs(replica, item) if is_task(replica.store, item) else []
    return [Charge(run.at_ms, _amounts(run.reported)) for run in runs]


def _amounts(run: Reported) -> Amounts:
    is_unpriced = run.cost_micros is None and bool(run.tokens or run.agent)
    cost = run.cost_micros or 0
    is_estimated = is_unpriced and run.estimate_micros is not None
    tokens = min(run.tokens or 0, INT_MAX)
    return Amounts(1, tokens, cost, int(is_unpriced), run.charged_micros - cost, int(is_estimated))


def _late_charges(replica: Replica, stub: WorknodeId) -> list[Charge]:
    """A report has a run's totals, so a late one replaces what the manifest has of that run."""
    counted: dict[tuple[str, int], Reported] = {}
    for _, _, value in log(replica, stub, *PRUNED_RUNS[:2]):
        match report := to_json(value):
            case {"node": str(node), "attempt": int(attempt), "at_ms": int(at_ms)}:
                before = counted.setdefault((node, attempt), Reported())
                before.merge(report)
                before.at_ms = max(before.at_ms, at_ms)
    charges = [
        Charge(run.at_ms, _amounts(run.reported))
        for run in counted_runs(replica, stub)
        if (replica.author_of(run.claim.at).hex(), run.claim.attempt) not in counted
    ]
    for (author, attempt), late in reports_of(replica, stub).items():
        if (key := (author.hex(), attempt)) in counted:
            charges += _replacing(counted[key], late)
    return charges


def _replacing(before: Reported, late: Reported) -> list[Charge]:
    after = copy(before)
    if not after.merge(asdict(late)):
        return []
    # Any writer can state what was counted, so it must not be able to lower the spending.
    if after.charged_micros < before.charged_micros:
        after.estimate_micros = before.charged_micros
    refund = Charge(before.at_ms, Amounts._make(map(neg, _amounts(before))))
    return [refund, Charge(max(before.at_ms, late.at_ms), _amounts(after))]


def _scopes(store: Store, item: WorknodeId) -> list[WorknodeId]:
    """Return the items whose budgets cover *item*, nearest first. Archiving changes nothing."""
    found: dict[WorknodeId, None] = {}
    current: WorknodeId | None = item
    while current is not None and current not in found:
        found[current], parent = None, store.parent(current)
        current = parent_before_trash(store, current) if parent == TRASH else parent
    # Former parents can form a cycle before the root is reached.
    return list({**found, store.root: None})


# -- the keeper's note --------------------------------------------------------------------------


def spending_notes(
    replica: Replica, floors: Floors, gone: AbstractSet[WorknodeId], now_ms: int
) -> Generator[None, None, dict[str, bytes]]:
    """Return `Choice.notes` for a pruning of the items *gone*. It includes the earlier sums."""
    store = replica.store
    sums = _Sums(now_ms, cache(partial(_longest_period_ms, store)))

    def charge(item: WorknodeId, charges: Iterable[Charge]) -> Iterator[None]:
        signs = _signs(store, item, gone)
        for at_ms, amounts in charges:
            for scope, sign in signs.items():
                sums.add(scope, Charge(at_ms, Amounts._make(sign * it for it in amounts)))
            yield

    for item, charges in _noted(store).items():
        yield from charge(item, charges)
    for item in store.in_page_order(gone):
        yield from charge(item, charges_of(_up_to(replica, item, floors.last), item))
        yield
    return {NOTE: sums.encode()}


def _signs(store: Store, item: WorknodeId, gone: AbstractSet[WorknodeId]) -> dict[WorknodeId, int]:
    """
    Return the staying items that are charged for *item*, so that each budget counts it once.

    A child that lies apart from its caller is charged in both places, and refunded where they meet.
    """
    signs = Counter[WorknodeId]()
    counting = set(charged_items(store, item))
    covered: set[WorknodeId] = set()
    for task in with_payers(store, item):
        staying = [it for it in _scopes(store, task) if it not in gone]
        staying = staying if task == item else [it for it in staying if it in counting]
        signs.update(staying[:1])
        signs.subtract([it for it in staying if it in covered][:1])
        covered.update(staying)
    return {scope: sign for scope, sign in signs.items() if sign}


def _longest_period_ms(store: Store, item: WorknodeId) -> int:
    scopes = _scopes(store, item)
    of_tenants = filter(None, (tenant_settings_of(store, scope) for scope in scopes))
    budgets = [*filter(None, (settings_of(store, scope) for scope in scopes))]
    budgets += (budget.settings for budget in of_tenants)
    return 1_000 * max((settings[PERIOD] or 0 for settings in budgets), default=0)


def _up_to(replica: Replica, item: WorknodeId, last: int) -> Replica:
    """Return a view in which *item* has no runs or reports from entries after *last*."""
    store = replica.store
    record = replica.store.worknodes.get(item)
    if record is None or replica.table.last == last:
        return replica
    steps = [step for step in record.steps if dot_entry(step.at) <= last]
    cells = dict(record.cells)
    for key, cell in record.cells.items():
        if isinstance(cell, DotCell):
            dots = {at: it for at, it in cell.dots.items() if dot_entry(at) <= last}
            cells[key] = evolve(cell, dots=dots)
    if (steps, cells) == (record.steps, record.cells):
        return replica
    past = Store(store.root, store.order, store.dot_id, manifest=store.manifest)
    past.add_origin(item, store.origins[item])
    past.worknodes[item] = Worknode(record.creates, cells, steps=steps)
    view = copy(replica)
    view.entry_store = copy(replica.entry_store)
    view.entry_store.store = past
    return view


@define
class _Sums:
    now_ms: int
    period_ms: Callable[[WorknodeId], int]
    #: A heap of the latest charges.
    _latest: list[tuple[Charge, WorknodeId]] = field(factory=list)
    #: By scope, and the start and length of the span.
    _spans: dict[tuple[WorknodeId, int, int], Charge] = field(factory=dict)

    def add(self, scope: WorknodeId, charge: Charge) -> None:
        if len(self._latest) < EXACT_RUNS:
            heappush(self._latest, (charge, scope))
            return
        charge, scope = heappushpop(self._latest, (charge, scope))
        age_ms = self.now_ms - charge.at_ms
        span_ms = 1
        if age_ms > self.period_ms(scope):
            # Spans of 2**n ms nest, so repeated prunings do not move a run any further.
            span_ms = 1 << (age_ms // (2 * _SPANS_PER_AGE)).bit_length()
        key = scope, charge.at_ms // span_ms, span_ms
        if (known := self._spans.get(key)) is not None:
            charge = Charge(max(known.at_ms, charge.at_ms), known.amounts.plus(charge.amounts))
        self._spans[key] = charge

    def encode(self) -> bytes:
        rows = defaultdict[WorknodeId, list[tuple[int, ...]]](list)
        spans = ((charge, key[0]) for key, charge in self._spans.items())
        for (at_ms, amounts), scope in sorted([*self._latest, *spans]):
            rows[scope].append((at_ms, *(max(-INT_MAX, min(it, INT_MAX)) for it in amounts)))
        return encode(sorted(rows.items()))


def read_note(data: bytes) -> dict[WorknodeId, list[Charge]]:
    """Decode `[[scope, [[at_ms, *amounts]…]]…]`, and ignore whatever is malformed."""
    try:
        scopes = decode(data, size_max=len(data))
    except CodecError:
        return {}
    found = {}
    for pair in scopes if isinstance(scopes, tuple) else ():
        match pair:
            case (bytes(scope), tuple(rows)):
                found[WorknodeId(scope)] = list(filter(None, map(_read_charge, rows)))
    return found


def _read_charge(row: Value) -> Charge | None:
    numbers = [it for it in row if type(it) is int] if isinstance(row, tuple) else []
    if len(numbers) != 1 + len(Amounts._fields):
        return None
    return Charge(numbers[0], Amounts(*numbers[1:]))


def _noted(store: Store) -> dict[WorknodeId, list[Charge]]:
    found: dict[WorknodeId, list[Charge]] = {}
    for part in store.notes.get(NOTE, ()):
        for scope, charges in read_note(part).items():
            found.setdefault(scope, []).extend(charges)
    return found


def spending_parts(note: bytes) -> list[tuple[WorknodeId, bytes]]:
    """Divide a note by scope, into parts that each fit an operation."""
    return [
        (scope, encode([(scope, [(it.at_ms, *it.amounts) for it in some])]))
        for scope, charges in read_note(note).items()
        for some in batched(charges, _CHARGES_PER_PART, strict=False)
    ]


# -- every member's sums ------------------------------------------------------------------------


class _Series:
    """Charges in the order of time, with their running totals."""

    def __init__(self, charges: Iterable[Charge]) -> None:
        self.charges = sorted(charges)
        amounts = (charge.amounts for charge in reversed(self.charges))
        #: The sum of the charges from each position on.
        self.rest = list(accumulate(amounts, Amounts.plus, initial=Amounts()))[::-1]

    def after(self, at_ms: int) -> int:
        return bisect_right(self.charges, at_ms, key=attrgetter("at_ms"))


@define(eq=False)
class PrunedSpending:
    """The spending that the index lacks. A query costs O(items below it that have lost runs)."""

    replica: Replica
    #: The store's notes that `_noted` has. A pruning replaces them, and so does a new key.
    _notes: object = None
    _stubs: Stubs = field(factory=Stubs)
    _noted: list[tuple[WorknodeId, _Series]] = field(factory=list)
    _late: list[tuple[WorknodeId, _Series]] = field(factory=list)
    #: All series at and below each item. It is valid while the store's `move_count` is
    #: `_sorted_at`.
    _by_subtree: dict[WorknodeId, list[_Series]] = field(factory=dict)
    _sorted_at: int | None = None

    @classmethod
    def of(cls, node: Node) -> PrunedSpending:
        found = node.services.get(cls, lambda: cls(node.replica))
        found.replica = node.replica
        return found

    def used(self, subtree: WorknodeId, after_ms: int) -> Amounts:
        total = Amounts()
        for series in self._within(subtree, after_ms):
            total = total.plus(series.rest[series.after(after_ms)])
        return total

    def charges(self, subtree: WorknodeId, after_ms: int) -> list[Charge]:
        """Return the charges at and below *subtree*, the oldest first."""
        found = (it.charges[it.after(after_ms) :] for it in self._within(subtree, after_ms))
        return sorted(chain.from_iterable(found))

    def _within(self, subtree: WorknodeId, after_ms: int) -> Iterator[_Series]:
        store = self.replica.store
        if self._notes is not store.notes:
            self._notes = store.notes
            self._noted = [(scope, _Series(it)) for scope, it in _noted(store).items() if it]
            self._sorted_at = None
        if self._stubs.refresh(store):
            late = ((stub, charges_of(self.replica, stub)) for stub in self._stubs.items)
            self._late = [(stub, _Series(charges)) for stub, charges in late if charges]
            self._sorted_at = None
        if self._sorted_at != store.move_count:
            self._sorted_at = store.move_count
            self._by_subtree = {}
            for scope, series in chain(self._noted, self._late):
                for item in _scopes(store, scope):
                    self._by_subtree.setdefault(item, []).append(series)
        below = self._by_subtree.get(subtree, ())
        return (series for series in below if series.charges[-1].at_ms > after_ms)
