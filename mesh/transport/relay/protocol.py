"""
What a relay and its nodes agree on: rooms, headers and refusals.

A room follows from a node's public key, so members find each other on a relay that they have only
just been told about. Waiting there takes a signature, so nobody else can answer for the node.
"""

from __future__ import annotations

import hashlib
from enum import StrEnum
from typing import Final

from capability.ids import NodeKey
from capability.keys import PUBLIC_BYTES, SIGNATURE_BYTES, Signer, verify

#: Secrets travel in headers, because front ends log paths.
TOKEN_HEADER: Final = b"mesh-relay-token"
PROOF_HEADER: Final = b"mesh-relay-proof"
#: Has a `Refusal`, which tells the relay's responses from those of a front end.
REFUSAL_HEADER: Final = b"mesh-relay"
#: The last segment of a path, if it is not a room.
WAIT: Final = "wait"
HEALTH: Final = "health"
#: The message by which a waiting node learns that it has a caller.
CALLED: Final = b"\x01"
#: How long a caller may wait while the node takes other calls.
CALL_S_MAX: Final = 8.0
_ROOM_BYTES: Final = 12
_DOMAIN: Final = b"worknode-mesh relay\0"


class Refusal(StrEnum):
    """Why a relay does not open a WebSocket."""

    TOKEN = "token"  # noqa: S105
    PROOF = "proof"
    UPGRADE = "upgrade"
    ABSENT = "absent"
    BUSY = "busy"
    FULL = "full"


def room_of(node: NodeKey) -> str:
    return hashlib.blake2b(_DOMAIN + node, digest_size=_ROOM_BYTES).hexdigest()


def proof_of(signer: Signer, token: str) -> bytes:
    """Return the header that lets a node wait at the relay with *token*, and at no other."""
    return (signer.public + signer.sign(_DOMAIN + token.encode())).hex().encode()


def proven_room(proof: bytes, token: str) -> str | None:
    """Return the room in which the sender of *proof* may wait, if any."""
    try:
        data = bytes.fromhex(proof.decode())
    except ValueError:
        return None
    node = NodeKey(data[:PUBLIC_BYTES])
    signature = data[PUBLIC_BYTES:]
    if len(signature) != SIGNATURE_BYTES or not verify(node, _DOMAIN + token.encode(), signature):
        return None
    return room_of(node)
