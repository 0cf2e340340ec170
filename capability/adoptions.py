"""
Adoptions: entries of data that do not count by the rights of their author, taken in by another's.

An adoption names a range of a data lane by its numbers and the id of its last entry. It binds if it
counts and is by somebody who stands above a grant to the lane's author that counts, as a pin would
have to be.
What it covers counts as if the adopter had written it: each operation is judged by his authority.
It heals what grants and cuts refuse, never a fork.

Source: docs/internals/formats/log.md, rule 12.
"""

from __future__ import annotations

from collections.abc import Iterator

from capability.authority import Authority
from capability.forks import binds, levels
from capability.ids import NodeKey
from capability.links import Act, Links
from crdt.classes import define, field, frozen

__all__ = ["Adopted", "Adoptions"]


@frozen(eq=False)
class Adopted:
    """One range of one held adoption."""

    by: Act
    first: int
    last: int
    tip: bytes

    @property
    def under(self) -> Authority:
        """By whose authority the range counts."""
        assert self.by.under is not None, "what counts has an authority"
        return self.by.under


@define(eq=False)
class Adoptions:
    """The held adoptions of one ledger, by the authors whose entries they name."""

    links: Links
    _rows: dict[NodeKey, list[Adopted]] = field(factory=dict)
    _tips: set[bytes] = field(factory=set)
    #: By author: those that bind, the shallowest adopter first.
    _binding: dict[NodeKey, list[Adopted]] = field(factory=dict)
    #: Authors of whom another range may bind than when this was last taken.
    moved: set[NodeKey] = field(factory=set)

    def __bool__(self) -> bool:
        return bool(self._rows)

    def add(self, act: Act) -> None:
        """Index an adoption, whoever signed it."""
        for row in act.adopt.ranges if act.adopt is not None else ():
            found = Adopted(act, row.first_seq, row.last_seq, row.tip)
            self._rows.setdefault(row.author, []).append(found)
            self._tips.add(row.tip)

    def look(self, act: Act) -> None:
        """Something else is known of an act: what it adopts, or may let others adopt."""
        if act.adopt is not None:
            for row in act.adopt.ranges:
                self.touch(row.author)
        elif act.grant is not None:
            self.touch(act.grant.audience)

    def touch(self, author: NodeKey) -> None:
        """Let it be looked at again what binds of *author*."""
        if author in self._rows:
            self._binding.pop(author, None)
            self.moved.add(author)

    def names(self, entry_id: bytes) -> bool:
        """Whether a range ends with this entry."""
        return entry_id in self._tips

    def of(self, author: NodeKey) -> list[Adopted]:
        """The ranges that bind entries of *author*. Cost: O(those that name him) once."""
        if author not in self._rows:
            return []
        found = self._binding.get(author)
        if found is None:
            found = [r for r in self._rows[author] if r.by.counts]
            # Of anybody who may say what he likes not all grants are gone through.
            found = [r for r in found if binds(r.by, self.links, author)]
            if found:
                held = self.links.held_by(author)
                level = levels([passes for act, passes in held if act.counts])
                found = [r for r in found if level(r.by) is not None]
            # Of one adopter the earliest, so that nobody can take a range over again and again.
            found.sort(key=lambda r: (r.by.rank, r.by.header.author, r.by.header.seq, r.by.id))
            self._binding[author] = found
        return found

    def covering(self, author: NodeKey, seq: int) -> Iterator[Adopted]:
        """Those of `of` that this number of the data lane is within."""
        return (row for row in self.of(author) if row.first <= seq <= row.last)

    def span(self, author: NodeKey) -> tuple[int, int]:
        """From before the first to the last number that any range of *author* names."""
        rows = self._rows[author]
        return min(row.first for row in rows) - 1, max(row.last for row in rows)

    def taken(self) -> set[NodeKey]:
        """The authors of `moved`, since the last call."""
        moved, self.moved = self.moved, set()
        return moved
