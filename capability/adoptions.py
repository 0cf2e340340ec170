"""
Adoptions: restoring another author's invalid data entries under the adopter's authority.

An adoption names a range of a data lane by its seqs and the id of its last entry. It is binding if
it is valid and its author is above a valid grant to the lane's author, as for a pin. The covered
entries are treated as if the adopter had written them: each operation is checked against the
adopter's authority. An adoption overrides missing grants and cuts, but never a fork.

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
    """A range of an author's log entries that another member has adopted to make them valid."""

    by: Act
    first: int
    last: int
    tip: bytes

    @property
    def under(self) -> Authority:
        """The adopter's authority, against which the range is validated."""
        assert self.by.under is not None, "a valid entry has an authority"
        return self.by.under


@define(eq=False)
class Adoptions:
    """The index of adoptions, which make invalid entries valid again, by the entries' author."""

    links: Links
    _rows: dict[NodeKey, list[Adopted]] = field(factory=dict)
    _tips: set[bytes] = field(factory=set)
    #: The binding ranges by author, with the lowest-ranked adopter first.
    _binding: dict[NodeKey, list[Adopted]] = field(factory=dict)
    #: Authors whose binding ranges may have changed since the last call of `taken`.
    moved: set[NodeKey] = field(factory=set)

    def __bool__(self) -> bool:
        return bool(self._rows)

    def add(self, act: Act) -> None:
        """Add an adoption entry to the index, whether or not it is valid."""
        for row in act.adopt.ranges if act.adopt is not None else ():
            found = Adopted(act, row.first_seq, row.last_seq, row.tip)
            self._rows.setdefault(row.author, []).append(found)
            self._tips.add(row.tip)

    def look(self, act: Act) -> None:
        """Invalidate cached ranges after an adoption, or a grant that enables one, has changed."""
        if act.adopt is not None:
            for row in act.adopt.ranges:
                self.touch(row.author)
        elif act.grant is not None:
            self.touch(act.grant.audience)

    def touch(self, author: NodeKey) -> None:
        """Invalidate the cached ranges of *author*."""
        if author in self._rows:
            self._binding.pop(author, None)
            self.moved.add(author)

    def names(self, entry_id: bytes) -> bool:
        """Whether this entry is the last of some adopted range."""
        return entry_id in self._tips

    def of(self, author: NodeKey) -> list[Adopted]:
        """Return the validly adopted ranges of an author's log. Cost: O(ranges), then cached."""
        if author not in self._rows:
            return []
        found = self._binding.get(author)
        if found is None:
            found = [r for r in self._rows[author] if r.by.counts]
            # This avoids scanning all grants for an adoption that anyone could have signed.
            found = [r for r in found if binds(r.by, self.links, author)]
            if found:
                held = self.links.held_by(author)
                level = levels([passes for act, passes in held if act.counts])
                found = [r for r in found if level(r.by) is not None]
            # An adopter's earliest range wins, so that a range cannot be re-adopted repeatedly.
            found.sort(key=lambda r: (r.by.rank, r.by.header.author, r.by.header.seq, r.by.id))
            self._binding[author] = found
        return found

    def covering(self, author: NodeKey, seq: int) -> Iterator[Adopted]:
        """Yield the validly adopted ranges that contain entry *seq* of the author's data log."""
        return (row for row in self.of(author) if row.first <= seq <= row.last)

    def span(self, author: NodeKey) -> tuple[int, int]:
        """Return the seq before the first and the last seq in any range of *author*."""
        rows = self._rows[author]
        return min(row.first for row in rows) - 1, max(row.last for row in rows)

    def taken(self) -> set[NodeKey]:
        """Return the authors whose adopted ranges may have changed since the last call."""
        moved, self.moved = self.moved, set()
        return moved
