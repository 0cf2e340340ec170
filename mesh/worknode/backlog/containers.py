"""The items that hold tasks: projects, swarms and tenants."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from itertools import chain
from typing import TYPE_CHECKING

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.worknode.backlog.links import unlink
from mesh.worknode.backlog.task import Row
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.swarms.tenants import is_swarm

if TYPE_CHECKING:
    from mesh.worknode.backlog.backlog import Backlog


@define(eq=False)
class Containers:
    """Finds swarms and tenants without a walk through their tasks."""

    _tasks: Backlog = field(repr=False)
    _rows: Mapping[WorknodeId, Row] = field(repr=False)
    tenant_swarms: set[WorknodeId] = field(factory=set, repr=False)
    #: The containers in each item, including those that were archived from it.
    _containers: defaultdict[WorknodeId, set[WorknodeId]] = field(
        factory=lambda: defaultdict(set), repr=False
    )
    _swarms_by_title: defaultdict[str, set[WorknodeId]] = field(
        factory=lambda: defaultdict(set), repr=False
    )

    def relate(self, node: WorknodeId, old: Row | None, new: Row | None) -> None:
        (self.tenant_swarms.add if new and new.tenancy else self.tenant_swarms.discard)(node)
        if old is not None and old.contained_in is not None:
            unlink(self._containers, old.contained_in, node)
        if new is not None and new.contained_in is not None:
            self._containers[new.contained_in].add(node)
        if old is not None and old.swarm_title is not None:
            unlink(self._swarms_by_title, old.swarm_title, node)
        if new is not None and new.swarm_title is not None:
            self._swarms_by_title[new.swarm_title].add(node)

    def with_tenants(self) -> list[WorknodeId]:
        """Return the unarchived swarms whose child swarms are tenants."""
        self._tasks.refresh()
        return sorted(filter(self._tasks.store.is_in_tree, self.tenant_swarms))

    def is_tenant(self, item: WorknodeId) -> bool:
        """Whether an item is a tenant, as of the last `refresh`."""
        row = self._rows.get(item)
        return row is not None and row.swarm_title is not None and row.parent in self.tenant_swarms

    def tenant_of(self, item: WorknodeId) -> WorknodeId | None:
        """Return the tenant that is *item* or lies above it, as of the last `refresh`."""
        found = None
        child = item
        # Moves can nest two swarms with tenants. The outer one then counts.
        for parent in ancestors_of(self._tasks.store, item) if self.tenant_swarms else ():
            if parent in self.tenant_swarms and is_swarm(self._tasks.store, child):
                found = child
            child = parent
        return found

    def tenants_of(self, swarm: WorknodeId) -> list[WorknodeId]:
        """Return a swarm's tenants, in any order. Cost: O(its children)."""
        self._tasks.refresh()
        return list(filter(self.is_tenant, self._tasks.store.tree.family(swarm)))

    def swarms(self) -> list[WorknodeId]:
        """Return all swarms, including archived ones, in any order."""
        self._tasks.refresh()
        return list(chain.from_iterable(self._swarms_by_title.values()))

    def swarms_titled(self, title: str) -> list[WorknodeId]:
        """Return the swarms with exactly this title, including archived ones."""
        self._tasks.refresh()
        return sorted(self._swarms_by_title.get(title, ()))

    def places_in(self, scope: WorknodeId) -> list[WorknodeId]:
        """Return *scope* and the containers below it, even archived ones, but no tenants."""
        self._tasks.refresh()
        places = [scope]
        for place in places:
            inner: Iterable[WorknodeId] = self._containers.get(place, ())
            if place in self.tenant_swarms:
                inner = [it for it in inner if self._rows[it].swarm_title is None]
            places += sorted(inner)
        return places
