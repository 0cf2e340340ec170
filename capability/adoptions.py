"""
Adoptions: restoring another author's invalid data entries under the adopter's authority.

An adoption names a range of a data lane by its seqs and the id of its last entry. It is binding if
it is valid and its author is above a valid grant to the lane's author, as for a pin. The covered
entries are treated as if the adopter had written them: each operation is checked against the
adopter's authority. An adoption overrides missing grants and cuts, but never a fork.

Source: docs/development/formats/log.md, rule 12.
"""

from __future__ import annotations

from collections.abc import Iterator

from capability.authority import Authority
from capability.forks import binds, levels
from capability.ids import NodeKey
from capability.links import AuthorityEntry, Links
from crdt.classes import define, field, frozen

__all__ = ["AdoptedRange", "Adoptions"]


@frozen(eq=False)
class AdoptedRange:
    """A range of an author's entries that another member has adopted to make them valid."""

    by: AuthorityEntry
    first: int
    last: int
    tip: bytes

    @property
    def authority(self) -> Authority:
        """The adopter's authority, against which the range is validated."""
        assert self.by.under is not None, "a valid entry has an authority"
        return self.by.under


@define(eq=False)
class Adoptions:
    """The index of adoptions, by the author of the adopted entries."""

    links: Links
    _rows: dict[NodeKey, list[AdoptedRange]] = field(factory=dict)
    _tips: set[bytes] = field(factory=set)
    #: The binding ranges by author, with the lowest-ranked adopter first.
    _binding: dict[NodeKey, list[AdoptedRange]] = field(factory=dict)
    #: Authors whose binding ranges may have changed since the last call of `take_changed`.
    changed: set[NodeKey] = field(factory=set)

    def __bool__(self) -> bool:
        return bool(self._rows)

    def add(self, act: AuthorityEntry) -> None:
        """Add an adoption entry to the index, whether or not it is valid."""
        for row in act.adopt.ranges if act.adopt is not None else ():
            adopted = AdoptedRange(act, row.first_seq, row.last_seq, row.tip)
            self._rows.setdefault(row.author, []).append(adopted)
            self._tips.add(row.tip)

    def on_change(self, act: AuthorityEntry) -> None:
        """Invalidate cached ranges after an adoption, or a grant that enables one, has changed."""
        if act.adopt is not None:
            for row in act.adopt.ranges:
                self.invalidate(row.author)
        elif act.grant is not None:
            self.invalidate(act.grant.audience)

    def invalidate(self, author: NodeKey) -> None:
        """Invalidate the cached ranges of *author*."""
        if author in self._rows:
            self._binding.pop(author, None)
            self.changed.add(author)

    def is_tip(self, entry_id: bytes) -> bool:
        """Whether this entry is the last of some adopted range."""
        return entry_id in self._tips

    def of(self, author: NodeKey) -> list[AdoptedRange]:
        """Return the validly adopted ranges of an author's log. Cost: O(ranges), then cached."""
        if author not in self._rows:
            return []
        ranges = self._binding.get(author)
        if ranges is None:
            ranges = [r for r in self._rows[author] if r.by.counts]
            # Anyone can sign an adoption. Drop those without authority over *author* first, so that
            # they do not cause the scan of all its grants below.
            ranges = [r for r in ranges if binds(r.by, self.links, author)]
            if ranges:
                grants = self.links.held_by(author)
                level = levels([conferred for act, conferred in grants if act.counts])
                ranges = [r for r in ranges if level(r.by) is not None]
            # An adopter's earliest range wins, so that a range cannot be re-adopted repeatedly.
            ranges.sort(key=lambda r: (r.by.rank, r.by.header.author, r.by.header.seq, r.by.id))
            self._binding[author] = ranges
        return ranges

    def covering(self, author: NodeKey, seq: int) -> Iterator[AdoptedRange]:
        """Yield the validly adopted ranges that contain entry *seq* of the author's data log."""
        return (row for row in self.of(author) if row.first <= seq <= row.last)

    def span(self, author: NodeKey) -> tuple[int, int]:
        """Return (first seq - 1, last seq) over all adopted ranges of *author*, valid or not."""
        rows = self._rows[author]
        return min(row.first for row in rows) - 1, max(row.last for row in rows)

    def take_changed(self) -> set[NodeKey]:
        """Return the authors whose adopted ranges may have changed since the last call."""
        changed, self.changed = self.changed, set()
        return changed
