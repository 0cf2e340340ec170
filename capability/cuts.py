"""
Cuts: how far what is made under a grant counts once the grant was revoked or sealed.

A cut names a grant, and of each author the last entries that count of what is made by that grant
or by one below it; an author whom it does not name is cut at 0. It binds if it counts, ranks before
what the grant lets its audience make, and is by one of those who issued the grant's chain or by a
holder of REVOKE over its scopes. So nobody cuts an equal, and no two cuts rest on each other. Of
several that bind, each must be satisfied.

The grant itself goes on counting: who was let in stays known, and what he wrote before the cut can
be fetched and judged.

Source: docs/internals/formats/log.md, rule 11.
"""

from __future__ import annotations

from collections.abc import Iterator

from capability.authority import Authority
from capability.bodies import JOIN, MEMBER
from capability.entry import LANE_DATA
from capability.forks import is_above
from capability.ids import NodeKey
from capability.links import Act, Links
from crdt.classes import define, field

__all__ = ["Cuts", "may_cut"]


def may_cut(by: Authority, target: Authority) -> bool:
    """Whether a cut made by *by* binds what is made under *target*. Cost: O(steps of scopes)."""
    # The key in a ticket lets one in; whoever carries it shall not put others out.
    return by.akind != JOIN and is_above(by, target)


@define(eq=False)
class Cuts:
    """The held cuts of one ledger, by the grants that they name."""

    links: Links
    #: Grants of which another cut binds than when this was last taken.
    moved: set[bytes] = field(factory=set)
    _said: dict[bytes, list[Act]] = field(factory=dict)
    _binding: dict[bytes, dict[bytes, Act]] = field(factory=dict)
    #: By leaf: the cuts that bind a link of its chain.
    _above: dict[bytes, tuple[Act, ...]] = field(factory=dict)
    #: By leaf: the last seq of its audience's data lane that none of these is before.
    _last: dict[bytes, int] = field(factory=dict)

    def __bool__(self) -> bool:
        return bool(self._said)

    def add(self, act: Act) -> None:
        """Index a cut, whoever signed it."""
        if act.cut is not None:
            self._said.setdefault(act.cut.target, []).append(act)

    def look(self, act: Act) -> bool:
        """Something else is known of a cut, or of a grant: whether another cut binds now."""
        if act.cut is not None:
            return self._settle(act.cut.target, act)
        said = self._said.get(act.id, ()) if act.grant is not None else ()
        settled = [self._settle(act.id, cut) for cut in said]
        return any(settled)

    def _settle(self, target: bytes, cut: Act) -> bool:
        held = self.links.acts.get(target)
        passes = held.passes if held is not None else None
        by = cut.under if cut.counts else None
        binds = by is not None and passes is not None and may_cut(by, passes)
        known = self._binding.get(target, {})
        if binds == (cut.id in known):
            return False
        if binds:
            self._binding.setdefault(target, known)[cut.id] = cut
        else:
            del known[cut.id]
        self._above.clear()
        self._last.clear()
        self.moved.add(target)
        return True

    def taken(self) -> set[bytes]:
        """The grants of which another cut binds since the last call."""
        moved, self.moved = self.moved, set()
        return moved

    def of(self, under: Authority) -> tuple[Act, ...]:
        """The cuts that bind what is made under *under*. Cost: O(its chain) once."""
        if not self._binding:
            return ()
        found = self._above.get(under.leaf)
        if found is None:
            bound = (self._binding.get(link, {}).values() for link in under.chain)
            found = self._above[under.leaf] = tuple(cut for cuts in bound for cut in cuts)
        return found

    def members(self) -> Iterator[NodeKey]:
        """To whom a member grant is that counts and was not cut. Cost: O(grants)."""
        for author in self.links.audiences():
            held = self.links.held_by(author)
            if any(a.counts and under.akind == MEMBER and not self.of(under) for a, under in held):
                yield author

    def is_beyond(self, under: Authority, seq: int) -> bool:
        """Whether a cut stands before this seq of the data lane, whatever branch it names."""
        if not (cuts := self.of(under)):
            return False
        last = self._last.get(under.leaf)
        if last is None:
            tips = (cut.tip(under.audience, LANE_DATA) for cut in cuts)
            last = self._last[under.leaf] = min(tip[0] if tip else 0 for tip in tips)
        return seq > last

    def binds(self, act: Act) -> bool:
        """Whether this very act cuts something now."""
        return act.cut is not None and act.id in self._binding.get(act.cut.target, {})
