"""The subtrees in which members may have created items of their own."""

from __future__ import annotations

from typing import Final

from capability.authority import Authority
from capability.bodies import SESSION
from capability.ids import NodeKey, WorknodeId
from capability.limits import NEVER_MS
from capability.permissions import CREATE, OWN, READ
from crdt.classes import define, field

#: What a member needs in order to keep records about itself.
RECORDING: Final = CREATE | OWN


@define(eq=False)
class MemberScopes:
    """
    The scopes of all grants with `RECORDING`, including those that have expired or are revoked.

    What was stored under such a grant outlasts it. So this only grows, and does not depend on the
    order in which grants arrive.

    Attributes:
        by_holder: The sorted scopes of each member or ticket.
        subtrees: All those scopes.
        has_subtrees: Whether any of them is less than the whole mesh.
        restricted: The sorted scopes of the restricted grants of each member or ticket that has
            never been a full reader without an end.
        full_readers: The members and tickets that are or have been full readers without an end.
        version: Increases with each change.
    """

    root: WorknodeId
    by_holder: dict[NodeKey, tuple[WorknodeId, ...]] = field(factory=dict)
    subtrees: set[WorknodeId] = field(factory=set)
    has_subtrees: bool = False
    restricted: dict[NodeKey, tuple[WorknodeId, ...]] = field(factory=dict)
    full_readers: set[NodeKey] = field(factory=set)
    version: int = 0

    def note(self, grant: Authority) -> None:
        if grant.akind == SESSION:
            return
        if grant.perms & READ and grant.exp_ms == NEVER_MS:
            self._note_full_reader(grant.audience)
        elif grant.is_restricted and grant.audience not in self.full_readers:
            scopes = {*self.restricted.get(grant.audience, ()), *grant.scopes}
            self.restricted[grant.audience] = tuple(sorted(scopes))
        if RECORDING & ~grant.perms:
            return
        known = self.by_holder.get(grant.audience, ())
        self.by_holder[grant.audience] = tuple(sorted({*known, *grant.scopes}))
        self.subtrees.update(grant.scopes)
        self.has_subtrees |= any(scope != self.root for scope in grant.scopes)
        self.version += 1

    def note_root(self, key: NodeKey) -> None:
        """Record a root key, which needs no grant."""
        self.by_holder[key] = tuple(sorted({*self.by_holder.get(key, ()), self.root}))
        self._note_full_reader(key)
        self.version += 1

    def _note_full_reader(self, key: NodeKey) -> None:
        self.full_readers.add(key)
        self.restricted.pop(key, None)
