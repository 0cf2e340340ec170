"""Which items belong to a coding project."""

from __future__ import annotations

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.features.tasks.claiming.eligibility import REPOSITORY
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lookup.reading import register


def linked_project(replica: Replica, item: WorknodeId) -> WorknodeId | None:
    """Return the nearest item at or above *item* that is linked to a repository."""
    path = lineage(replica.store, item)
    return next((above for above in path if register(replica, above, NS_PLAIN, REPOSITORY)), None)
