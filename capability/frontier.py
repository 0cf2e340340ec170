"""
The frontier: how much of each lane is stored, as a two-level Merkle tree.

Each lane number has its own tree of 256 buckets, chosen by the author's first byte. A bucket holds
encoded rows sorted by author. Equal roots imply equal rows. A changed row marks its bucket dirty,
and computing the root rehashes only dirty buckets: O(rows in the bucket) + 8 KiB of hashing.

Source: docs/development/formats/state.md §Frontier root.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.entry import LANE_AUTHORITY, LANE_DATA
from capability.ids import DOMAIN_FRONTIER, DOMAIN_PROOF, NodeKey, digest
from capability.lane import LaneKey
from capability.ledger import Ledger
from crdt.classes import statically_frozen
from crdt.codec import encode

__all__ = ["BUCKETS", "Frontier", "FrontierRow", "proof_digest", "row_of"]

BUCKETS: Final = 256
_EMPTY: Final = bytes(32)

#: The wire form of a row; the lane number is sent once for all rows.
type RowValue = tuple[NodeKey, int, bytes, bytes]


@statically_frozen
class FrontierRow:
    """
    The head of one lane: its *seq*, entry id, and a hash of the proof if it forked.

    A forked lane is covered up to the pinned tip, or else up to the last entry before the fork.
    """

    author: NodeKey
    lane: int
    seq: int
    head: bytes
    proof: bytes

    def value(self) -> RowValue:
        """The wire form: [author, seq, head, proof]."""
        return (self.author, self.seq, self.head, self.proof)

    @property
    def is_empty(self) -> bool:
        """Whether the lane has nothing to replicate; the Merkle root omits such lanes."""
        return not self.seq and not self.proof


def proof_digest(proof: tuple[bytes, ...]) -> bytes:
    """Hash the ids of the two entries that prove a fork; b"" if there are none."""
    if not proof:
        return b""
    assert len(proof) == 2, "a proof has two halves"
    assert proof[0] < proof[1], "a proof is ascending"
    return digest(DOMAIN_PROOF, proof[0] + proof[1])


def row_of(ledger: Ledger, author: NodeKey, lane: int) -> FrontierRow:
    """Return the head that peers must replicate of a lane; seq 0 if there is none. Cost: O(1)."""
    covered = ledger.covered(author, lane)
    if covered is None:
        return FrontierRow(author, lane, 0, ledger.mesh_id, b"")
    seq, head, proof = covered
    return FrontierRow(author, lane, seq, head, proof_digest(proof))


class _Tree:
    """A Merkle tree over the heads of all authority lanes, or of all data lanes."""

    __slots__ = ("_buckets", "_dirty", "_hashes", "_root")

    def __init__(self) -> None:
        self._buckets: list[dict[NodeKey, FrontierRow]] = [{} for _ in range(BUCKETS)]
        self._hashes = [_EMPTY] * BUCKETS
        self._dirty: set[int] = set()
        self._root = b""

    def put(self, row: FrontierRow) -> None:
        index = row.author[0]
        if row.is_empty:
            self._buckets[index].pop(row.author, None)
        else:
            self._buckets[index][row.author] = row
        self._dirty.add(index)
        self._root = b""

    def get(self, author: NodeKey) -> FrontierRow | None:
        return self._buckets[author[0]].get(author)

    def rows(self) -> Iterator[FrontierRow]:
        for bucket in self._buckets:
            for author in sorted(bucket):
                yield bucket[author]

    def bucket_hashes(self) -> tuple[bytes, ...]:
        for index in sorted(self._dirty):
            bucket = self._buckets[index]
            rows = b"".join(encode(bucket[author].value()) for author in sorted(bucket))
            self._hashes[index] = digest(DOMAIN_FRONTIER, rows) if bucket else _EMPTY
        self._dirty.clear()
        return tuple(self._hashes)

    def root(self) -> bytes:
        if not self._root:
            self._root = digest(DOMAIN_FRONTIER, b"".join(self.bucket_hashes()))
        return self._root


class Frontier:
    """
    The heads of all stored lanes, their two Merkle roots, and when each head last changed.

    `version` counts local changes and is meaningless to a peer.
    """

    __slots__ = ("_changed_at", "_removed", "_trees", "version")

    def __init__(self) -> None:
        self.version = 0
        self._trees = {LANE_AUTHORITY: _Tree(), LANE_DATA: _Tree()}
        # The version of each row's last change, in ascending order: a changed row moves to the end.
        self._changed_at: dict[LaneKey, int] = {}
        # Removed rows, which must be reported to peers that knew them.
        self._removed: dict[LaneKey, FrontierRow] = {}

    def __len__(self) -> int:
        return len(self._changed_at) - len(self._removed)

    def update(self, row: FrontierRow) -> bool:
        """Record a lane's head, and return whether it changed. Cost: O(1)."""
        before = self.row(row.author, row.lane)
        if before == row or (before is None and row.is_empty):
            return False
        key = (row.author, row.lane)
        if row.is_empty:
            self._removed[key] = row
        else:
            self._removed.pop(key, None)
        self._trees[row.lane].put(row)
        self.version += 1
        self._changed_at.pop(key, None)
        self._changed_at[key] = self.version
        return True

    def row(self, author: NodeKey, lane: int) -> FrontierRow | None:
        """Return the head of *author*'s authority lane (0) or data lane (1), if it has one."""
        return self._trees[lane].get(author)

    def rows(self, lane: int) -> Iterator[FrontierRow]:
        """Yield the heads of all authority lanes (0) or data lanes (1), sorted by author."""
        return self._trees[lane].rows()

    def rows_since(self, version: int) -> list[FrontierRow]:
        """
        Return the heads changed after *version*, newest first; a removed lane's is empty.

        Cost: O(rows returned).
        """
        rows = []
        for (author, lane), changed_at in reversed(self._changed_at.items()):
            if changed_at <= version:
                break
            row = self.row(author, lane) or self._removed.get((author, lane))
            assert row is not None, "a changed row is present or removed"
            rows.append(row)
        return rows

    def bucket_hashes(self, lane: int) -> tuple[bytes, ...]:
        """Return the Merkle tree's 256 bucket hashes, to find which logs differ from a peer's."""
        return self._trees[lane].bucket_hashes()

    @property
    def auth_root(self) -> bytes:
        """The Merkle root over the heads of the authority lanes."""
        return self._trees[LANE_AUTHORITY].root()

    @property
    def data_root(self) -> bytes:
        """The Merkle root over the heads of the data lanes."""
        return self._trees[LANE_DATA].root()
