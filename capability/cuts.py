"""
Cuts: revocations of grants, and the cutoffs after which entries under them are invalid.

A cut names a grant and, for each author, the last valid entries written under that grant or its
descendants. An author that is not named is cut off at 0. A cut is binding if it is valid, has a
lower rank than the entries that the grant allows, and its author issued a link of the grant's chain
or holds REVOKE over its scopes. Equals therefore cannot cut each other, and no two cuts depend on
each other. If several cuts are binding, an entry must satisfy all of them.

The grant itself stays valid, so a revoked member stays known and its earlier entries can still be
fetched and validated.

Source: docs/development/formats/log.md, rule 11.
"""

from __future__ import annotations

from collections.abc import Iterator

from capability.authority import Authority
from capability.bodies import JOIN, MEMBER
from capability.entry import LANE_DATA
from capability.forks import is_above
from capability.ids import NodeKey
from capability.links import AuthorityEntry, Links
from crdt.classes import define, field

__all__ = ["Cuts", "may_cut"]


def may_cut(by: Authority, target: Authority) -> bool:
    """Whether the holder of the grant *by* may revoke the grant *target*. Cost: O(path lengths)."""
    # A ticket's key only admits a member; its bearer must not be able to revoke others.
    return by.akind != JOIN and is_above(by, target)


@define(eq=False)
class Cuts:
    """An index of revocations, by the grant that each revokes."""

    links: Links
    #: Grants whose binding cuts changed since the last call of `take_changed`.
    changed: set[bytes] = field(factory=set)
    _by_target: dict[bytes, list[AuthorityEntry]] = field(factory=dict)
    _binding: dict[bytes, dict[bytes, AuthorityEntry]] = field(factory=dict)
    #: By leaf: the binding cuts on any link of its chain.
    _by_leaf: dict[bytes, tuple[AuthorityEntry, ...]] = field(factory=dict)
    #: By leaf: the last seq of the audience's data lane that all these cuts allow.
    _last: dict[bytes, int] = field(factory=dict)

    def __bool__(self) -> bool:
        return bool(self._by_target)

    def add(self, act: AuthorityEntry) -> None:
        """Add a revocation to the index, whether or not it is valid."""
        if act.cut is not None:
            self._by_target.setdefault(act.cut.target, []).append(act)

    def on_change(self, act: AuthorityEntry) -> bool:
        """Process a changed cut or grant; return whether the set of binding cuts has changed."""
        if act.cut is not None:
            return self._update_binding(act.cut.target, act)
        cuts = self._by_target.get(act.id, ()) if act.grant is not None else ()
        changed = [self._update_binding(act.id, cut) for cut in cuts]
        return any(changed)

    def _update_binding(self, target: bytes, cut: AuthorityEntry) -> bool:
        grant = self.links.acts.get(target)
        conferred = grant.confers if grant is not None else None
        by = cut.under if cut.counts else None
        binds = by is not None and conferred is not None and may_cut(by, conferred)
        known = self._binding.get(target, {})
        if binds == (cut.id in known):
            return False
        if binds:
            self._binding.setdefault(target, known)[cut.id] = cut
        else:
            del known[cut.id]
        self._by_leaf.clear()
        self._last.clear()
        self.changed.add(target)
        return True

    def take_changed(self) -> set[bytes]:
        """Return the grants whose effective revocations have changed since the last call."""
        changed, self.changed = self.changed, set()
        return changed

    def of(self, authority: Authority) -> tuple[AuthorityEntry, ...]:
        """Return the revocations in force on a grant or its ancestors. Cost: O(chain), cached."""
        if not self._binding:
            return ()
        binding = self._by_leaf.get(authority.leaf)
        if binding is None:
            bound = (self._binding.get(link, {}).values() for link in authority.chain)
            binding = self._by_leaf[authority.leaf] = tuple(cut for cuts in bound for cut in cuts)
        return binding

    def members(self) -> Iterator[NodeKey]:
        """Yield the node keys that have a valid, unrevoked membership grant. Cost: O(grants)."""
        for author in self.links.audiences():
            grants = self.links.held_by(author)
            if any(
                a.counts and authority.akind == MEMBER and not self.of(authority)
                for a, authority in grants
            ):
                yield author

    def is_beyond(self, authority: Authority, seq: int) -> bool:
        """Whether *seq* of the audience's data lane is past what a cut left valid."""
        if not (cuts := self.of(authority)):
            return False
        last = self._last.get(authority.leaf)
        if last is None:
            tips = (cut.tip(authority.audience, LANE_DATA) for cut in cuts)
            last = self._last[authority.leaf] = min(tip[0] if tip else 0 for tip in tips)
        return seq > last

    def binds(self, act: AuthorityEntry) -> bool:
        """Whether this entry is a revocation that is currently in force."""
        return act.cut is not None and act.id in self._binding.get(act.cut.target, {})
