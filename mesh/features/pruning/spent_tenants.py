"""The keys by which a pruned tenant's name stays spent."""

from __future__ import annotations

from collections.abc import Generator
from collections.abc import Set as AbstractSet

from capability.ids import CLASS_SHARED, TRASH, WorknodeId
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lookup.names import title_of
from mesh.worknode.swarms.tenants import is_removed_tenant, tenant_id


def spent_tenants(
    replica: Replica, gone: AbstractSet[WorknodeId]
) -> Generator[None, None, set[WorknodeId]]:
    """Return the keys that would create the tenants among *gone* again, by name or by `--key`."""
    store = replica.store
    keys = set()
    for item in sorted(filter(gone.__contains__, store.tree.family(TRASH))):
        if is_removed_tenant(store, item):
            # If a tenant was adopted or renamed, its name gives another id than its own. Spend
            # both.
            named = tenant_id(lineage(store, item)[1], title_of(replica, item))
            if named not in store.origins:
                keys.add(named)
            if store.origins[item].key_class == CLASS_SHARED:
                keys.add(item)
        yield
    return keys
