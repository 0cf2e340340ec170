"""
Pairing: authenticating a channel between strangers by comparing a short code.

The channel alone does not identify the other end: an attacker in the middle could open one to each
side. Both sides therefore display a code derived from the channel and a nonce from each. The member
commits to its nonce before it sees the other, so an attacker has a one-in-a-million chance per
attempt, and each failed attempt shows a user a wrong code.

    member   → [1, commitment b32, mesh's name, member's name]
    newcomer → [2, nonce b32]
    member   → [3, nonce b32]            both display the code; the users compare it
    member   → [4, ticket]               after its user has confirmed
    newcomer → [5]                       after its user has confirmed too

The bearer of a reusable ticket needs no code, since the handshake has proved that it has the key:

    newcomer → [6, id of the ticket's grant b32]
    member   → [7, outcome, an ordinary ticket or the reason]

Source: Serge Vaudenay, "Secure Communications over Insecure Channels Based on Short Authenticated
    Strings", CRYPTO 2005, section 4.
Differs: the handshake hash is authenticated instead of a message.
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Sequence
from enum import IntEnum
from typing import Final

from crdt.codec import decode, encode
from crdt.errors import CodecError
from mesh.channel.errors import HandshakeFailed

#: Used in place of the mesh id, which a newcomer does not know yet.
PAIRING_ID: Final = hashlib.blake2b(b"worknode-mesh/v1/pairing\0", digest_size=32).digest()
#: Long enough to be unguessable.
PAIRING_NONCE_BYTES: Final = 32
#: The longest pairing message, which carries a ticket.
PAIRING_BYTES_MAX: Final = 32 * 1024
_COMMITMENT: Final = b"worknode-mesh/v1/pairing-commitment\0"
_CODE: Final = b"worknode-mesh/v1/pairing-code\0"
_DIGITS: Final = 6

OFFER: Final = 1
ANSWER: Final = 2
REVEAL: Final = 3
TICKET: Final = 4
WELCOME: Final = 5
EXCHANGE: Final = 6
EXCHANGED: Final = 7
_FIELD_TYPES: Final[dict[int, tuple[type, ...]]] = {
    OFFER: (bytes, str, str),
    ANSWER: (bytes,),
    REVEAL: (bytes,),
    TICKET: (str,),
    WELCOME: (),
    EXCHANGE: (bytes,),
    EXCHANGED: (int, str),
}


class Exchanged(IntEnum):
    """A member's answer to a reusable ticket."""

    TICKET = 0
    #: The ticket is invalid.
    REFUSED = 1
    #: Another member, or this one later, may admit the bearer.
    UNABLE = 2


def commitment(handshake_hash: bytes, nonce: bytes) -> bytes:
    """Return the hash by which the inviting node commits to its pairing nonce before showing it."""
    return hashlib.blake2b(_COMMITMENT + handshake_hash + nonce, digest_size=32).digest()


def check_commitment(committed: bytes, handshake_hash: bytes, nonce: bytes) -> None:
    """Raise HandshakeFailed unless the inviter's pairing nonce matches the hash it sent earlier."""
    if not hmac.compare_digest(committed, commitment(handshake_hash, nonce)):
        raise HandshakeFailed("the pairing was tampered with; do not trust this peer")


def short_code(handshake_hash: bytes, member: bytes, newcomer: bytes) -> str:
    """
    Return the six-digit code, such as `123 456`, that two users compare to pair.

    *member* and *newcomer* are the two sides' nonces. The codes match unless there is a man in the
    middle.
    """
    data = _CODE + handshake_hash + member + newcomer
    number = int.from_bytes(hashlib.blake2b(data, digest_size=16).digest(), "big")
    digits = f"{number % 10**_DIGITS:0{_DIGITS}}"
    return f"{digits[:3]} {digits[3:]}"


def encode_pairing(kind: int, *parts: object) -> bytes:
    """Encode one pairing message."""
    return encode((kind, *parts))


def decode_pairing(data: bytes, kind: int) -> Sequence[object]:
    """Decode the fields of a pairing message. Raises HandshakeFailed unless its type is *kind*."""
    try:
        value = decode(data, size_max=PAIRING_BYTES_MAX, depth_max=1)
    except CodecError as error:
        raise HandshakeFailed(f"the peer's data is not a pairing message: {error}") from error
    if not isinstance(value, tuple) or value[:1] != (kind,):
        raise HandshakeFailed("the peer sent an unexpected pairing message for this step")
    parts = value[1:]
    types = _FIELD_TYPES[kind]
    if [type(part) for part in parts] != list(types):
        raise HandshakeFailed("the peer sent a malformed pairing message: wrong field types")
    if any(isinstance(part, bytes) and len(part) != PAIRING_NONCE_BYTES for part in parts):
        raise HandshakeFailed("the peer's pairing nonce or commitment has the wrong size")
    return parts
