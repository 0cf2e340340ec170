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
from capability.links import AuthorityEntry, Links
from crdt.classes import define, field, frozen

__all__ = ["AdoptedRange", "Adoptions"]


@frozen(eq=False)
class AdoptedRange:
    """
    A range of an author's invalid log entries that another member has made valid again.

    That member "adopts" the entries: they are checked against its permissions, not the author's.
    """

    by: AuthorityEntry
    first: int
    last: int
    tip: bytes

    @property
    def authority(self) -> Authority:
        """The permissions of the member that took over these log entries, used to validate them."""
        assert self.by.under is not None, "a valid entry has an authority"
        return self.by.under


@define(eq=False)
class Adoptions:
    """
    An index of adoptions, by the author whose log entries they restore.

    An adoption is a signed record in which a member takes responsibility for another author's
    invalid (for example, revoked) entries, which makes them valid again.
    """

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
        """Index a record that restores another author's invalid log entries, even if invalid."""
        for row in act.adopt.ranges if act.adopt is not None else ():
            adopted = AdoptedRange(act, row.first_seq, row.last_seq, row.tip)
            self._rows.setdefault(row.author, []).append(adopted)
            self._tips.add(row.tip)

    def on_change(self, act: AuthorityEntry) -> None:
        """
        Drop the cached ranges of restored log entries that depend on the changed entry *act*.

        *act* is an adoption (the record that restores them) or a grant to their author.
        """
        if act.adopt is not None:
            for row in act.adopt.ranges:
                self.invalidate(row.author)
        elif act.grant is not None:
            self.invalidate(act.grant.audience)

    def invalidate(self, author: NodeKey) -> None:
        """Drop the cached list of which of *author*'s invalid log entries have been restored."""
        if author in self._rows:
            self._binding.pop(author, None)
            self.changed.add(author)

    def is_tip(self, entry_id: bytes) -> bool:
        """Whether this log entry ends a range that some member has asked to make valid again."""
        return entry_id in self._tips

    def of(self, author: NodeKey) -> list[AdoptedRange]:
        """
        Return the ranges of *author*'s log that an authorized member has made valid again.

        Cost: O(ranges), then cached.
        """
        if author not in self._rows:
            return []
        ranges = self._binding.get(author)
        if ranges is None:
            ranges = [r for r in self._rows[author] if r.by.counts]
            # This avoids scanning all grants for an adoption that anyone could have signed.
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
        """Yield the restored (adopted) ranges of *author*'s log that contain position *seq*."""
        return (row for row in self.of(author) if row.first <= seq <= row.last)

    def span(self, author: NodeKey) -> tuple[int, int]:
        """
        Return the span of *author*'s log that members have asked to restore, as positions.

        The first position is exclusive and the second is inclusive.
        """
        rows = self._rows[author]
        return min(row.first for row in rows) - 1, max(row.last for row in rows)

    def take_changed(self) -> set[NodeKey]:
        """Return the authors whose restored log entries may have changed since the last call."""
        changed, self.changed = self.changed, set()
        return changed
