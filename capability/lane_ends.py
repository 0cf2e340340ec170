"""
Where a data lane ends: after `void_suffix_max` dead entries of its chain.

A dead entry is one whose grant is not held, is not to its author or does not count, whose stamp is
outside the grant's time, or whose seq is beyond a cut; scope and birth path never make one. Whether
an entry is within the limit is settled by the entries before it in its own chain and by what counts
of the authority lanes, which read no data lane: so it is the same wherever these are the same, and
whatever came first. When authority changes, an end may move either way.

Source: docs/internals/formats/log.md, rule 3.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Mapping, Sequence
from typing import TypeAlias

from capability.ids import NodeKey
from capability.lane import Lane, Path
from crdt.classes import define, field

__all__ = ["Ends", "IsDead"]

#: (author, hlc, leaf, seq) of an entry → whether it is dead.
IsDead: TypeAlias = Callable[[NodeKey, int, bytes, int], bool]


@define
class _Tally:
    """The dead entries of a main chain, as far as it was looked at: at least to its end."""

    seen: int = 0
    dead: list[int] = field(factory=list)
    #: The dead by what they cite: grants of the author's, or anything.
    dead_by: dict[bytes, array[int]] = field(factory=dict)
    #: All others by what they cite: grants to the author that count. 4 bytes an entry.
    alive_by: dict[bytes, array[int]] = field(factory=dict)
    #: What a lane was taken over with is not in `alive_by`, unless it cites one of these.
    listed: set[bytes] = field(factory=set)

    def take_alive(self, lane: Lane, leaf: bytes) -> set[int]:
        """All that cites *leaf* and may be alive, for who looks at each again."""
        found = set(self.alive_by.pop(leaf, ()))
        if leaf not in self.listed:
            found.update(seq for seq in lane.cited_earlier(leaf) if seq <= self.seen)
            self.listed.add(leaf)
        return found


@define
class Ends:
    """The ends of all data lanes, by author. Cost: each entry is looked at once."""

    is_dead: IsDead
    dead_max: int
    _tallies: dict[NodeKey, _Tally] = field(factory=dict)

    def of(self, author: NodeKey, lane: Lane) -> int | None:
        """The last seq of the main chain that is within the limit, None if it has not ended."""
        # Most lanes are looked at no further than this.
        if len(lane) < self.dead_max:
            return None
        return self._end(self._tally(author, lane))

    def known(self, author: NodeKey) -> int | None:
        """The end as it was when last asked for."""
        tally = self._tallies.get(author)
        return None if tally is None else self._end(tally)

    def _end(self, tally: _Tally) -> int | None:
        if len(tally.dead) < self.dead_max:
            return None
        return tally.dead[self.dead_max - 1] if self.dead_max else 0

    def settle(self, author: NodeKey, lane: Lane, leaves: Mapping[bytes, bool | None]) -> bool:
        """
        Look again at what rests on grants of which other things are known now.

        Anybody may grant something to a key that has written for years, a key may cite grants
        before they come, and whose own log has forked may void its grants one by one: what counts
        now makes dead entries live, what counts no more makes live ones dead, and no others are
        looked at. Cost: O(entries that cite these).

        Args:
            author: Of the lane, and whom these grants are to.
            lane: The data lane.
            leaves: Each of these grants, and whether it counts now; None if it may be cut, too.

        Returns:
            Whether the lane ends elsewhere now.
        """
        was = self.known(author)
        if (tally := self._tallies.get(author)) is not None:
            again: list[int] = []
            for leaf, counts in leaves.items():
                if counts is not False:
                    again += tally.dead_by.pop(leaf, ())
                if not counts:
                    again += sorted(tally.take_alive(lane, leaf))
            self._look_again(author, lane, tally, again)
        return self.of(author, lane) != was

    def restore(self, author: NodeKey, lane: Lane, doubted: Sequence[int]) -> None:
        """Take over a lane of which all but the seqs *doubted* are known to be alive."""
        dead = [seq for seq in doubted if self.is_dead(author, *lane.facts(seq), seq)]
        if len(dead) >= self.dead_max:
            return  # It is looked at when somebody asks, up to its end.
        tally = self._tallies[author] = _Tally(len(lane), dead)
        for seq in dead:
            tally.dead_by.setdefault(lane.facts(seq)[1], array("I")).append(seq)

    def refresh(self, author: NodeKey, lane: Lane, first: int, last: int) -> None:
        """Other things are known of the entries *first* to *last*. Cost: O(these)."""
        if (tally := self._tallies.get(author)) is not None:
            self._look_again(author, lane, tally, range(first, min(last, tally.seen) + 1))

    def _look_again(self, author: NodeKey, lane: Lane, tally: _Tally, seqs: Sequence[int]) -> None:
        for seq in seqs:
            at = bisect_left(tally.dead, seq)
            was_dead = tally.dead[at : at + 1] == [seq]
            is_dead = self._look(author, lane, tally, seq)
            if is_dead and not was_dead:
                tally.dead.insert(at, seq)
            elif was_dead and not is_dead:
                del tally.dead[at]

    def covers(self, author: NodeKey, lane: Lane, path: Path) -> bool:
        """Whether the tip of *path* is within the limit. Cost: O(its branch)."""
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
            tally.seen += 1
            if self._look(author, lane, tally, tally.seen):
                tally.dead.append(tally.seen)
        return tally

    def _look(self, author: NodeKey, lane: Lane, tally: _Tally, seq: int) -> bool:
        """Whether an entry is dead; what it cites is noted."""
        hlc, leaf = lane.facts(seq)
        is_dead = self.is_dead(author, hlc, leaf, seq)
        cited = tally.dead_by if is_dead else tally.alive_by
        cited.setdefault(leaf, array("I")).append(seq)
        return is_dead
