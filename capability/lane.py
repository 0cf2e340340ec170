"""
Lanes: one author's hash-chained log, with its branches and the evidence of any fork.

The branch that arrived first is the main chain and takes 44 bytes per entry. All other entries are
branch entries. Which branch is the main chain depends on arrival order, so no input to a verdict
depends on it: `fork_seq`, `proof` and paths are functions of the set of stored entries and proofs.

The ledger decides where a lane ends. `BRANCH_ENTRIES_MAX` limits the stored entries of a forked
lane that have no effect.

Source: docs/development/formats/log.md, rules 2 and 9.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Iterator
from enum import Enum, auto
from typing import Final

from capability.entry import Entry, Header, SignedHeader
from capability.ids import ID_BYTES, NodeKey
from capability.lane_prefix import KeptPrefix, LanePrefix
from crdt.classes import frozen

__all__ = [
    "BRANCH_ENTRIES_MAX",
    "PROOFS_WAITING_MAX",
    "Lane",
    "LaneKey",
    "Path",
    "Placement",
]

#: Stored entries per lane that are at or after its fork and on no pinned branch; an estimate for a
#: copied home that ran for a day. No verdict depends on which of them are kept.
BRANCH_ENTRIES_MAX: Final = 4096
#: Fork proofs per lane whose prev is not stored yet. Those with the lowest seqs are kept.
PROOFS_WAITING_MAX: Final = 4

#: A lane's author and number.
type LaneKey = tuple[NodeKey, int]

#: The timestamp before seq 1, lower than any real one.
_BEFORE_ALL: Final = -1


class Placement(Enum):
    """Where a received entry fits in its author's hash-chained log: next, duplicate, fork, etc."""

    #: It continues the main chain.
    NEXT = auto()
    #: Its prev is stored, but is not the end of the main chain.
    BRANCH = auto()
    HELD = auto()
    #: It is at or below the lane's floor, and the pruning did not keep it.
    PRUNED = auto()
    #: No entry is stored at the seq of its prev.
    GAP = auto()
    #: A different entry is stored at the seq of its prev.
    MISMATCH = auto()
    #: Its timestamp is not later than its prev's: permanently rejected.
    STALE = auto()
    #: The lane has ended, or has too many entries outside its selected branch: the entry is stored
    #: only if it was requested.
    FULL = auto()
    #: No stored grant chain leads to its author yet.
    UNINTRODUCED = auto()
    #: The genesis of another mesh: permanently rejected.
    FOREIGN = auto()


@frozen
class Path:
    """The chain ending at the tip (*seq*, *id*): the main chain up to *trunk*, then *branch*."""

    seq: int
    id: bytes
    trunk: int
    #: Ascending, the tip last.
    branch: tuple[bytes, ...]
    off_main: frozenset[bytes]

    def beyond_trunk(self, seq: int) -> bytes | None:
        """Return the entry id at position *seq* in the forked-off part of this branch, or None."""
        return self.branch[seq - self.trunk - 1] if self.trunk < seq <= self.seq else None


