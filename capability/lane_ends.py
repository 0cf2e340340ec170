"""
Lane ends: a data lane accepts no more entries after `void_suffix_max` dead ones.

An entry is *dead* if its grant is missing, invalid or issued to another author, if its timestamp is
outside the grant's validity period, or if its seq is past a cutoff. Scopes and origin paths never
make an entry dead. Whether an entry is within the limit depends only on its predecessors and on the
authority lanes, which never depend on a data lane. Replicas with the same entries therefore agree,
regardless of arrival order. A change of authority can move an end in either direction.

Source: docs/development/formats/log.md, rule 3.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Mapping, Sequence

from capability.ids import NodeKey
from capability.lane import Lane, Path
from crdt.classes import define, field

__all__ = ["IsDead", "LaneEnds"]

#: (author, hlc, leaf, seq) of an entry → whether it is dead.
type IsDead = Callable[[NodeKey, int, bytes, int], bool]


@define
class _Tally:
    """The dead entries of one data lane, scanned at least up to the lane's end."""

    seen: int = 0
    dead: list[int] = field(factory=list)
    #: Dead entries by the leaf that they cite, which need not be a real grant.
    dead_by: dict[bytes, array[int]] = field(factory=dict)
    #: Live entries by the valid grant that they cite; 4 bytes per entry.
    alive_by: dict[bytes, array[int]] = field(factory=dict)
    #: The grants whose entries in the lane's prefix `take_alive` has already looked up. For other
    #: grants, `alive_by` lacks the entries that were restored from disk.
    listed: set[bytes] = field(factory=set)

    def take_alive(self, lane: Lane, leaf: bytes) -> set[int]:
        """Remove and return the seqs of possibly valid entries that cite the grant *leaf*."""
        seqs = set(self.alive_by.pop(leaf, ()))
        if leaf not in self.listed:
            seqs.update(seq for seq in lane.cited_earlier(leaf) if seq <= self.seen)
            self.listed.add(leaf)
        return seqs


@define
class LaneEnds:
    """
    Finds where each data lane ends after too many dead entries. It scans each entry once.

    All later entries are rejected, so a revoked author cannot make other nodes store unlimited
    data.
    """

    is_dead: IsDead
    dead_max: int
    _tallies: dict[NodeKey, _Tally] = field(factory=dict)

    def of(self, author: NodeKey, lane: Lane) -> int | None:
        """
        Return the seq at which *author*'s data lane reached the limit on dead entries, or None.

        All entries after that position are rejected.
        """
        # Most lanes take this fast path.
        if len(lane) < self.dead_max:
            return None
        return self._end(self._tally(author, lane))

    def cached_end(self, author: NodeKey) -> int | None:
        """Return the last computed end of a data lane, or None, without scanning new entries."""
        tally = self._tallies.get(author)
        return None if tally is None else self._end(tally)

    def _end(self, tally: _Tally) -> int | None:
        if len(tally.dead) < self.dead_max:
            return None
        return tally.dead[self.dead_max - 1] if self.dead_max else 0

    def on_grants_changed(
        self, author: NodeKey, lane: Lane, leaves: Mapping[bytes, bool | None]
    ) -> bool:
        """
        Recheck the entries written under grants whose validity has changed.

        Only those entries are visited. This matters because anyone can issue a grant to a key with
        a long lane, a key can use grants before they arrive, and an issuer whose lane forked can
        invalidate its grants one by one. Cost: O(entries written under these grants).

        Args:
            author: The lane's author, to whom the grants were issued.
            lane: The author's data lane.
            leaves: Whether each grant is now valid; None if its revocations may have changed too.

        Returns:
            Whether the lane's end has moved.
        """
        old_end = self.cached_end(author)
        if (tally := self._tallies.get(author)) is not None:
            to_recheck: list[int] = []
            for leaf, is_valid in leaves.items():
                if is_valid is not False:
                    to_recheck += tally.dead_by.pop(leaf, ())
                if not is_valid:
                    to_recheck += sorted(tally.take_alive(lane, leaf))
            self._recheck(author, lane, tally, to_recheck)
        return self.of(author, lane) != old_end

    def restore(self, author: NodeKey, lane: Lane, suspect: Sequence[int]) -> None:
        """Rebuild the tally of a restored lane, in which only the seqs *suspect* can be dead."""
        dead = [seq for seq in suspect if self.is_dead(author, *lane.facts(seq), seq)]
        if len(dead) >= self.dead_max:
            return  # The lane has ended. `_tally` scans it up to its end on demand.
        tally = self._tallies[author] = _Tally(len(lane), dead)
        for seq in dead:
            tally.dead_by.setdefault(lane.facts(seq)[1], array("I")).append(seq)

    def refresh(self, author: NodeKey, lane: Lane, first: int, last: int) -> None:
        """Recheck which of the entries *first* to *last* are dead. Cost: O(entries)."""
        if (tally := self._tallies.get(author)) is not None:
            self._recheck(author, lane, tally, [*lane.seqs(first, min(last, tally.seen))])

    def _recheck(self, author: NodeKey, lane: Lane, tally: _Tally, seqs: Sequence[int]) -> None:
        for seq in seqs:
            at = bisect_left(tally.dead, seq)
            was_dead = tally.dead[at : at + 1] == [seq]
            is_dead = self._check(author, lane, tally, seq)
            if is_dead and not was_dead:
                tally.dead.insert(at, seq)
            elif was_dead and not is_dead:
                del tally.dead[at]

    def covers(self, author: NodeKey, lane: Lane, path: Path) -> bool:
        """
        Whether a branch has few enough dead entries to be accepted. Cost: O(branch).

        Some are tolerated because an author keeps writing until it learns of a revocation.
        """
        if path.seq <= self.dead_max:
            return True
        tally = self._tally(author, lane)
        count = bisect_right(tally.dead, min(path.trunk, path.seq - 1))
        for entry_id in path.off_main:
            seq, _, hlc, leaf = lane.branches[entry_id]
            count += entry_id != path.id and self.is_dead(author, hlc, leaf, seq)
        return count < self.dead_max

    def _tally(self, author: NodeKey, lane: Lane) -> _Tally:
        tally = self._tallies.setdefault(author, _Tally())
        while tally.seen < len(lane) and len(tally.dead) < self.dead_max:
            tally.seen = lane.first_from(tally.seen + 1)
            if self._check(author, lane, tally, tally.seen):
                tally.dead.append(tally.seen)
        return tally

    def _check(self, author: NodeKey, lane: Lane, tally: _Tally, seq: int) -> bool:
        """Return whether an entry is dead, and index it by its leaf."""
        hlc, leaf = lane.facts(seq)
        is_dead = self.is_dead(author, hlc, leaf, seq)
        cited = tally.dead_by if is_dead else tally.alive_by
        cited.setdefault(leaf, array("I")).append(seq)
        return is_dead
