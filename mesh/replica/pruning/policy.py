"""
The keeper's policy: which items a pruning removes.

An item goes if it has expired (`expiry`), and nothing that stays needs it (`ties`, `prunable`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Generator, Hashable, Iterable, Iterator
from collections.abc import Set as AbstractSet
from typing import Final, NamedTuple

from attrs import evolve

from capability.ids import CLASS_SHARED, NodeKey, WorknodeId
from crdt.classes import define, field, frozen
from mesh.replica.pruning.choice import Choice, Floors, keep, prunable
from mesh.replica.pruning.expiry import Expiry, Stays, is_firing
from mesh.replica.pruning.ties import Ties
from mesh.replica.replica import Replica
from mesh.worknode.backlog.task import row_of
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.delivery import LAND
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.lifecycle.history import history_of, is_plain
from mesh.worknode.lifecycle.markers import OF_RESTART, marker_kind
from mesh.worknode.lookup.names import ancestors_of, is_archived
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.outputs import files
from mesh.worknode.state.record import CLAIMABLE, CONTAINERS
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import to_json
from mesh.worknode.system.node_profile import agent_records

#: Kinds that a key may create again, since that repeats no work.
_RENEWABLE: Final = frozenset(
    {*CONTAINERS, "agent", "plan", "view", "trigger", "result", files.KIND}
)


class HeldBack(NamedTuple):
    """How many old tasks stay only for the *failed* tasks of one batch, or for a single one."""

    tasks: int
    failed: list[WorknodeId]


@frozen
class Selection:
    """A choice without secrets and notes, and the figures that a person decides by."""

    choice: Choice
    #: The items that go, by kind.
    kinds: Counter[str]
    #: The archived tasks among them that were neither done nor cancelled.
    unfinished: int
    #: The tasks that stay, by reason.
    staying: Counter[Stays]
    #: The size of the files that go, unless an item that stays has the same content.
    file_bytes: int
    held_back: list[HeldBack]


class Named(NamedTuple):
    """Archived items that a person has named, and whose subtrees go whatever their age."""

    items: AbstractSet[WorknodeId] = frozenset()
    #: An item that has changed or arrived since stays.
    before_ms: int = 0

    def covers(self, store: Store, item: WorknodeId) -> bool:
        """Whether *item* is in one of the subtrees."""
        return bool(self.items) and not self.items.isdisjoint((item, *ancestors_of(store, item)))


_NOTHING_NAMED: Final = Named()


def select(
    replica: Replica,
    horizon_ms: int | None,
    *,
    named: Named = _NOTHING_NAMED,
    objection: Callable[[WorknodeId], Stays | None] = lambda _: None,
    absent: Iterable[NodeKey] = (),
) -> Generator[None, None, Selection]:
    """
    Choose what goes. Cost: reads each item once, and those that stay twice.

    Args:
        replica: The keeper's. It may change between steps, but must have nothing uncommitted.
        horizon_ms: An item that has changed or arrived since stays. If it is None, only what is
            *named* goes, and the horizon stays.
        named: What goes besides.
        objection: Says why an expired item that is not named stays all the same.
        absent: The members that may be working without knowing of the latest entries.
    """
    store = replica.store
    choice = empty_choice(replica)
    by_age = by_name = None
    if horizon_ms is not None:
        choice = evolve(choice, horizon_ms=horizon_ms)
        by_age = yield from _expiry(replica, choice, horizon_ms, is_named=False)
    if named.items:
        by_name = yield from _expiry(replica, choice, named.before_ms, is_named=True)
    apart_hlc = min((_last_entry_hlc(replica, member) for member in absent), default=None)
    found = _Candidates(replica, Ties(replica, named.items, apart_hlc))
    staying = Counter[Stays]()
    for item in store.in_page_order(store.origins):
        yield
        if (expiry := by_name if named.covers(store, item) else by_age) is None:
            continue
        reason = expiry.stays(item) or (None if expiry.is_named else objection(item))
        kind = kind_of(store, item)
        found.visit(item, kind, reason, is_named=expiry.is_named)
        if reason is not None and kind in CLAIMABLE:
            staying[reason] += 1
    # The failed tasks are kept last, to learn what stays only for them.
    candidates = {*found.kinds, *found.failed}
    for scope, exp_ms in _scopes_of_grants(replica):
        expiry = by_name if named.covers(store, scope) else by_age
        if expiry is not None and exp_ms >= expiry.before_ms:
            candidates.discard(scope)
        yield
    candidates.difference_update(task for _, task in found.last_landings.values())
    gone = yield from prunable(replica.entry_store, choice.floors, candidates, found.ties.needed_by)
    held_back = yield from found.keep_failed(gone)
    staying[Stays.NEEDED] += sum(found.kinds[it] in CLAIMABLE for it in found.kinds.keys() - gone)
    # Other items' old values are read from the log: by merges of texts, landers and `mesh history`.
    records = set(agent_records(store))
    records |= found.restart_markers
    choice = evolve(choice, items=gone, keys=found.keyed & gone, thinned=records - gone)
    sizes = (size for (_, size), items in found.contents.items() if gone.issuperset(items))
    kinds = Counter(map(found.kinds.__getitem__, gone))
    return Selection(choice, kinds, len(found.unfinished & gone), +staying, sum(sizes), held_back)


def _expiry(
    replica: Replica, choice: Choice, before_ms: int, *, is_named: bool
) -> Generator[None, None, Expiry]:
    late = yield from replica.arrivals.late_items(replica.entry_store, before_ms)
    return Expiry(replica, choice, before_ms, is_named, late)


def _last_entry_hlc(replica: Replica, member: NodeKey) -> int:
    """Return the timestamp of a member's last entry here; 0 if there is none."""
    table = replica.table
    return next((table.hlcs[n] for n in range(table.last, 0, -1) if table.authors[n] == member), 0)


