"""
The guard that keeps a runner's node to the tasks that it has run.

Every replica limits a runner to the cells of runs, but cannot tell whose run it is; see
`mesh.replica.state.run_writes`. Some of those cells are fields that people set too, such as
`not_before` and a child's title.
"""

from __future__ import annotations

from collections.abc import Sequence

from capability.ids import WorknodeId, session_id
from capability.ops import NS_COMMENT
from mesh.core.errors import Denied
from mesh.core.writes import AddToSet, ClaimTask, RemoveFromSet, SetRegister, Write
from mesh.operations.context import Context
from mesh.worknode.items.task_families import parts_of
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.lookup.names import short_id
from mesh.worknode.resumption.made_tasks import known_maker
from mesh.worknode.resumption.parts import address_of
from mesh.worknode.state.record import CLAIMABLE, CONTAINERS


async def check(context: Context, writes: Sequence[Write]) -> Sequence[Write]:
    """Raise if a runner's *writes* change a visible field of other work. Adds no writes."""
    replica = context.node.replica
    if not replica.entry_store.ledger.links.has_runners or not is_runner(context):
        return ()
    own = {it.node for it in writes if isinstance(it, ClaimTask)}
    for write in writes:
        if not isinstance(write, SetRegister | AddToSet | RemoveFromSet):
            continue
        if write.ns == NS_COMMENT or write.name.startswith("_"):
            continue
        if write.node not in own and _is_of_others(context, write.node):
            raise Denied.of_grants(
                f"the role runner cannot change {short_id(replica, write.node)}, since this "
                "machine has neither run nor created it",
                hint="change it on another member",
            )
        own.add(write.node)
    return ()


def is_runner(context: Context) -> bool:
    node = context.node
    grants = node.replica.writer.session_grants.candidates(session_id(context.session), node.now())
    return bool(grants) and all(grant.runs_only for grant in grants)


def _is_of_others(context: Context, item: WorknodeId) -> bool:
    store = context.node.replica.store
    key = context.node.node_key
    if not store.exists(item) or store.authorization_origins().owned_by(item, key):
        return False
    if (kind := kind_of(store, item)) not in CLAIMABLE:
        return kind in CONTAINERS
    address = address_of(store, item)
    tasks = filter(None, (address, known_maker(store, address), checked_task(store, item)))
    runs = (part for task in tasks for part in (task, *parts_of(store, task)))
    return not any(by == key for part in runs for by, _ in store.task_state(part).claims)
