"""
Removal of the git bundles that earlier landers published with `--via mesh`.

They are pinned, and each lander's chain holds the whole history. They are needed only for work that
was based on a tip which the successor never had.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from typing import Final

from capability.ops import NS_PLAIN
from mesh.core.errors import Denied
from mesh.core.writes import SetRegister
from mesh.features.files.retention import KEEP_S_DEFAULT
from mesh.operations.context import Context
from mesh.worknode.files import DELETED, FileRecord, file_record, files_of
from mesh.worknode.text import id_bytes

_ROLE: Final = "bundle"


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
    with suppress(Denied):
        await context.submit([SetRegister(file.id, NS_PLAIN, DELETED, True) for file in old])


def _bundle(context: Context, file: str | None) -> FileRecord | None:
    item = None if file is None else id_bytes(file)
    record = None if item is None else file_record(context.node.replica.store, item)
    return record if record and record.role == _ROLE and not record.is_deleted else None
