"""
Rebuild: turns the readable contents of a home into a new home that cannot fork its log.

Entries are kept as far as they continue their lanes. The node's own entries are set aside if they
do not, or if they were never sent and peers have different ones at their position. The new home
recovers (`mesh.replica.repair.recovery`) before it writes again. The caller does the I/O: `mesh
doctor` with files, the simulator in memory.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from attrs import evolve

from capability.boxes import is_encrypted
from capability.entry import KIND_GENESIS, LANE_DATA, Entry
from capability.errors import CapabilityError
from capability.ids import NodeKey
from capability.lane import Placement
from capability.ledger import Ledger
from capability.pruning import decode_pruning
from capability.verifier import data_of
from crdt.classes import define, field, frozen
from crdt.codec import decode
from crdt.errors import CodecError
from mesh.core.errors import StorageError
from mesh.core.records import PutEntry, PutMeta, PutPeer, PutPending, PutProof, PutPruning, Record
from mesh.replica.repair.kept_entries import pruned_log
from mesh.replica.repair.recovery import (
    META_BLOCKED,
    META_RECOVER,
    META_SET_ASIDE,
    SET_ASIDE_BYTES_MAX,
    decode_set_aside,
    encode_set_aside,
)
from mesh.replica.repair.reissue import IN_DOUBT, META_REISSUED, META_STRANDED
from mesh.replica.state.entry_store import META_UNOPENED
from mesh.replica.state.fold import touched_by
from mesh.replica.write.genesis import META_MESH

_SENT_BYTES_MAX: Final = 64


@frozen
class SalvagedHome:
    """
    Everything that could be read from a damaged or outdated home.

    Attributes:
        mesh_id: The hash of the genesis.
        entries: The entries in order, each verified by its hash and signature.
        meta: Metadata values.
        pending: The buffered writes.
        peers: The stored records of known peers.
        proofs: Fork proofs, each with its author and lane.
        unreadable: The number of unreadable records.
        is_damaged: Whether anything may be missing. Otherwise the data is intact but outdated.
        pruning: The stored pruning, which may be unreadable; None if the log is not pruned.
    """

    mesh_id: bytes
    entries: Sequence[Entry]
    meta: Mapping[str, bytes]
    pending: Sequence[tuple[int, bytes]]
    peers: Sequence[tuple[NodeKey, bytes]]
    proofs: Sequence[tuple[NodeKey, int, bytes]]
    unreadable: int
    is_damaged: bool
    pruning: bytes | None = None

    def fitted(self) -> SalvagedHome:
        """Return these contents with a pruning and entries that match each other."""
        if self.pruning is None:
            return evolve(self, entries=[entry for entry in self.entries if not entry.is_blanked])
        pruning, entries = pruned_log(self.pruning, self.entries, self.mesh_id)
        encoded = pruning.encode()
        unreadable = self.unreadable or int(encoded != self.pruning)
        return evolve(self, pruning=encoded, entries=entries, unreadable=unreadable)

    def empty_ledger(self) -> Ledger:
        """Return a ledger for the entries of `fitted` contents."""
        return Ledger(self.mesh_id, pruning=decode_pruning(self.pruning) if self.pruning else None)

    def beyond_floors(self, author: NodeKey) -> list[Entry]:
        """Return the entries of *author* that no pruning has settled."""
        ledger = self.empty_ledger()
        own = (entry for entry in self.entries if entry.header.author == author)
        return [entry for entry in own if not _is_kept(ledger, entry)]


def _is_kept(ledger: Ledger, entry: Entry) -> bool:
    return entry.header.seq <= ledger.floor((entry.header.author, entry.header.lane))


@frozen
class RebuildResult:
    """The records of the new home, with a summary."""

    records: tuple[Record, ...]
    entries: int
    #: Own entries set aside until the log is complete.
    kept: int
    unreadable: int
    #: Whether the node must contact its peers before it writes again.
    waits: bool


@define
class PlacedLog:
    """Sorts salvaged entries into those that extend a log without a gap, and the rest."""

    ledger: Ledger
    placed: list[Entry] = field(factory=list)
    left: list[Entry] = field(factory=list)

    def take(self, entries: Iterable[Entry]) -> None:
        left = list(entries)
        while left:
            again: list[Entry] = []
            for entry in left:
                if _is_kept(self.ledger, entry) or self._fits(entry):
                    self.ledger.add(entry)
                    self.placed.append(entry)
                else:
                    again.append(entry)
            if len(again) == len(left):
                break
            left = again
        self.left += left

    def _fits(self, entry: Entry) -> bool:
        return self.ledger.place(entry.header, entry.id) in (Placement.NEXT, Placement.BRANCH)


def rebuild(
    salvaged: SalvagedHome, *, author: NodeKey, mode: bytes, is_signed: Callable[[Entry], bool]
) -> RebuildResult:
    """
    Return the records of a new home.

    Args:
        salvaged: The readable contents of the old home.
        author: The home's key.
        mode: Which peers must report before the node writes again: `WAIT_FOR_ALL` or
            `WAIT_FOR_ONE`.
        is_signed: Verifies the signature of an entry that an earlier repair set aside.

    Raises:
        StorageError: More than `SET_ASIDE_BYTES_MAX` would have to be set aside.
    """
    salvaged = salvaged.fitted()
    sent = sent_heights(salvaged)
    unsent: list[Entry] = []
    if not salvaged.is_damaged or salvaged.meta.get(META_BLOCKED):
        # These entries conflict with the peers' copy and were never sent, so they can be re-signed.
        own = salvaged.beyond_floors(author)
        unsent = [e for e in own if not may_be_replicated(e, sent)]
    log = _place_entries(salvaged, unsent)
    if orphans := _orphans(log, author, sent):
        log = _place_entries(salvaged, [*unsent, *orphans])
        unsent = [*unsent, *orphans]
    unsent += [entry for entry in log.left if entry.header.author == author]
    before, unreadable = earlier_set_aside(
        salvaged, {e.id for e in (*log.placed, *unsent)}, is_signed
    )
    unsent += before
    set_aside = encode_set_aside(unsent)
    if len(set_aside) > SET_ASIDE_BYTES_MAX:
        raise StorageError(
            f"{len(unsent)} unreplicated local log entries take {len(set_aside)} bytes, and a "
            f"repair can keep at most {SET_ASIDE_BYTES_MAX}",
            hint="keep a copy of the home, and join again with a new --home",
        )
    knows_others = len(log.ledger.members()) > 1 or salvaged.peers or sent != (0, 0)
    is_alone = not knows_others and not unreadable
    must_wait = bool(not is_alone or unsent)
    metas = {**salvaged.meta, META_MESH: salvaged.mesh_id, META_BLOCKED: b"", META_SET_ASIDE: b""}
    if META_STRANDED in metas:
        metas[META_REISSUED] = IN_DOUBT
    if must_wait:
        metas |= {META_RECOVER: mode, META_SET_ASIDE: set_aside if unsent else b""}
    records = records_of(salvaged, log.placed, author, metas)
    return RebuildResult(records, len(log.placed), len(unsent), unreadable, must_wait)


def _place_entries(salvaged: SalvagedHome, unsent: Iterable[Entry]) -> PlacedLog:
    log = PlacedLog(salvaged.empty_ledger())
    aside = {entry.id for entry in unsent}
    log.take(entry for entry in salvaged.entries if entry.id not in aside)
    return log


def _orphans(log: PlacedLog, author: NodeKey, sent: Sequence[int] | None) -> list[Entry]:
    """
    Return own unsent data entries, starting at the first whose grant was lost.

    They could never become valid as they are, but can be re-signed under another grant.
    """
    own = [e for e in log.placed if e.header.author == author and e.header.lane == LANE_DATA]
    lost = [
        entry.header.seq
        for entry in own
        if entry.header.leaf
        and not _is_kept(log.ledger, entry)
        and log.ledger.grant(entry.header.leaf) is None
        and not may_be_replicated(entry, sent)
    ]
    return [entry for entry in own if lost and entry.header.seq >= min(lost)]


def records_of(
    salvaged: SalvagedHome, placed: Sequence[Entry], author: NodeKey, metas: Mapping[str, bytes]
) -> tuple[Record, ...]:
    """Return all records of a repaired database: log, metadata, buffered writes, peers, proofs."""
    records: list[Record] = [
        PutEntry(n, entry, touched_by(data_of(entry)), own=entry.header.author == author)
        for n, entry in enumerate(placed, start=1)
    ]
    if has_boxes := any(map(is_encrypted, placed)):
        records.append(PutMeta(META_UNOPENED, b"1"))
    records += [PutPruning(salvaged.pruning, has_boxes)] if salvaged.pruning else []
    records += [PutMeta(key, value) for key, value in metas.items() if value]
    records += [PutPending(slot, data) for slot, data in salvaged.pending]
    records += [PutPeer(node, data) for node, data in salvaged.peers]
    records += [PutProof(*row) for row in salvaged.proofs]
    return tuple(records)


def earlier_set_aside(
    salvaged: SalvagedHome,
    stored_ids: set[bytes],
    is_signed: Callable[[Entry], bool],
    *,
    key: str = META_SET_ASIDE,
) -> tuple[list[Entry], int]:
    """
    Return the entries set aside by an unfinished earlier repair, and the unreadable count.

    If the saved list cannot be decoded, it counts as one more, and no entries are returned.
    """
    try:
        entries = decode_set_aside(salvaged.meta.get(key, encode_set_aside(())))
    except CapabilityError, CodecError:
        return [], salvaged.unreadable + 1
    good = [entry for entry in entries if entry.id not in stored_ids and is_signed(entry)]
    return good, salvaged.unreadable


def sent_heights(salvaged: SalvagedHome) -> tuple[int, int] | None:
    """Return the highest seq of each own lane that may have been sent to peers; None if unknown."""
    data = salvaged.meta.get("sent")
    if data is None:
        # These positions are persisted before the first entry is sent.
        return None if salvaged.is_damaged else (0, 0)
    try:
        value = decode(data, size_max=_SENT_BYTES_MAX)
    except CodecError:
        return None
    if not isinstance(value, tuple) or len(value) != 2:
        return None
    authority, own = value
    return (authority, own) if isinstance(authority, int) and isinstance(own, int) else None


def may_be_replicated(entry: Entry, sent: Sequence[int] | None) -> bool:
    """Whether a peer may have this own entry, given the result *sent* of `sent_heights`."""
    # If the sent positions are unreadable, assume that all was sent. The genesis defines the mesh.
    if sent is None or entry.header.kind == KIND_GENESIS:
        return True
    return entry.header.seq <= sent[entry.header.lane]
