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
    """Gives gossip read access to the stored lanes and their frontier."""

    entry_store: EntryStore
    mesh_id: bytes
    verifier: Verifier = ED25519
    frontier: Frontier = field(factory=Frontier)

    @property
    def version(self) -> int:
        """A counter, local to this process, that increases when the frontier changes."""
        return self.frontier.version

    def refresh(self) -> None:
        """Update the frontier for the lanes that may have changed."""
        if not self.entry_store.moved:
            return
        for author, lane in sorted(self.entry_store.moved):
            self.frontier.update(row_of(self.entry_store.ledger, author, lane))
        self.entry_store.moved.clear()

    def roots(self) -> tuple[bytes, bytes]:
        """Return the frontier's roots: over the authority lanes and over the data lanes."""
        return self.frontier.auth_root, self.frontier.data_root

    def rows(self, lane: int) -> Sequence[FrontierRow]:
        """Return the frontier's rows for one lane number, ascending by author."""
        return list(self.frontier.rows(lane))

    def rows_since(self, version: int) -> Sequence[FrontierRow]:
        """Return the rows changed after *version*, ascending by (lane, author)."""
        moved = self.frontier.rows_since(version)
        return sorted(moved, key=lambda row: (row.lane, row.author))

    def row(self, author: NodeKey, lane: int) -> FrontierRow:
        """Return the row of one lane; its `seq` is 0 if the lane is empty."""
        row = self.frontier.row(author, lane)
        return row or FrontierRow(author, lane, 0, self.mesh_id, b"")

    def own_heads(self, author: NodeKey) -> tuple[int, int]:
        """Return the lengths of an author's two lanes, including entries beyond the frontier."""
        # Called for every input, so the loop is unrolled.
        ledger = self.entry_store.ledger
        authority = ledger.lane(author, LANE_AUTHORITY)
        data = ledger.lane(author, LANE_DATA)
        return (
            authority.height if authority is not None else 0,
            data.height if data is not None else 0,
        )

    def _id_at(self, author: NodeKey, lane: int, seq: int) -> bytes | None:
        """Return the id at *seq* on the selected branch, else on the first stored; or None."""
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
            off_main or (author_log.at(seq) if seq in on_main else None) or None
            for seq, off_main in zip(seqs, branch, strict=True)
        ]

    def _forwardable(self, n: int) -> Entry | None:
        """
        Return entry *n* for a peer; None if unavailable or forged.

        The signature is checked first if the entry came from a loan that is not verified yet.
        """
        try:
            entry = self.entry_store.read(n)
        except NotHereYet:
            return None
        if n <= self.entry_store.unverified_n:
            try:
                self.verifier.check(entry, self.mesh_id)
            except CapabilityError:
                return None
        return entry

    def read_range(
        self, author: NodeKey, lane: int, first: int, last: int, bytes_max: int
    ) -> Sequence[bytes]:
        """
        Return a lane's encoded entries *first* to *last*, for a peer.

        The result stops at the frontier, and at *bytes_max* unless it would be empty.
        """
        encoded: list[bytes] = []
        size = 0
        first, last = max(first, 1), min(last, self.row(author, lane).seq)
        last = min(last, first + _ENTRIES_AT_ONCE_MAX - 1)
        for entry_id in self._ids_at(author, lane, range(first, last + 1)):
            if entry_id is None:
                break
            entry = self._forwardable(self.entry_store.table.number[entry_id])
            if entry is None or entry.is_blanked:
                break
            data = entry.encode()
            if encoded and size + len(data) > bytes_max:
                break
            encoded.append(data)
            size += len(data)
        return encoded

    def header_at(self, author: NodeKey, lane: int, seq: int) -> SignedHeader | None:
        """Return the signed header at *seq* of a lane, or None."""
        entry_id = self._id_at(author, lane, seq)
        return None if entry_id is None else self.signed_header(author, lane, entry_id)

    def signed_header(self, author: NodeKey, lane: int, entry_id: bytes) -> SignedHeader | None:
        """Return the signed header with this entry id, from the log or a stored fork proof."""
        n = self.entry_store.table.number.get(entry_id)
        if n is not None:
            entry = self._forwardable(n)
            return None if entry is None else entry.signed_header
        author_log = self.entry_store.ledger.lane(author, lane)
        return author_log.witness(entry_id) if author_log is not None else None

    def entries_by_id(self, ids: Sequence[bytes], bytes_max: int) -> Sequence[bytes]:
        """Return the stored entries among *ids*, encoded, up to about *bytes_max* in total."""
        encoded: list[bytes] = []
        size = 0
        for entry_id in ids:
            n = self.entry_store.table.number.get(entry_id)
            entry = None if n is None else self._forwardable(n)
            if entry is None or entry.is_blanked:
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
        """
        Return the encoded grant chain from the genesis to this grant.

        Empty if any part of it is not stored.
        """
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
        """Return the encoded entry in which the inviter pinned the join of *grant_id*, if any."""
        pin_id = self.entry_store.ledger.join_keys.confirmation(grant_id)
        n = self.entry_store.table.number.get(pin_id) if pin_id is not None else None
        return () if n is None else (self.entry_store.read(n).encode(),)

    def heads_of(self, author: NodeKey) -> tuple[SignedHeader | None, SignedHeader | None]:
        """Return the signed headers of the heads of an author's two lanes."""
        authority, data = (
            self.header_at(author, lane, self.row(author, lane).seq)
            for lane in (LANE_AUTHORITY, LANE_DATA)
        )
        return authority, data

    def floor(self, author: NodeKey, lane: int) -> int:
        """Return the seq up to which a lane is pruned, or 0."""
        return self.entry_store.ledger.floor((author, lane))

    def end(self, author: NodeKey, lane: int) -> int | None:
        """Return the seq at which a lane ended, or None."""
        return self.entry_store.ledger.end(author, lane)

    def holds(self, author: NodeKey, lane: int, seq: int, entry_id: bytes) -> bool:
        """Whether this entry is stored on any branch. Seq 0 matches the mesh id."""
        if seq == 0:
            return entry_id == self.mesh_id
        author_log = self.entry_store.ledger.lane(author, lane)
        return author_log is not None and author_log.holds(seq, entry_id)

    def awaits(self, row: FrontierRow) -> bool:
        """Whether a pin selects this head of a forked lane, but the entry is not stored yet."""
        return self.entry_store.ledger.awaits(row.author, row.lane, row.seq, row.head)

    def expect(self, ids: Sequence[bytes]) -> None:
        """Accept these entries of a selected branch on arrival, even if their lane is full."""
        self.entry_store.expect(ids)
