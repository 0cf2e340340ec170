"""
File records: what the log knows about a file whose bytes are stored outside it.

A file is an `artefact` item below its task. Its `content` field is an attachment value: the
SHA-256 hash, the size and the media type. Everything else is in hidden fields, which nodes without
file support replicate and ignore. Whether the bytes are present never affects the replicated state.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from capability.ids import TRASH, NodeKey, WorknodeId
from capability.ops import NS_COMMENT, NS_PLAIN
from capability.values import TAG_ATTACHMENT, TAG_PAIRS, Value
from crdt.cells import SET, Cell, DotCell, dot_entry
from crdt.classes import statically_frozen
from crdt.hlc import milliseconds
from mesh.worknode.lifecycle.markers import OF_RESTART, marker_kind
from mesh.worknode.resumption.parts import part_of
from mesh.worknode.state.store import Store
from mesh.worknode.system.folders import is_in_base

KIND: Final = "artefact"
#: Registers in the plain namespace.
CONTENT: Final = "content"
ROLE: Final = "_role"
META: Final = "_meta"
PINNED: Final = "_pinned"
DELETED: Final = "_deleted"
EXECUTABLE: Final = "_executable"
FROM_AGENT: Final = "_from_agent"
#: Shows that a member that is or may become restricted has had the content, not just its hash.
PROOF: Final = "_proof"
#: A task's log, in the comment namespace, of the files that people have added since its creation.
ADDED: Final = "_added_files"
#: The set of nodes that have confirmed a copy. It is in the comment namespace, so that a member
#: can keep copies without the permission to edit.
COPIES: Final = "_copies"

#: The body of a file that a pruning has deleted.
ERASED_BODY: Final = "A pruning deleted this file, because it contained redacted text."
ROLE_DEFAULT: Final = "file"
ROLE_LOG: Final = "log"
#: Files that the mesh attaches for its own use. Lists of work and of artifacts leave them out.
INTERNAL_ROLES: Final = frozenset({ROLE_LOG, "bundle", "check", "patch"})
#: The size of one file. The hash is flat, so a corrupted download is repeated in full.
FILE_BYTES_MAX: Final = 1024 * 1024 * 1024
_ATTEMPT: Final = re.compile(r"[0-9]{1,18}")


@statically_frozen
class FileRecord:
    """
    The replicated metadata of a file attached to an item; its bytes are stored separately.

    Attributes:
        owner: The item that the file is attached to, usually a task.
        role: What the file is for: `file`, `log`, `bundle`, or any other word.
        meta: Text values for the program that attached it, such as a git bundle's base and tip.
        holders: The nodes that have confirmed a copy. They may have left or been revoked since.
    """

    id: WorknodeId
    owner: WorknodeId
    name: str
    digest: bytes
    size: int
    media_type: str
    role: str
    meta: Mapping[str, str]
    is_pinned: bool
    is_deleted: bool
    holders: frozenset[NodeKey]
    author: NodeKey
    created_ms: int
    is_executable: bool = False


def file_record(store: Store, node: WorknodeId) -> FileRecord | None:
    """Return the metadata of the attached file with id *node*; None if that item is not a file."""
    if (content := _content(store, node)) is None or (creation := store.creation(node)) is None:
        return None
    digest, size, media_type = content
    record = store.worknodes[node]
    parent = store.parent(node)
    return FileRecord(
        id=node,
        owner=store.origins[node].parent if parent is None or parent == TRASH else parent,
        name=_text(record.value(NS_PLAIN, "title")),
        digest=digest,
        size=size,
        media_type=media_type,
        role=_text(record.value(NS_PLAIN, ROLE)) or ROLE_DEFAULT,
        meta=_meta(record.value(NS_PLAIN, META)),
        is_pinned=record.value(NS_PLAIN, PINNED) is True,
        is_deleted=record.value(NS_PLAIN, DELETED) is True,
        holders=_holders(store, record.cells.get((NS_COMMENT, COPIES, SET))),
        author=store.order(dot_entry(creation[0]))[0],
        created_ms=milliseconds(creation[1].hlc),
        is_executable=record.value(NS_PLAIN, EXECUTABLE) is True,
    )


def digest_of(store: Store, node: WorknodeId) -> bytes | None:
    """Return the `digest` of a `file_record`, without reading the rest; None for other items."""
    content = _content(store, node)
    return None if content is None else content[0]


def proof_to_check(store: Store, node: WorknodeId) -> bytes | None:
    """Return the proof that a file's content must match; None if a full reader has named it."""
    content = store.register(node, NS_PLAIN, CONTENT)
    if content is None or store.order(dot_entry(content.dot))[0] not in store.scopes.restricted:
        return None
    proof = store.value(node, NS_PLAIN, PROOF)
    return proof if isinstance(proof, bytes) else b""


def _content(store: Store, node: WorknodeId) -> tuple[bytes, int, str] | None:
    """Return a file's digest, size and media type; None for any other item."""
    creation = store.creation(node)
    if creation is None or creation[1].kind != KIND:
        return None
    match store.value(node, NS_PLAIN, CONTENT):
        case (int(tag), bytes(digest), int(size), str(media_type)) if tag == TAG_ATTACHMENT:
            return digest, size, media_type
    return None


def files_of(store: Store, owner: WorknodeId) -> list[FileRecord]:
    """Return the files attached to the item *owner*, oldest first, including deleted ones."""
    records = (file_record(store, child) for child in store.non_tasks(owner))
    return [record for record in records if record is not None]


def logs_of(store: Store, task: WorknodeId) -> dict[tuple[NodeKey, int], FileRecord]:
    """Return the latest attached log of each run of a task, by (node, attempt number)."""
    return {
        (record.author, int(attempt)): record
        for record in files_of(store, task)
        if record.role == ROLE_LOG and _ATTEMPT.fullmatch(attempt := record.meta.get("attempt", ""))
    }


def is_internal(store: Store, node: WorknodeId) -> bool:
    """
    Return whether lists leave an item out, unless they are asked for its kind.

    That holds for a file attached automatically, such as a run's log or a patch, and for the parts
    and the marker of a restarted task, and for the system folders of a subtree with their items.
    """
    if _content(store, node) is not None:
        return store.value(node, NS_PLAIN, ROLE) in INTERNAL_ROLES
    if store.scopes.has_subtrees and is_in_base(store, node):
        return True
    return marker_kind(store, node) == OF_RESTART or part_of(store, node) is not None


def _text(value: Value) -> str:
    return value if isinstance(value, str) else ""


def _meta(value: Value) -> dict[str, str]:
    if not isinstance(value, tuple) or value[0] != TAG_PAIRS:
        return {}
    return {_text(pair[0]): _text(pair[1]) for pair in value[1:] if isinstance(pair, tuple)}


def _holders(store: Store, cell: Cell | None) -> frozenset[NodeKey]:
    if not isinstance(cell, DotCell):
        return frozenset()
    # A node can confirm only its own copy.
    added = ((store.order(dot_entry(dot))[0], value) for dot, (_, value) in cell.dots.items())
    return frozenset(author for author, value in added if value == author)
