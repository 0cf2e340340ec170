"""
Removal of the pinned git bundles of `--via mesh` that nothing needs any more.

Each lander's chain holds the whole history. An earlier lander's is needed only for work that was
based on a tip which the successor never had. A bundle that no chain names is left by a lander that
stopped between storing and publishing it, or between replacing and deleting it.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from typing import Final

import trio

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN
from crdt.classes import define
from mesh.core.errors import Denied
from mesh.core.writes import SetRegister
from mesh.features.files.retention import DAY_S, KEEP_S_DEFAULT, is_present, may_discard
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.outputs.files import DELETED, FileRecord, file_record, files_of
from mesh.worknode.syntax.text import id_bytes, id_text

_ROLE: Final = "bundle"
#: The orphans that are deleted in one day.
_ORPHANS_MAX: Final = 500


@define
class _OrphanSearch:
    """When this node next looks for orphans, which reads the record of every bundle."""

    due_s: float = 0.0


async def delete_orphans(context: Context, folder: WorknodeId) -> None:
    """Once a day, delete the pinned bundles in *folder* that are a day old and in no chain."""
    node = context.node
    search = context.services.get(_OrphanSearch)
    if trio.current_time() < search.due_s or not may_discard(node):
        return
    search.due_s = trio.current_time() + DAY_S
    before_ms = node.now().wall_ms - 1000 * DAY_S
    slices = TimeSlices(node)
    old = []
    for item in list(node.replica.store.tree.family(folder)):
        file = _bundle(context, id_text(item))
        if file and file.is_pinned and file.created_ms <= before_ms:
            old.append(file)
        await slices.next()
    reader = read_fields(node.replica, folder)
    chains = str([reader.register(NS_PLAIN, key[1]) for key in reader.cell_keys()])
    orphans = [f for f in old if id_text(f.id) not in chains and _is_settled(node, f.author)]
    if orphans:
        await _delete(context, orphans[:_ORPHANS_MAX])


def _is_settled(node: Node, author: NodeKey) -> bool:
    """Whether no chain of *author* can still be on its way here."""
    return author == node.node_key or not is_present(node, author)


async def delete_superseded(context: Context, files: Collection[str], *, first: str | None) -> None:
    """
    Delete the bundles *files* once they and the current lander's *first* one are 30 days old.

    They stay while an open task has a bundle of that age, which may be based on them.
    """
    node = context.node
    before_ms = node.now().wall_ms - 1000 * KEEP_S_DEFAULT
    current = _bundle(context, first)
    old = [record for file in files if (record := _bundle(context, file))]
    if current is None or not old or any(file.created_ms > before_ms for file in (current, *old)):
        return
    for task in node.tasks.open():
        attached = files_of(node.replica.store, task)
        if any(file.role == _ROLE and file.created_ms <= before_ms for file in attached):
            return
    await _delete(context, old)


async def _delete(context: Context, files: Collection[FileRecord]) -> None:
    with suppress(Denied):
        await context.submit([SetRegister(file.id, NS_PLAIN, DELETED, True) for file in files])


def _bundle(context: Context, file: str | None) -> FileRecord | None:
    item = None if file is None else id_bytes(file)
    record = None if item is None else file_record(context.node.replica.store, item)
    return record if record and record.role == _ROLE and not record.is_deleted else None