class Lane:
    """
    The stored entries of one lane, with any forked branches. Add them in chain order.

    The *main chain* is the branch that this node received first.
    """

    __slots__ = (
        "_base",
        "_before",
        "_earlier",
        "_hlcs",
        "_ids",
        "_leaf_numbers",
        "_leaves",
        "_leaves_known",
        "_length",
        "_tip",
        "_tip_hlc",
        "_waiting",
        "_witnesses",
        "branches",
        "floor",
        "fork_seq",
        "height",
        "proof",
    )

    #: Entries off the main chain: id → (seq, prev, hlc, leaf).
    branches: dict[bytes, tuple[int, bytes, int, bytes]]
    #: The lowest seq at which two chained entries are known.
    fork_seq: int | None
    #: The two lowest ids at `fork_seq`; empty if there is no fork.
    proof: tuple[bytes, ...]
    #: The highest stored seq.
    height: int
    #: The seq up to which a pruning has settled the lane. Entries below it may be missing.
    floor: int

    def __init__(self, base: bytes, floor: int = 0) -> None:
        """Start an empty lane. *base*, the mesh id, is the prev of its first entry."""
        self._base = base
        self.floor = floor
        self._earlier: LanePrefix | None = None
        # The length of the main chain, and how many of its first entries are not in `_ids`, `_hlcs`
        # and `_leaves`. Those entries are pruned, or read from `_earlier`.
        self._length = 0
        self._before = 0
        self._ids = bytearray()
        self._hlcs = array("Q")
        # A lane cites few distinct grants, so each is stored as an index.
        self._leaves = array("I")
        self._leaf_numbers: dict[bytes, int] = {}
        self._leaves_known: list[bytes] = []
        self._tip = base
        self._tip_hlc = _BEFORE_ALL
        self._waiting: list[tuple[SignedHeader, SignedHeader]] = []
        self._witnesses: dict[bytes, SignedHeader] = {}
        self.branches = {}
        self.fork_seq = None
        self.proof = ()
        self.height = 0

    @classmethod
    def of_genesis(cls, mesh_id: bytes, hlc: int, floor: int = 0) -> Lane:
        """Return the founder's lane, holding only the genesis."""
        # No entry has an empty prev, so with an empty base nothing else fits at seq 1. The same
        # key's genesis for another mesh is therefore not a fork.
        lane = cls(b"", floor)
        lane.keep(1, mesh_id, hlc, b"")
        return lane

    @classmethod
    def ending_with(cls, base: bytes, tip: Entry, earlier: LanePrefix, floor: int = 0) -> Lane:
        """Restore an unforked lane from its last entry, reading older ones from *earlier*."""
        lane = cls(base, floor)
        lane._earlier = earlier
        lane._length = lane._before = tip.header.seq - 1
        lane._append(tip.id, tip.header.hlc, tip.header.leaf)
        return lane

    def keep(self, seq: int, entry_id: bytes, hlc: int, leaf: bytes) -> None:
        """Store the genesis, or the next entry that a pruning has kept, skipping pruned ones."""
        assert self._length < seq and not self._hlcs, f"entry {seq} after {self._length}"
        if self._earlier is None and self.floor:
            self._earlier = KeptPrefix()
        if seq >= self.floor:
            self._length = self._before = seq - 1
            self._append(entry_id, hlc, leaf)
        else:
            assert isinstance(self._earlier, KeptPrefix)
            self._earlier.append(seq, entry_id, hlc, leaf)
            self._length = self._before = self.height = seq
            self._tip = entry_id
            self._tip_hlc = hlc

    def first_from(self, seq: int) -> int:
        """Return the least seq from *seq* on whose entry is not pruned."""
        if seq >= self.floor:
            return seq
        kept = None if self._earlier is None else self._earlier.first_from(seq)
        return self.floor if kept is None else kept

    def is_pruned(self, seq: int) -> bool:
        return 0 < seq < self.floor and self.first_from(seq) != seq

    def seqs(self, first: int, last: int) -> Iterator[int]:
        """Yield the seqs from *first* to *last*, except those of pruned entries."""
        while (first := self.first_from(first)) <= last:
            yield first
            first += 1

    def seqs_backwards(self) -> Iterator[int]:
        """Yield the stored seqs of the main chain, the last first."""
        yield from range(self._length, self.floor, -1)
        yield from reversed([*self.seqs(1, min(self.floor, self._length))])

    def page_out(self, seq: int, earlier: LanePrefix) -> None:
        """
        Drop the log's entries up to *seq* from memory; they are then read from *earlier*.

        The last entry always stays in memory.
        """
        count = min(seq, self._length - 1) - self._before
        if count > 0:
            del self._ids[: count * ID_BYTES], self._hlcs[:count], self._leaves[:count]
            self._before = self._before + count
            self._earlier = earlier

    @property
    def is_plain(self) -> bool:
        """Whether this lane is a single chain with no known fork."""
        return self.fork_seq is None and not self.branches and not self._waiting

    def cited_earlier(self, leaf: bytes) -> Iterable[int]:
        """Return the seqs of the entries, no longer in memory, that cite the grant *leaf*."""
        return () if self._earlier is None else self._earlier.citing(leaf)

    def __len__(self) -> int:
        """Return the number of entries in the log; if it forked, in the branch received first."""
        return self._length

    @property
    def tip(self) -> tuple[int, bytes]:
        """The last (seq, id) of the main chain; seq 0 with the mesh id while it is empty."""
        return self._length, self._tip

    @property
    def stamp(self) -> int:
        """The timestamp of the log's last entry; if it forked, of the branch received first."""
        return self._tip_hlc

    def at(self, seq: int) -> bytes:
        """Return the main chain's id at *seq*, the base for seq 0, or b"" if it is pruned."""
        if seq == 0:
            return self._base
        assert 0 < seq <= self._length, f"seq {seq} of {self._length}"
        if (at := seq - self._before) > 0:
            return bytes(self._ids[(at - 1) * ID_BYTES : at * ID_BYTES])
        assert self._earlier is not None
        return b"" if self.is_pruned(seq) else self._earlier.entry(seq)[0]

    def facts(self, seq: int) -> tuple[int, bytes]:
        """Return the timestamp and grant id of entry *seq* in the log's first-received branch."""
        if (at := seq - self._before) > 0:
            return self._hlcs[at - 1], self._leaves_known[self._leaves[at - 1]]
        assert self._earlier is not None
        return self._earlier.entry(seq)[1:]

    def holds(self, seq: int, entry_id: bytes) -> bool:
        """Whether any branch of this log has the entry *entry_id* at position *seq*. Cost: O(1)."""
        if 0 < seq <= self._length and self.at(seq) == entry_id != b"":
            return True
        branch = self.branches.get(entry_id)
        return branch is not None and branch[0] == seq

    def stored_from(self, seq: int) -> Iterator[tuple[int, bytes]]:
        """Yield the (seq, id) on all branches from *seq* on, ascending. Cost: O(yielded)."""
        off_main: dict[int, list[bytes]] = {}
        for entry_id, (branch_seq, *_) in self.branches.items():
            off_main.setdefault(branch_seq, []).append(entry_id)
        for position in self.seqs(max(seq, 1), self.height):
            ids = off_main.get(position, [])
            if position <= self._length:
                ids = [*ids, self.at(position)]
            yield from ((position, entry_id) for entry_id in sorted(ids))

    def place(self, header: Header, entry_id: bytes) -> Placement:
        """Return whether an entry would extend, fork or not fit this log. Cost: O(1)."""
        if header.prev == self._tip and header.seq == self._length + 1:
            return Placement.NEXT if header.hlc > self._tip_hlc else Placement.STALE
        if self.holds(header.seq, entry_id):
            return Placement.HELD
        if header.seq <= self.floor:
            return Placement.PRUNED
        before = self._stamp(header.seq - 1, header.prev)
        if before is None:
            return Placement.GAP if header.seq - 1 > self.height else Placement.MISMATCH
        return Placement.STALE if header.hlc <= before else Placement.BRANCH

    def count_off_path(self, path: Path | None) -> int:
        """Count the entries from the fork on that are not on the branch *path*. Cost: O(1)."""
        if self.fork_seq is None:
            return 0
        stored = len(self.branches) + max(self._length - self.fork_seq + 1, 0)
        return stored if path is None else stored - (path.seq - self.fork_seq + 1)

    def lacks(self, seq: int) -> bool:
        """Whether *seq* is beyond the last stored entry."""
        return seq > self.height

    def add(self, header: Header, entry_id: bytes) -> None:
        """Store an entry that `place` classified as NEXT or BRANCH. Cost: O(1)."""
        if header.prev == self._tip and header.seq == self._length + 1:
            self._append(entry_id, header.hlc, header.leaf)
            if header.seq == self.fork_seq:
                self._note_fork(header.seq, (entry_id,))
        else:
            self.branches[entry_id] = (header.seq, header.prev, header.hlc, header.leaf)
            self.height = max(self.height, header.seq)
            # An entry past the end of the main chain only extends a branch whose fork is known.
            if header.seq <= self._length:
                self._note_fork(header.seq, (entry_id,))
        self._witnesses.pop(entry_id, None)
        if self._waiting:
            self._retry_proofs()

    def add_proof(self, first: SignedHeader, second: SignedHeader) -> bool:
        """
        Store evidence that this log has forked: two signed headers with the same predecessor.

        The entries themselves need not be stored. If the predecessor is missing, the evidence is
        buffered until it arrives.

        Returns:
            Whether the fork was recorded. False if the evidence was buffered, or if a header's
            timestamp is not later than the predecessor's.
        """
        if first.header.seq <= self.floor:
            return False
        before = self._stamp(first.header.seq - 1, first.header.prev)
        if before is None:
            if (first, second) not in self._waiting:
                self._waiting.append((first, second))
                self._waiting.sort(key=lambda pair: (pair[0].header.seq, pair[0].id, pair[1].id))
                del self._waiting[PROOFS_WAITING_MAX:]
            return False
        if min(first.header.hlc, second.header.hlc) <= before:
            return False
        self._note_fork(first.header.seq, (first.id, second.id))
        for witness in (first, second):
            if witness.id in self.proof and not self.holds(witness.header.seq, witness.id):
                self._witnesses[witness.id] = witness
        return True

    def witness(self, entry_id: bytes) -> SignedHeader | None:
        """Return a signed header that proves this log forked, if its full entry is not stored."""
        return self._witnesses.get(entry_id)

    def path(self, seq: int, entry_id: bytes) -> Path | None:
        """Return the branch of this log that ends with an entry, or None. Cost: O(branch)."""
        if not self.holds(seq, entry_id):
            return None
        off_main = []
        position = seq
        current_id = entry_id
        while (branch := self.branches.get(current_id)) is not None:
            off_main.append(current_id)
            position = position - 1
            current_id = branch[1]
        return Path(seq, entry_id, position, tuple(reversed(off_main)), frozenset(off_main))

    def is_on(self, path: Path, seq: int, entry_id: bytes) -> bool:
        """Whether a stored entry lies on the branch *path* of this log. Cost: O(1)."""
        if entry_id in path.off_main:
            return True
        return 0 < seq <= path.trunk and self.at(seq) == entry_id

    def along(self, path: Path, first: int, last: int) -> Iterator[bytes]:
        """Yield the ids of entries *first* to *last* on a log's branch. Cost: O(ids + branch)."""
        for seq in self.seqs(max(first, 1), min(last, path.trunk)):
            yield self.at(seq)
        for entry_id in path.off_main:
            if first <= self.branches[entry_id][0] <= last:
                yield entry_id

    @property
    def is_empty(self) -> bool:
        """Whether this lane has no entry and no verified proof of a fork."""
        return not self._length and self.fork_seq is None

    def _append(self, entry_id: bytes, hlc: int, leaf: bytes) -> None:
        self._ids += entry_id
        self._hlcs.append(hlc)
        self._length += 1
        number = self._leaf_numbers.setdefault(leaf, len(self._leaves_known))
        if number == len(self._leaves_known):
            self._leaves_known.append(leaf)
        self._leaves.append(number)
        self._tip = entry_id
        self._tip_hlc = hlc
        self.height = max(self.height, self._length)

    def _stamp(self, seq: int, entry_id: bytes) -> int | None:
        """Return the timestamp of the entry with this position and id; None if not stored."""
        if seq <= self._length and self.at(seq) == entry_id:
            return self.facts(seq)[0] if seq else _BEFORE_ALL
        branch = self.branches.get(entry_id)
        return branch[2] if branch is not None and branch[0] == seq else None

    def _note_fork(self, seq: int, ids: tuple[bytes, ...]) -> None:
        """Record that this log forks at position *seq*, where *ids* conflict with other entries."""
        if self.fork_seq is not None and seq > self.fork_seq:
            return
        known = set(ids)
        if seq == self.fork_seq:
            known.update(self.proof)
        elif seq <= self._length:
            # This is the earliest fork so far, so the only other entry at *seq* is the main
            # chain's.
            known.add(self.at(seq))
        self.fork_seq = seq
        self.proof = tuple(sorted(known)[:2])
        for stale_id in [known_id for known_id in self._witnesses if known_id not in self.proof]:
            del self._witnesses[stale_id]

    def _retry_proofs(self) -> None:
        waiting, self._waiting = self._waiting, []
        for first, second in waiting:
            self.add_proof(first, second)
