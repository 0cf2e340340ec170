"""
The frontier: how much of each author's log (lane) is stored, as a two-level Merkle tree.

Each lane number has its own tree of 256 buckets, chosen by the author's first byte. A bucket holds
encoded rows sorted by author. Equal roots imply equal rows. A changed row marks its bucket dirty,
and computing the root rehashes only dirty buckets: O(rows in the bucket) + 8 KiB of hashing.

Source: docs/internals/formats/state.md §Frontier root.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, TypeAlias

from capability.entry import LANE_AUTHORITY, LANE_DATA
from capability.ids import DOMAIN_FRONTIER, DOMAIN_PROOF, NodeKey, digest
from capability.lane import LaneKey
from capability.ledger import Ledger
from crdt.classes import frozen
from crdt.codec import encode

__all__ = ["BUCKETS", "Frontier", "FrontierRow", "proof_digest", "row_of"]

BUCKETS: Final = 256
_EMPTY: Final = bytes(32)

#: The wire form of a row; the lane number is sent once for all rows.
RowValue: TypeAlias = tuple[NodeKey, int, bytes, bytes]


@frozen
class FrontierRow:
    """
    How far one author's log is stored: the position and id of its last entry.

    If the author signed conflicting histories, *proof* is a hash of the evidence. The entry is then
    the last of the history that a member with authority over the author signed as seen, or, failing
    that, the last before the conflict.
    """

    author: NodeKey
    lane: int
    seq: int
    head: bytes
    proof: bytes

    def value(self) -> RowValue:
        """
        Return the log's last entry as sent to peers: [author, position, id, proof].

        *proof* is empty unless the author has signed two conflicting entries.
        """
        return (self.author, self.seq, self.head, self.proof)

    @property
    def is_empty(self) -> bool:
        """Whether the author's log has nothing to replicate; the Merkle root omits such logs."""
        return not self.seq and not self.proof


def proof_digest(proof: tuple[bytes, ...]) -> bytes:
    """Hash the ids of the two conflicting entries that prove a log has forked; b"" if none."""
    if not proof:
        return b""
    assert len(proof) == 2, "a proof has two halves"
    assert proof[0] < proof[1], "a proof is ascending"
    return digest(DOMAIN_PROOF, proof[0] + proof[1])


def row_of(ledger: Ledger, author: NodeKey, lane: int) -> FrontierRow:
    """
    Return the last entry of an author's log that peers must replicate. Cost: O(1).

    The result has position 0 if there is nothing to replicate.
    """
    covered = ledger.covered(author, lane)
    if covered is None:
        return FrontierRow(author, lane, 0, ledger.mesh_id, b"")
    seq, head, proof = covered
    return FrontierRow(author, lane, seq, head, proof_digest(proof))


class _Tree:
    """
    A Merkle tree over the last log entry of each author, to compare replicas cheaply.

    Authors keep permission changes and data writes in separate logs, and each type has its own
    tree.
    """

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
    A version vector: the last stored entry of every author's logs, with Merkle roots.

    Each author has one log of permission changes and one of data writes, and each type has its own
    root. `version` counts local changes, records when each log last changed, and is meaningless to
    a peer.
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
        """Record the last entry of one author's log, and return whether it changed. Cost: O(1)."""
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
        """Return *author*'s last stored permission change (*lane* 0) or data write (1), if any."""
        return self._trees[lane].get(author)

    def rows(self, lane: int) -> Iterator[FrontierRow]:
        """Yield each author's latest permission change (*lane* 0) or data write (1), sorted."""
        return self._trees[lane].rows()

    def rows_since(self, version: int) -> list[FrontierRow]:
        """
        Return the last entry of each log that changed after the local counter *version*.

        The newest change comes first, and a removed log appears as empty. Cost: O(logs returned).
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
        """The Merkle root over the last entry of each author's log of grants and revocations."""
        return self._trees[LANE_AUTHORITY].root()

    @property
    def data_root(self) -> bytes:
        """The Merkle root over the last entry of each author's log of changes to tree items."""
        return self._trees[LANE_DATA].root()
