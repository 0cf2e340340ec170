"""File references, and the JSON document of a file."""

from __future__ import annotations

import re
from typing import Final, Literal, NotRequired, TypedDict

from capability.ids import NodeKey
from mesh.core.errors import NotFound
from mesh.features.files.retention import expires_ms, is_live, is_present
from mesh.features.files.storage import FileStorage
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lookup.names import short_id
from mesh.worknode.outputs.discarded_files import is_discarded
from mesh.worknode.outputs.files import INTERNAL_ROLES, FileRecord, file_record
from mesh.worknode.syntax.text import id_text, iso

_HASH: Final = re.compile(r"[0-9a-f]{64}")


class FileView(TypedDict):
    """An attached file as JSON. `copies` names the nodes that have reported storing a copy."""

    id: str
    short: str
    task: str
    name: str
    sha256: str
    size: int
    media_type: str
    role: str
    meta: dict[str, str]
    state: Literal["available", "expired", "deleted"]
    pinned: bool
    expires_at: str | None
    copies: list[str]
    local: bool
    by: str
    at: str
    #: Present if the task's result is not built on the run that has attached it.
    discarded: NotRequired[bool]


def file_view(context: Context, record: FileRecord) -> FileView:
    node = context.node
    views = context.views()
    live = is_live(node, record)
    expires = expires_ms(node, record)
    view: FileView = {
        "id": id_text(record.id),
        "short": short_id(node.replica, record.id),
        "task": id_text(record.owner),
        "name": record.name,
        "sha256": record.digest.hex(),
        "size": record.size,
        "media_type": record.media_type,
        "role": record.role,
        "meta": dict(record.meta),
        "state": "available" if live else "deleted" if record.is_deleted else "expired",
        "pinned": record.is_pinned,
        "expires_at": None if expires is None or record.is_deleted else iso(expires),
        "copies": sorted(map(views.author_name, holders(node, record))) if live else [],
        "local": live and FileStorage.of(node).has(record),
        "by": views.author_name(record.author),
        "at": iso(record.created_ms),
    }
    if record.role not in INTERNAL_ROLES and is_discarded(node.replica, record):
        view["discarded"] = True
    return view


def holders(node: Node, record: FileRecord) -> list[NodeKey]:
    """Return the cluster members that have reported storing a copy of an attached file."""
    return sorted(key for key in record.holders if is_present(node, key))


async def find_files(context: Context, reference: str) -> list[FileRecord]:
    """
    Return the attached file with this id or path, or all with this SHA-256 hash.

    Files that are neither deleted nor expired come first.

    Raises:
        NotFound: There is no such file.
    """
    node = context.node
    if _HASH.fullmatch(reference):
        index = await FileStorage.of(node).index()
        records = sorted(index.with_digest(bytes.fromhex(reference)), key=lambda one: one.id)
    else:
        record = file_record(node.replica.store, resolve(node.replica, reference))
        records = [] if record is None else [record]
    if not records:
        raise NotFound(
            f"{reference!r:.80} is not an attached file",
            hint="`mesh file list TASK` lists the files of a task",
        )
    return sorted(records, key=lambda record: not is_live(node, record))
