"""
The replica's read side for peers: frontier rows, entry ranges, headers and fork proofs.

`Serving` implements the `ReplicaPort` that gossip uses. It never serves more than the required set.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from capability.entry import LANE_AUTHORITY, LANE_DATA, Entry, SignedHeader
from capability.errors import CapabilityError
from capability.frontier import Frontier, FrontierRow, row_of
from capability.ids import NodeKey
from capability.verifier import ED25519, Verifier
from crdt.classes import define, field
from mesh.core.errors import NotHereYet
from mesh.replica.state.entry_store import EntryStore

#: Entries looked up per read, whatever a peer requests. The byte budget usually ends a read first.
_ENTRIES_AT_ONCE_MAX: Final = 4_096


@define
class Serving:
    """Serves the log to peers, with one frontier row (the known head) for each author's log."""

    entry_store: EntryStore
    mesh_id: bytes
    notary: Verifier = ED25519
    frontier: Frontier = field(factory=Frontier)

    @property
    def version(self) -> int:
        """A counter, local to this process, that increases when a frontier row changes."""
        return self.frontier.version

    def refresh(self) -> None:
        """Update the frontier rows of the logs that may have changed."""
        if not self.entry_store.moved:
            return
        for author, lane in sorted(self.entry_store.moved):
            self.frontier.update(row_of(self.entry_store.ledger, author, lane))
        self.entry_store.moved.clear()

    def roots(self) -> tuple[bytes, bytes]:
        """Return the frontier's root hashes: of all authority logs, and of all data logs."""
        return self.frontier.auth_root, self.frontier.data_root

    def rows(self, lane: int) -> Sequence[FrontierRow]:
        """Return the frontier rows of all authority logs, or all data logs, ascending by author."""
        return list(self.frontier.rows(lane))

    def rows_since(self, version: int) -> Sequence[FrontierRow]:
        """Return the frontier rows that changed after *version*, ascending by (lane, author)."""
        moved = self.frontier.rows_since(version)
        return sorted(moved, key=lambda row: (row.lane, row.author))

    def row(self, author: NodeKey, lane: int) -> FrontierRow:
        """Return the frontier row of one log. Its seq is 0 if no entry is stored."""
        row = self.frontier.row(author, lane)
        return row or FrontierRow(author, lane, 0, self.mesh_id, b"")

    def own_heads(self, author: NodeKey) -> tuple[int, int]:
        """Return the lengths of an author's two logs, including entries beyond the frontier."""
        # Called for every input, so the loop is unrolled.
        ledger = self.entry_store.ledger
        authority, data = ledger.lane(author, LANE_AUTHORITY), ledger.lane(author, LANE_DATA)
        return (
            authority.height if authority is not None else 0,
            data.height if data is not None else 0,
        )

    def _id_at(self, author: NodeKey, lane: int, seq: int) -> bytes | None:
        """Return the entry id at *seq* on the frontier's branch, else on the first branch."""
        return self._ids_at(author, lane, (seq,))[0]

    def _ids_at(self, author: NodeKey, lane: int, seqs: Sequence[int]) -> list[bytes | None]:
        author_log = self.entry_store.ledger.lane(author, lane)
        if author_log is None:
            return [None] * len(seqs)
        path = self.entry_store.ledger.pinned(author, lane)
        on_main = range(1, len(author_log) + 1)
        # A peer following a branch requests only a few headers at a time, so look each one up.
        branch = [path.beyond_trunk(seq) if path is not None else None for seq in seqs]
        return [
            off_main or (author_log.at(seq) if seq in on_main else None)
            for seq, off_main in zip(seqs, branch, strict=True)
        ]

    def _forwardable(self, n: int) -> Entry | None:
        """Return an entry that may be forwarded. Unverified bootstrap entries are checked first."""
        try:
            entry = self.entry_store.read(n)
        except NotHereYet:
            return None
        if n <= self.entry_store.unverified_n:
            try:
                self.notary.check(entry, self.mesh_id)
            except CapabilityError:
                return None
        return entry

    def read_range(
        self, author: NodeKey, lane: int, first: int, last: int, bytes_max: int
    ) -> Sequence[bytes]:
        """Return one log's encoded entries first..last, as far as frontier and budget allow."""
        encoded: list[bytes] = []
        size = 0
        first, last = max(first, 1), min(last, self.row(author, lane).seq)
        last = min(last, first + _ENTRIES_AT_ONCE_MAX - 1)
        for entry_id in self._ids_at(author, lane, range(first, last + 1)):
            if entry_id is None:
                break
            entry = self._forwardable(self.entry_store.table.number[entry_id])
            if entry is None:
                break
            data = entry.encode()
            if encoded and size + len(data) > bytes_max:
                break
            encoded.append(data)
            size += len(data)
        return encoded

    def header_at(self, author: NodeKey, lane: int, seq: int) -> SignedHeader | None:
        """Return the signed header at *seq*."""
        entry_id = self._id_at(author, lane, seq)
        return None if entry_id is None else self.signed_header(author, lane, entry_id)

    def signed_header(self, author: NodeKey, lane: int, entry_id: bytes) -> SignedHeader | None:
        """Return the header of a stored entry, or of one half of a stored fork proof."""
        n = self.entry_store.table.number.get(entry_id)
        if n is not None:
            entry = self._forwardable(n)
            return None if entry is None else entry.signed_header
        author_log = self.entry_store.ledger.lane(author, lane)
        return author_log.witness(entry_id) if author_log is not None else None

    def entries_by_id(self, ids: Sequence[bytes], bytes_max: int) -> Sequence[bytes]:
        """Return the stored entries among *ids*, encoded and in order, within the budget."""
        encoded: list[bytes] = []
        size = 0
        for entry_id in ids:
            n = self.entry_store.table.number.get(entry_id)
            entry = None if n is None else self._forwardable(n)
            if entry is None:
                continue
            data = entry.encode()
            if encoded and size + len(data) > bytes_max:
                break
            encoded.append(data)
            size += len(data)
        return encoded

    def fork_proof(self, author: NodeKey, lane: int) -> tuple[SignedHeader, SignedHeader] | None:
        """Return the canonical pair of conflicting headers that proves this log has forked."""
        author_log = self.entry_store.ledger.lane(author, lane)
        if author_log is None or not author_log.proof:
            return None
        first, second = (self.signed_header(author, lane, half) for half in author_log.proof)
        # A proof has both headers, but unverified bootstrap data may have forged ones.
        return None if first is None or second is None else (first, second)

    def chain_of(self, grant_id: bytes) -> tuple[bytes, ...]:
        """Return the encoded chain from the genesis to this grant; empty if it is unknown."""
        chain: list[bytes] = []
        leaf = grant_id
        while leaf:
            n = self.entry_store.table.number.get(leaf)
            if n is None:
                return ()
            entry = self.entry_store.read(n)
            chain.append(entry.encode())
            leaf = entry.header.leaf
        genesis = self.entry_store.table.number.get(self.mesh_id)
        if genesis is None:
            return ()
        return (self.entry_store.read(genesis).encode(), *reversed(chain))

    def pin_of(self, grant_id: bytes) -> tuple[bytes, ...]:
        """Return the encoded entry in which the inviter confirmed this grant's join, if any."""
        pin_id = self.entry_store.ledger.join_keys.confirmation(grant_id)
        n = self.entry_store.table.number.get(pin_id) if pin_id is not None else None
        return () if n is None else (self.entry_store.read(n).encode(),)

    def heads_of(self, author: NodeKey) -> tuple[SignedHeader | None, SignedHeader | None]:
        """Return the signed headers of the last stored entries in the author's two logs."""
        authority, data = (
            self.header_at(author, lane, self.row(author, lane).seq)
            for lane in (LANE_AUTHORITY, LANE_DATA)
        )
        return authority, data

    def end(self, author: NodeKey, lane: int) -> int | None:
        """Return the last seq of a log that accepts no more entries; None if it is open."""
        return self.entry_store.ledger.end(author, lane)

    def holds(self, author: NodeKey, lane: int, seq: int, entry_id: bytes) -> bool:
        """Whether this exact entry is stored on any branch. True for the predecessor of seq 1."""
        if seq == 0:
            return entry_id == self.mesh_id
        author_log = self.entry_store.ledger.lane(author, lane)
        return author_log is not None and author_log.holds(seq, entry_id)

    def awaits(self, row: FrontierRow) -> bool:
        """Whether another entry confirms (pins) the row's last entry, which is not stored yet."""
        return self.entry_store.ledger.awaits(row.author, row.lane, row.seq, row.head)

    def expect(self, ids: Sequence[bytes]) -> None:
        """Accept these entries, which a pin confirms, even though their log is full."""
        self.entry_store.expect(ids)
