"""
Identifiers: domain-separated hashes.

Each kind of id hashes its own domain string first, so ids of different kinds cannot collide.
"""

from __future__ import annotations

import hashlib
from typing import Final, NewType

from crdt.memo import memoized

#: A task's ids are derived several times in a row. A guess.
_RECENT_IDS_MAX: Final = 1_024

#: The 16-byte id of an item.
WorknodeId = NewType("WorknodeId", bytes)
#: The 32-byte public key that identifies a node and signs its entries.
NodeKey = NewType("NodeKey", bytes)

_PREFIX: Final = b"worknode-mesh/v1"
DOMAIN_ENTRY: Final = _PREFIX + b"/entry\0"
DOMAIN_BODY: Final = _PREFIX + b"/body\0"
DOMAIN_WORKNODE: Final = _PREFIX + b"/worknode\0"
DOMAIN_ROOT: Final = _PREFIX + b"/root-worknode\0"
DOMAIN_JOIN: Final = _PREFIX + b"/join\0"
DOMAIN_TICKET: Final = _PREFIX + b"/ticket\0"
DOMAIN_REUSABLE: Final = _PREFIX + b"/reusable-ticket\0"
DOMAIN_SESSION: Final = _PREFIX + b"/session\0"
DOMAIN_STATE: Final = _PREFIX + b"/state\0"
DOMAIN_FRONTIER: Final = _PREFIX + b"/frontier\0"
DOMAIN_PROOF: Final = _PREFIX + b"/fork-proof\0"
DOMAIN_RECOVERY: Final = _PREFIX + b"/recovery\0"
DOMAIN_RECOVERY_CODE: Final = _PREFIX + b"/recovery-code\0"
DOMAIN_BEAT: Final = _PREFIX + b"/beat\0"
DOMAIN_PERMIT: Final = _PREFIX + b"/permit\0"
DOMAIN_SUCCESSION: Final = _PREFIX + b"/succession\0"
DOMAIN_REGISTER: Final = _PREFIX + b"/register\0"
DOMAIN_ORDER: Final = _PREFIX + b"/order\0"
DOMAIN_MANIFEST: Final = _PREFIX + b"/manifest\0"
DOMAIN_DECISION: Final = _PREFIX + b"/decision\0"

ID_BYTES: Final = 32
WORKNODE_BYTES: Final = 16
NONCE_BYTES: Final = 16
ZERO_ID: Final = bytes(ID_BYTES)
#: The parent of archived items. A hash equals it with probability 2**-128.
TRASH: Final = WorknodeId(b"\xff" * WORKNODE_BYTES)

#: Classes of item keys: one that contains its author, and one that anyone can compute.
CLASS_OWN: Final = 0
CLASS_SHARED: Final = 1


def domain_of(use: str) -> bytes:
    return _PREFIX + b"/" + use.encode() + b"\0"


def digest(domain: bytes, data: bytes, size: int = ID_BYTES) -> bytes:
    """Return the BLAKE2b hash of domain ‖ data, *size* bytes long."""
    return hashlib.blake2b(domain + data, digest_size=size).digest()


def entry_id(header: bytes) -> bytes:
    """Return an entry's id: the hash of its encoded header, without the signature."""
    return digest(DOMAIN_ENTRY, header)


def body_hash(body: bytes) -> bytes:
    """Return the hash of a body, as stored in its header."""
    return digest(DOMAIN_BODY, body)


@memoized(_RECENT_IDS_MAX)
def worknode_id(parent: WorknodeId, key_class: int, key: bytes) -> WorknodeId:
    """
    Return the 16-byte id of the item created under *parent* with this key.

    *key_class* says whether *key* is private to one author, or a shared name from which every node
    derives the same item.
    """
    return WorknodeId(digest(DOMAIN_WORKNODE, parent + bytes((key_class,)) + key, WORKNODE_BYTES))


def root_worknode(mesh_id: bytes) -> WorknodeId:
    """Return the id of the root item, which is derived from the mesh id."""
    # The root needs its own domain. Under `DOMAIN_WORKNODE`, one mesh id in 128 would parse as
    # parent ‖ class ‖ key, and that mesh's root could be created as the child of another item.
    return WorknodeId(digest(DOMAIN_ROOT, mesh_id, WORKNODE_BYTES))


def own_key(author: NodeKey, nonce: bytes) -> bytes:
    """Return a key with which only *author* can create an item: author ‖ nonce."""
    if len(nonce) != NONCE_BYTES:
        raise ValueError(f"the nonce must have {NONCE_BYTES} bytes, got {len(nonce)}")
    return author + nonce


def names_author(key_class: int, key: bytes, author: NodeKey) -> bool:
    """Whether an item's creation key is an `own_key` of *author*."""
    return key_class == CLASS_OWN and len(key) == 32 + NONCE_BYTES and key.startswith(author)


@memoized(_RECENT_IDS_MAX)
def session_id(name: str) -> bytes:
    """Hash a local agent's name to its 16-byte id. The empty name (the node itself) gives b""."""
    return digest(DOMAIN_SESSION, name.encode(), WORKNODE_BYTES) if name else b""
