"""The attached files that a task's agents are given: its own, and those of the items above it."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final, TypedDict

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import REGISTER, RegisterCell
from mesh.features.files.retention import is_live
from mesh.operations.context import Context
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lookup.names import short_id
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.outputs.files import (
    CONTENT,
    FROM_AGENT,
    INTERNAL_ROLES,
    files_of,
)
from mesh.worknode.syntax.text import id_text

#: A guess, far above what a prompt lists.
ATTACHMENTS_MAX: Final = 1_000


class Attachment(TypedDict):
    """A file in a brief. `on` is the short id of its item, or None for the task itself."""

    id: str
    short: str
    name: str
    size: int
    on: str | None
    on_kind: str
    is_from_agent: bool


def attachments_of(
    context: Context, task: WorknodeId, trusts: Callable[[NodeKey], bool]
) -> list[Attachment]:
    """Return people's files before agents', and within each the nearest and then latest first."""
    store = context.node.replica.store
    items = (item for item in lineage(store, task) if item != store.root and context.can_see(item))
    found = (file for it in items for file in _attached(context, it, trusts, is_own=it == task))
    return sorted(found, key=lambda file: file["is_from_agent"])[:ATTACHMENTS_MAX]


def _attached(
    context: Context, item: WorknodeId, trusts: Callable[[NodeKey], bool], *, is_own: bool
) -> Iterator[Attachment]:
    replica = context.node.replica
    for record in reversed(files_of(replica.store, item)):
        if record.role in INTERNAL_ROLES or not is_live(context.node, record):
            continue
        fields = read_fields(replica, record.id)
        cells = (fields.cells.get((NS_PLAIN, name, REGISTER)) for name in ("title", CONTENT))
        if all(isinstance(it, RegisterCell) and trusts(replica.author_of(it.dot)) for it in cells):
            yield {
                "id": id_text(record.id),
                "short": short_id(replica, record.id),
                "name": record.name,
                "size": record.size,
                "on": None if is_own else short_id(replica, item),
                "on_kind": kind_of(replica.store, item),
                "is_from_agent": fields.register(NS_PLAIN, FROM_AGENT) is True,
            }