def empty_choice(replica: Replica) -> Choice:
    """Return a choice that removes no item, and keeps the horizon."""
    earlier = replica.entry_store.ledger.pruning
    return Choice(Floors.of(replica.entry_store), earlier.manifest.horizon_ms if earlier else 0)


@define
class _Candidates:
    """What the pass over the items notes, so that it need not read them again."""

    replica: Replica
    ties: Ties
    kinds: dict[WorknodeId, str] = field(factory=dict)
    keyed: set[WorknodeId] = field(factory=set)
    unfinished: set[WorknodeId] = field(factory=set)
    failed: list[WorknodeId] = field(factory=list)
    #: These markers are thinned, since each gets a write for every part and sender, and lasts as
    #: long as its task.
    restart_markers: set[WorknodeId] = field(factory=set)
    #: All files, by hash and size.
    contents: dict[tuple[bytes, int], list[WorknodeId]] = field(factory=dict)
    #: By target. A new clone learns from it that the branch has existed.
    last_landings: dict[str, tuple[int, WorknodeId]] = field(factory=dict)

    def visit(self, item: WorknodeId, kind: str, reason: Stays | None, *, is_named: bool) -> None:
        store = self.replica.store
        if kind == files.KIND and (file := files.file_record(store, item)) and not file.is_deleted:
            self.contents.setdefault((file.digest, file.size), []).append(item)
        if kind in CLAIMABLE and not is_named and not is_plain(store.worknodes[item]):
            self._note_landing(item)
        if marker_kind(store, item) == OF_RESTART:
            self.restart_markers.add(item)
        if reason is Stays.FAILED:
            self.failed.append(item)
        if reason is None:
            self.kinds[item] = kind
            self.ties.add(item, kind)
            is_withdrawn = kind in CLAIMABLE and is_archived(store, item)
            if is_withdrawn and (row := row_of(store, item)) and row.is_open:
                self.unfinished.add(item)
            if self._must_not_recur(item, kind):
                self.keyed.add(item)

    def keep_failed(self, gone: set[WorknodeId]) -> Generator[None, None, list[HeldBack]]:
        """Take the failed tasks and what they need out of *gone*."""
        groups: dict[Hashable, list[WorknodeId]] = {}
        for task in filter(gone.__contains__, self.failed):
            batch = self.ties.batch(task, read_fields(self.replica, task))
            groups.setdefault(task if batch is None else batch, []).append(task)
            yield
        held_back = []
        for failed in groups.values():
            kept = yield from keep(self.replica.store, gone, failed, self.ties.needed_by)
            if tasks := sum(self.kinds.get(it) in CLAIMABLE for it in kept):
                held_back.append(HeldBack(tasks, failed))
        return held_back

    def _note_landing(self, task: WorknodeId) -> None:
        history = history_of(self.replica.store, task)
        if history.completion is not None and history.landing.get("merged"):
            land = to_json(history.register(LAND))
            landing = (history.completion.hlc, task)
            repository = land.get("repository") if isinstance(land, dict) else None
            target = f"{repository} {history.landing.get('branch')}"
            self.last_landings[target] = max(landing, self.last_landings.get(target, landing))

    def _must_not_recur(self, item: WorknodeId, kind: str) -> bool:
        store = self.replica.store
        if store.worknodes[item].is_exclusive:
            # Its voters forget its holder only once they know that it is over.
            return True
        if kind == "process":
            return is_firing(self.replica, item)
        if kind in _RENEWABLE or store.origins[item].key_class != CLASS_SHARED:
            return False
        return marker_kind(store, item) is None and checked_task(store, item) is None


def _scopes_of_grants(replica: Replica) -> Iterator[tuple[WorknodeId, int]]:
    """Yield each item that an unrevoked grant names, with the grant's expiry."""
    ledger = replica.entry_store.ledger
    for act in list(ledger.links.acts.values()):
        if act.grant is not None and not ledger.cuts_of(act.id):
            yield from ((scope.id, act.grant.exp_ms) for scope in act.grant.scopes)
