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
    A range of an author's log entries that another member has re-authorized ("adopted").

    The entries were invalid because their author's grant was revoked, expired or missing. They are
    now checked against the adopting member's permissions instead.
    """

    by: AuthorityEntry
    first: int
    last: int
    tip: bytes

    @property
    def authority(self) -> Authority:
        """
        The permissions of the member that vouched for these otherwise unauthorized entries.

        The entries are validated against these permissions instead of their author's.
        """
        assert self.by.under is not None, "a valid entry has an authority"
        return self.by.under


@define(eq=False)
class Adoptions:
    """
    An index of adoptions, by the author whose log entries they re-authorize.

    An adoption is a signed record in which a member vouches for another author's unauthorized (for
    example, revoked) entries. They are then valid under that member's grant.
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
        """
        Index a record in which a member vouches for another author's unauthorized log entries.

        The record is indexed whether or not its own signer was authorized to write it.
        """
        for row in act.adopt.ranges if act.adopt is not None else ():
            adopted = AdoptedRange(act, row.first_seq, row.last_seq, row.tip)
            self._rows.setdefault(row.author, []).append(adopted)
            self._tips.add(row.tip)

    def on_change(self, act: AuthorityEntry) -> None:
        """
        Drop the cached adoptions that depend on the log entry *act*, whose validity changed.

        In an adoption, a member vouches for another author's unauthorized (for example, revoked)
        entries. *act* matters if it is such a record, or a grant to that author.
        """
        if act.adopt is not None:
            for row in act.adopt.ranges:
                self.invalidate(row.author)
        elif act.grant is not None:
            self.invalidate(act.grant.audience)

    def invalidate(self, author: NodeKey) -> None:
        """Drop the cache of which of *author*'s unauthorized entries other members vouch for."""
        if author in self._rows:
            self._binding.pop(author, None)
            self.changed.add(author)

    def is_tip(self, entry_id: bytes) -> bool:
        """
        Whether this is the last in a range of log entries that some member vouches for.

        Vouching (adoption) makes entries valid again after their author's grant was revoked.
        """
        return entry_id in self._tips

    def of(self, author: NodeKey) -> list[AdoptedRange]:
        """
        Return the ranges of *author*'s log that a member with authority over it vouches for.

        Entries in them are valid under that member's grant, even if the author's own was revoked.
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
        """
        Yield the ranges of *author*'s log that contain *seq* and that another member vouches for.

        Such (adopted) entries are valid even if their author's grant was revoked.
        """
        return (row for row in self.of(author) if row.first <= seq <= row.last)

    def span(self, author: NodeKey) -> tuple[int, int]:
        """
        Return the positions in *author*'s log that enclose all adoptions, valid or not.

        Members vouch for (adopt) entries to keep them valid although their author's grant was
        revoked. The first position is exclusive and the second is inclusive.
        """
        rows = self._rows[author]
        return min(row.first for row in rows) - 1, max(row.last for row in rows)

    def take_changed(self) -> set[NodeKey]:
        """
        Return the authors whose adopted log entries may have changed since the last call.

        An entry is adopted when another member vouches for it, which overrides a revocation.
        """
        changed, self.changed = self.changed, set()
        return changed
