"""The keeper's choice of what a pruning removes, and the limits that the log sets to it."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet

from capability.bodies import Tip
from capability.entry import LANE_DATA
from capability.ids import WorknodeId
from capability.lane import LaneKey
from crdt.classes import field, frozen
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.fold import touched_by
from mesh.worknode.resumption.parts import part_of
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.store import Store


@frozen
class Floors:
    """Where a pruning divides each lane. Take them before reading the state for a `Choice`."""

    tips: Mapping[LaneKey, Tip]
    #: No entry with a greater local number is at or below a floor.
    last: int
    #: `EntryStore.reversals` at that moment.
    reversals: int

    @classmethod
    def of(cls, entry_store: EntryStore) -> Floors:
        """Return each lane's last required entry before any fork and any parked entry."""
        ledger = entry_store.ledger
        table = entry_store.table
        tips = {}
        parked: dict[LaneKey, int] = {}
        for n in sorted(table.parked, reverse=True):
            parked[table.authors[n], LANE_DATA] = table.seqs[n]
        for key in ledger.lanes():
            lane, covered = ledger.lane(*key), ledger.covered(*key)
            assert lane is not None
            unsettled = (seq - 1 for seq in (lane.fork_seq, parked.get(key)) if seq is not None)
            if seq := max(lane.floor, min([covered[0] if covered else 0, *unsettled])):
                tips[key] = seq, lane.at(seq)
        return cls(tips, table.last, entry_store.reversals)

    def seq(self, key: LaneKey) -> int:
        return self.tips[key][0] if key in self.tips else 0


@frozen
class Choice:
    """What one pruning removes. It is the keeper's policy, and no part of the protocol."""

    floors: Floors
    horizon_ms: int
    #: The items that go: a result of `prunable`.
    items: AbstractSet[WorknodeId] = frozenset()
    #: Those of them that their shared key must never create again.
    keys: AbstractSet[WorknodeId] = frozenset()
    #: Items that stay, but lose the register writes that were overwritten before the horizon.
    thinned: AbstractSet[WorknodeId] = frozenset()
    #: The numbers of the entries, besides those of gates, of which it records who had seen them.
    sighted: AbstractSet[int] = frozenset()
    #: Texts to erase from the entries that stay, longest first.
    secrets: tuple[str, ...] = field(default=(), repr=False)
    #: Notes for the manifest. They replace the last pruning's notes of the same names.
    notes: Mapping[str, bytes] = field(factory=dict)
    #: For an encrypted mesh, the notes divided by item. Only full readers read any other note.
    note_parts: Mapping[str, Sequence[tuple[WorknodeId, bytes]]] = field(factory=dict)


def is_task(store: Store, node: WorknodeId) -> bool:
    creation = store.creation(node)
    return creation is not None and creation[1].kind in CLAIMABLE


def prunable(
    entry_store: EntryStore,
    floors: Floors,
    candidates: Iterable[WorknodeId],
    ties: Callable[[WorknodeId], Iterable[WorknodeId]] = lambda _: (),
) -> Generator[None, None, set[WorknodeId]]:
    """
    Return the *candidates* that can go without changing any other item.

    An item stays if an entry beyond the floors names it, or an invalid one, which may be adopted.
    An item that stays keeps every parent that it has had, since its writes were authorized through
    them. A task that stays keeps its subtree, except its parts. *ties* gives what else an item
    keeps.
    """
    store = entry_store.store
    gone = set(candidates)
    gone.discard(store.root)
    for key in entry_store.ledger.lanes():
        lane = entry_store.ledger.lane(*key)
        for _, entry_id in lane.stored_from(floors.seq(key) + 1) if lane is not None else ():
            n = entry_store.table.number[entry_id]
            gone.difference_update(touched_by(entry_store.data_at(n)))
            yield
    for n in range(1, floors.last + 1):
        if not entry_store.table.should_apply(n):
            gone.difference_update(touched_by(entry_store.data_at(n)))
        yield
    staying = [node for node in store.origins if node not in gone]
    yield
    yield from keep(store, gone, store.in_page_order(staying), ties)
    return gone


def keep(
    store: Store,
    gone: set[WorknodeId],
    items: Iterable[WorknodeId],
    ties: Callable[[WorknodeId], Iterable[WorknodeId]],
) -> Generator[None, None, list[WorknodeId]]:
    """Take *items* and all that they need out of *gone*, and return those."""
    staying = list(items)
    gone.difference_update(staying)
    for node in staying:
        if not gone:
            break
        needed = [it for it in dict.fromkeys((*_needed_by(store, node), *ties(node))) if it in gone]
        gone.difference_update(needed)
        staying += needed
        yield
    return staying


def _needed_by(store: Store, node: WorknodeId) -> list[WorknodeId]:
    origin = store.origins.get(node)
    record = store.worknodes.get(node)
    parents = [] if origin is None else [origin.parent]
    parents += [move.parent for move in record.moves.values()] if record else []
    below = list(store.tree.family(node)) if is_task(store, node) else []
    # `Ties` keeps those parts of a restarted task that it still needs.
    below = [child for child in below if part_of(store, child) is None]
    for child in below:
        # A subtask brings its own subtree when its turn comes.
        if not is_task(store, child):
            below += store.tree.family(child)
    return parents + below
