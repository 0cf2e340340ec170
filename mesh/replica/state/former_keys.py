"""
The keys of an encrypted mesh that a home had before its node's key was replaced.

The new key needs them to write the old one's stranded entries again, since no other member may have
their epoch.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from attrs import astuple

from capability.ids import NodeKey
from capability.key_shares import Share
from capability.keys import Signer
from crdt.codec import decode_trusted, encode_trusted
from crdt.errors import CodecError
from mesh.replica.state.keychain import HeldKey

META: Final = "former_keys_shares"


def encode(keys: Iterable[HeldKey], successor: NodeKey, mesh_id: bytes) -> bytes:
    """Return the value of `META`, which only *successor* can open."""
    rows = [(it.path, astuple(Share.of(it.tree, it.scope, successor, mesh_id))) for it in keys]
    return encode_trusted(rows) if rows else b""


def decode(data: bytes | None, recipient: Signer, mesh_id: bytes) -> list[HeldKey]:
    """Return the keys in a value of `META`; none if it is damaged."""
    try:
        rows: Any = () if data is None else decode_trusted(data)
        shares = [(tuple(path), Share(*fields)) for path, fields in rows]
        opened = [(it.scope, path, it.open(recipient, mesh_id)) for path, it in shares]
    except CodecError, TypeError, ValueError:
        return []
    return [HeldKey(scope, path, tree) for scope, path, tree in opened if tree is not None]
