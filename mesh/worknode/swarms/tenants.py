"""
Tenants as stored in the tree: the child swarms of a swarm that serves many customers.

A tenant stores no settings. It reads its limit, budget and rate from its swarm unless it has its
own, so changing them for all tenants takes one write, and nothing ever visits an idle tenant. Since
a tenant is a swarm, reports, pauses, grants and prunings need no special case for it.

A tenant's name is its title. `tenant_queues` has the order in which tenants take turns.
"""

from __future__ import annotations

import re
from hashlib import blake2b
from typing import Final, NamedTuple, NotRequired, cast

from capability.ids import CLASS_SHARED, TRASH, WorknodeId, worknode_id
from capability.ops import NS_PLAIN, NS_PLAN
from mesh.core.errors import Precondition, UsageError
from mesh.core.writes import Create, SetRegister, Write
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lookup.names import (
    NAME_CHARACTERS_MAX,
    WorknodeRef,
    reference,
    short_id,
    title_of,
)
from mesh.worknode.lookup.reading import Readable
from mesh.worknode.state.inheritance import per_parent
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import Json, from_json, to_json

SWARM: Final = "swarm"
#: The registers of a swarm with tenants. They are in the plan namespace, so that a member who may
#: only work can neither raise a tenant's limits nor remove them.
TENANTS: Final = (NS_PLAN, "_tenants")
TENANT_BUDGET: Final = (NS_PLAN, "_tenant_budget")
TENANT_RATE: Final = (NS_PLAN, "_tenant_rate")
#: The prefix of a tenant's origin key. It is not valid UTF-8, so no `--key` can produce it.
_KEY: Final = b"\xfftenant "
_NAME: Final = re.compile(rf"[A-Za-z0-9][A-Za-z0-9._@+-]{{0,{NAME_CHARACTERS_MAX - 1}}}")


class Tenancy(NamedTuple):
    """The setting of a swarm with tenants: how many tasks each may run at once, if limited."""

    running: int | None


def tenancy_of(store: Store, item: WorknodeId) -> Tenancy | None:
    """Return the setting of a swarm with tenants; None for any other item."""
    stored = stored_value(store, item, TENANTS)
    if not isinstance(stored, dict) or not is_swarm(store, item):
        return None
    running = stored.get("running")
    return Tenancy(running if type(running) is int and running > 0 else None)


def require_tenants(replica: Readable, swarm: WorknodeId) -> None:
    if tenancy_of(replica.store, swarm) is None:
        short = short_id(replica, swarm)
        raise Precondition(
            f"{short} ({title_of(replica, swarm):.60}) is not a swarm with tenants",
            hint="name such a swarm as the parent; to give a swarm tenants: m.set_tenants(swarm), "
            "or mesh update SWARM --tenants",
        )


_tenancy_of: Final = per_parent(tenancy_of)


def tenancy_write(swarm: WorknodeId, tenancy: Tenancy | None) -> Write:
    return SetRegister(swarm, *TENANTS, from_json(tenancy and tenancy._asdict()))


def stored_value(store: Store, item: WorknodeId, register: tuple[int, str]) -> Json:
    return to_json(store.value(item, *register))


def is_swarm(store: Store, item: WorknodeId) -> bool:
    creation = store.creation(item)
    return creation is not None and creation[1].kind == SWARM


def swarm_of(store: Store, item: WorknodeId) -> WorknodeId | None:
    """Return the swarm of which *item* is a tenant; None if it is no tenant, or is archived."""
    parent = store.parent(item)
    if parent is None or _tenancy_of(store, parent) is None:
        return None
    return parent if is_swarm(store, item) else None


class TaskRef(WorknodeRef):
    """A reference to a task. Tasks of different tenants often have the same title."""

    tenant: NotRequired[str]


def task_reference(replica: Readable, task: WorknodeId) -> TaskRef:
    named = cast("TaskRef", reference(replica, task))
    if (tenant := tenant_of(replica.store, task)) is not None:
        named["tenant"] = title_of(replica, tenant)
    return named


def tenant_of(store: Store, item: WorknodeId) -> WorknodeId | None:
    """Return the tenant that is *item* or lies above it, even in the archive. Cost: O(depth)."""
    path = lineage(store, item)
    for swarm, child in zip(path[:0:-1], path[-2::-1], strict=True):
        if _tenancy_of(store, swarm) and is_swarm(store, child):
            return child
    return None


def is_removed_tenant(store: Store, item: WorknodeId) -> bool:
    """Whether *item* is a tenant that has itself been archived."""
    return store.parent(item) == TRASH and tenant_of(store, item) == item


def checked_name(name: str) -> str:
    """Return a tenant's name. Raises UsageError for one that a path could confuse with another."""
    if not _NAME.fullmatch(name):
        raise UsageError(
            f"{name!r:.100} is not a valid name for a tenant",
            hint=f"use up to {NAME_CHARACTERS_MAX} of the characters A-Z a-z 0-9 . _ @ + -, and "
            "begin with a letter or digit; a customer's id is better than its name",
        )
    return name


def tenant_id(swarm: WorknodeId, name: str) -> WorknodeId:
    """Return the id that a tenant gets at its first use, on whichever node."""
    return worknode_id(swarm, CLASS_SHARED, _key(name))


def creation_writes(swarm: WorknodeId, name: str) -> list[Write]:
    return [
        Create(swarm, SWARM, shared_key=_key(name)),
        SetRegister(tenant_id(swarm, name), NS_PLAIN, "title", name),
    ]


def _key(name: str) -> bytes:
    return _KEY + blake2b(name.encode(), digest_size=16).digest()
