"""Whether other machines can get a task's files once the machine that attached them is off."""

from __future__ import annotations

from typing import Final

import trio

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN
from mesh.features.files.retention import is_kept_elsewhere, is_live, is_permanent, readers_among
from mesh.features.files.storage import FileStorage
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lifecycle.obstacles import Obstacle, WaitReason
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.outputs.files import FROM_AGENT, INTERNAL_ROLES, FileRecord, files_of

#: A peer usually has a small file after two seconds. A guess.
COPY_S_MAX: Final = 10.0
_POLL_S: Final = 0.2


def _given(node: Node, item: WorknodeId) -> list[FileRecord]:
    """Return the files without which no agent starts at or below *item*: a person's, on a task."""
    replica = node.replica
    records = files_of(replica.store, item) if kind_of(replica.store, item) == "task" else ()
    return [
        record
        for record in records
        if record.role not in INTERNAL_ROLES
        and is_live(node, record)
        and not read_fields(replica, record.id).register(NS_PLAIN, FROM_AGENT)
    ]


def _online(node: Node) -> set[NodeKey]:
    now = node.now()
    heard = (key for key in node.beats.alive(now) if not node.beats.is_cut_off(key, now))
    return {*heard, *node.hellos()} - {node.node_key}


async def await_copies(context: Context, item: WorknodeId) -> None:
    """Give a peer a moment to copy the files of *item*, and warn of those that are only here."""
    node = context.node

    def sole() -> list[str]:
        return [it.name for it in _given(node, item) if not is_kept_elsewhere(node, it)]

    others = frozenset(node.replica.entry_store.ledger.members()) - {node.node_key}
    keepers = {key for key in readers_among(node, others, item) if is_permanent(node, key)}
    with trio.move_on_after(COPY_S_MAX):
        while keepers & _online(node) and sole():  # noqa: ASYNC110 - peers leave without an event
            await trio.sleep(_POLL_S)
    if keepers and (names := sole()):
        context.warn(
            f"no other machine has {', '.join(names):.200} yet, so their agents wait while this "
            "one is off; `mesh file list TASK` shows the copies"
        )


def out_of_reach(node: Node, item: WorknodeId) -> FileRecord | None:
    """Return a file of *item* that agents need, and that no running machine has."""
    absent = (record for record in _given(node, item) if not FileStorage.of(node).has(record))
    return next((record for record in absent if record.holders.isdisjoint(_online(node))), None)


def file_obstacle(context: Context, task: WorknodeId) -> Obstacle | None:
    """Return why a task under `share_by=region` waits, if one of its files is out of reach."""
    node = context.node
    if not (context.is_running and node.tasks.settings.is_shared_by_region(task)):
        return None
    for item in lineage(node.replica.store, task):
        if (record := out_of_reach(node, item)) is not None:
            why = "waits for a file that is out of reach:"
            return Obstacle(WaitReason.FILE_AWAY, why, (record.id,))
    return None
