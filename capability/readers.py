"""
Who may read what. A *full reader* has READ, and a *restricted* member has only `READS_SCOPES`.

Grants carry the origins that lead to their scopes, so none of this needs the tree.

Source: docs/development/formats/log.md §Encryption.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from capability.authority import Authority
from capability.bodies import JOIN, MEMBER
from capability.ids import NodeKey, WorknodeId, worknode_id
from capability.ledger import Ledger
from capability.limits import NEVER_MS
from capability.permissions import READ
from crdt.classes import define, field

#: The ids from a child of the root down to an item, by origin. The root's is empty.
type Path = tuple[WorknodeId, ...]
#: Subtrees by the id of their item.
type Subtrees = Mapping[WorknodeId, Path]

_NONE: Final[Subtrees] = {}


def paths_of(authority: Authority) -> list[Path]:
    """Return the path to each of a grant's scopes."""
    if authority.grant is None or authority.parent is None:
        return [()]
    above = paths_of(authority.parent)
    paths = []
    for scope in authority.grant.scopes:
        path = list(above[scope.parent_scope])
        item = authority.parent.scopes[scope.parent_scope]
        for key_class, key in scope.steps:
            path.append(item := worknode_id(item, key_class, key))
        paths.append(tuple(path))
    return paths


def is_within(path: Path, subtrees: Iterable[Path]) -> bool:
    return any(path[: len(it)] == it for it in subtrees)


@define(eq=False)
class Readers:
    """The subtrees that each member may read. Cost: O(1) until a grant changes or expires."""

    ledger: Ledger
    _by_member: dict[NodeKey, Subtrees] = field(factory=dict)
    #: What `_by_member` was computed for: the ledger's version, and a period in ms.
    _version: object = None
    _period: range = range(0)

    def given_by(self, grant: Authority) -> Subtrees:
        """Return what a grant lets its holder read, whether or not it is in force."""
        if grant.akind != MEMBER or not grant.reads:
            return _NONE
        if grant.perms & READ:
            return {self.ledger.links.root.scopes[0]: ()}
        return dict(zip(grant.scopes, paths_of(grant), strict=True))

    def all(self, wall_ms: int) -> Mapping[NodeKey, Subtrees]:
        """Return the subtrees of each member, none within another. The mapping is then replaced."""
        version = self.ledger.authority_version
        if version != self._version or wall_ms not in self._period:
            self._version, self._period = version, range(NEVER_MS)
            found = ((it, self._subtrees(it, wall_ms)) for it in self.ledger.members())
            self._by_member = {member: subtrees for member, subtrees in found if subtrees}
        return self._by_member

    def of(self, member: NodeKey, wall_ms: int) -> Subtrees:
        """Return the subtrees that *member* may read: the root alone, if it is a full reader."""
        return self.all(wall_ms).get(member, _NONE)

    def reads_all(self, member: NodeKey, wall_ms: int) -> bool:
        return self.ledger.links.root.scopes[0] in self.of(member, wall_ms)

    def stays_restricted(self, member: NodeKey, wall_ms: int) -> bool:
        """
        Whether a new grant to *member* should open only its own scopes.

        That holds for one that was invited so, even while another grant lets it read everything.
        """
        held = (grant for _, grant in self.ledger.grants_to(member))
        restricted = [grant for grant in held if grant.akind == MEMBER and grant.is_restricted]
        if any(grant.parent is not None and grant.parent.akind == JOIN for grant in restricted):
            return True
        return bool(restricted) and not self.reads_all(member, wall_ms)

    def _subtrees(self, member: NodeKey, wall_ms: int) -> Subtrees:
        ledger = self.ledger
        if ledger.is_current_root(member):
            return self.given_by(ledger.links.root)
        found: dict[WorknodeId, Path] = {}
        for leaf, grant in ledger.grants_to(member):
            start, stop = self._period.start, self._period.stop
            if grant.exp_ms <= wall_ms:
                self._period = range(max(start, grant.exp_ms), stop)
            elif not ledger.cuts_of(leaf):
                self._period = range(start, min(stop, grant.exp_ms))
                found.update(self.given_by(grant))
        return {
            scope: path
            for scope, path in sorted(found.items())
            if not path or not is_within(path[:-1], found.values())
        }
