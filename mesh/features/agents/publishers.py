"""
The members that have set a field of their profile.

Runners stay members after they have gone, so a periodic job must not read every profile.
"""

from __future__ import annotations

from capability.ids import NodeKey, WorknodeId
from crdt.classes import define, field
from mesh.features.agents.registry import profile_field
from mesh.node.node import Node
from mesh.replica.replica import Replica
from mesh.replica.transient import permanent_members
from mesh.worknode.state.change_feed import ChangeFeed
from mesh.worknode.system.node_profile import record_id


@define(eq=False)
class _Publishers:
    _feed: ChangeFeed = field(factory=ChangeFeed)
    _members: tuple[NodeKey, ...] = ()
    _by_profile: dict[WorknodeId, NodeKey] = field(factory=dict)
    _by_field: dict[str, set[NodeKey]] = field(factory=dict)

    def of(self, replica: Replica, name: str) -> set[NodeKey]:
        changed = self._changed_members(replica)
        for known, authors in self._by_field.items():
            authors.difference_update(changed)
            authors.update(_with_field(replica, changed, known))
        if name not in self._by_field:
            self._by_field[name] = _with_field(replica, set(self._by_profile.values()), name)
        return self._by_field[name]

    def _changed_members(self, replica: Replica) -> set[NodeKey]:
        """Return the members that are new since the last call, or whose profile has changed."""
        store = replica.store
        members = replica.entry_store.ledger.members()
        if self._feed.attach(store, rarely=True):
            self._by_field = {}
        changed = {
            self._by_profile[item] for item in self._feed.changed if item in self._by_profile
        }
        self._feed.changed.clear()
        if members is not self._members:
            self._members = members
            new = {
                profile: key
                for key in members
                for scope in store.scopes.by_holder.get(key, (store.root,))
                if (profile := record_id(store, scope, key, b"")) not in self._by_profile
            }
            self._by_profile |= new
            changed.update(new.values())
        return changed


def _with_field(replica: Replica, members: set[NodeKey], name: str) -> set[NodeKey]:
    return {key for key in members if profile_field(replica, key, name) is not None}


def publishers(node: Node, name: str) -> list[NodeKey]:
    """Return this node and the members with the field *name*, sorted. Cost: O(changes + result)."""
    replica = node.replica
    authors = node.services.get(_Publishers).of(replica, name)
    if replica.author in replica.store.scopes.restricted:
        # Only the profiles of permanent members have copies.
        authors = authors | _with_field(replica, {*permanent_members(replica.entry_store)}, name)
    return sorted({node.node_key, *filter(replica.entry_store.ledger.is_member, authors)})
