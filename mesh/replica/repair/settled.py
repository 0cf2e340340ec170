"""
Which set-aside entries the mesh had before it was pruned.

An entry that is missing below a floor was either pruned, or is on a branch that a copied home
wrote. The first must not be repeated, and the second must not be lost. The kept entries around it
usually tell which. If they do not, it counts as pruned, and the node reports it.
"""

from __future__ import annotations

from collections.abc import Iterable

from capability.data_body import parse_op
from capability.entry import Entry, Header
from capability.ledger import Ledger
from capability.ops import Append, Increment
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.core.effects import Effect, Log
from mesh.replica.state.entry_store import EntryStore


@define
class Settled:
    """The ids of the entries that count as pruned, and how many of them lack a proof of that."""

    pruned: set[bytes] = field(factory=set)
    in_doubt: int = 0

    @classmethod
    def of(cls, entry_store: EntryStore, entries: Iterable[Entry]) -> Settled:
        ledger = entry_store.ledger
        settled = cls()
        below = [entry for entry in entries if _is_below_floor(ledger, entry.header)]
        below.sort(key=lambda entry: entry.header.seq)
        proven: set[bytes] = set()
        for entry in reversed(below):
            if entry.id in proven or _true_id(entry_store, entry.header) == entry.id:
                proven.update((entry.id, entry.header.prev))
        diverged: set[bytes] = set()
        for entry in below:
            if entry.id in proven:
                if entry.id not in entry_store.table.number:
                    settled.pruned.add(entry.id)
            elif entry.header.prev in diverged or has_diverged(entry_store, entry):
                diverged.add(entry.id)
            else:
                settled.pruned.add(entry.id)
                settled.in_doubt += 1
        return settled

    def report(self) -> list[Effect]:
        fields = (("entries", self.in_doubt),)
        return [Log("warning", "entries.presumed_pruned", fields)] if self.in_doubt else []


def has_diverged(entry_store: EntryStore, entry: Entry) -> bool:
    """Whether the kept entries show that an entry below its lane's floor was never in that lane."""
    header = entry.header
    lane = entry_store.ledger.lane(header.author, header.lane)
    if lane is not None:
        if true_id := _true_id(entry_store, header):
            return true_id != entry.id
        # Timestamps increase along a lane.
        if header.hlc >= lane.facts(lane.first_from(header.seq))[0]:
            return True
    return _would_have_stayed(entry_store, entry)


def _is_below_floor(ledger: Ledger, header: Header) -> bool:
    if ledger.pruning is None:
        return False
    manifest = ledger.pruning.manifest
    key = (header.author, header.lane)
    if tip := manifest.floors.get(key) or manifest.departed.get(key):
        return header.seq <= tip[0]
    # An earlier pruning may have dropped the lane of an expired runner.
    is_known = bool(ledger.grants_held(header.author)) or ledger.links.is_root(header.author)
    return not is_known and milliseconds(header.hlc) < manifest.horizon_ms


def _true_id(entry_store: EntryStore, header: Header) -> bytes:
    """Return the lane's id at the seq of *header*; empty unless that entry or the next is kept."""
    lane = entry_store.ledger.lane(header.author, header.lane)
    if lane is None:
        return b""
    if kept := lane.at(header.seq):
        return kept
    successor = lane.at(header.seq + 1)
    return successor and entry_store.read(entry_store.table.number[successor]).header.prev


def _would_have_stayed(entry_store: EntryStore, entry: Entry) -> bool:
    """Whether an entry adds to an item that no pruning has removed since."""
    data = entry_store.data_of(entry)
    store = entry_store.store
    for op in (parse_op(data, index) for index in range(len(data.ops))) if data else ():
        if op is not None and isinstance(op.payload, Append | Increment):
            creation = store.creation(op.node)
            if op.node == store.root or (creation and creation[1].hlc < entry.header.hlc):
                return True
    return False
