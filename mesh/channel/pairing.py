"""
Two machines that know nothing of each other, and two people who compare a short code.

The channel alone does not say who is at its other end: somebody between the two could have one with
each. Both therefore show a code made from the channel and of a random number of each side. The
member commits to its number before it sees the other, so whoever stands between them gets one guess
in a million for each attempt, and each attempt shows a person a code that is wrong.

    member   → [1, commitment b32, mesh's name, member's name]
    newcomer → [2, nonce b32]
    member   → [3, nonce b32]          both show the code; people compare
    member   → [4, ticket]             once its person has agreed
    newcomer → [5]                     once its own has, too

Source: Serge Vaudenay, "Secure Communications over Insecure Channels Based on Short Authenticated
    Strings", CRYPTO 2005, section 4.
Differs: what is authenticated is the handshake's hash, and not a message.
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Sequence
from typing import Final

from crdt.codec import decode, encode
from crdt.errors import CodecError
from mesh.channel.errors import HandshakeFailed

#: Stands where the id of a mesh does: a newcomer knows none yet.
PAIRING_ID: Final = hashlib.blake2b(b"worknode-mesh/v1/pairing\0", digest_size=32).digest()
#: Long enough to be unguessable.
PAIRING_NONCE_BYTES: Final = 32
#: A ticket is the longest that is said.
PAIRING_BYTES_MAX: Final = 32 * 1024
_COMMITMENT: Final = b"worknode-mesh/v1/pairing-commitment\0"
_CODE: Final = b"worknode-mesh/v1/pairing-code\0"
_DIGITS: Final = 6

OFFER: Final = 1
ANSWER: Final = 2
REVEAL: Final = 3
TICKET: Final = 4
WELCOME: Final = 5
_FORMS: Final[dict[int, tuple[type, ...]]] = {
    OFFER: (bytes, str, str),
    ANSWER: (bytes,),
    REVEAL: (bytes,),
    TICKET: (str,),
    WELCOME: (),
}


def commitment(handshake_hash: bytes, nonce: bytes) -> bytes:
    """What the member says first: its nonce, so that it cannot be changed, nor be known yet."""
    return hashlib.blake2b(_COMMITMENT + handshake_hash + nonce, digest_size=32).digest()


def check_commitment(said: bytes, handshake_hash: bytes, nonce: bytes) -> None:
    """Raises HandshakeFailed if the member has chosen its nonce after it had seen the other."""
    if not hmac.compare_digest(said, commitment(handshake_hash, nonce)):
        raise HandshakeFailed("somebody has changed what was said: this is not to be trusted")


def short_code(handshake_hash: bytes, member: bytes, newcomer: bytes) -> str:
    """The code that both people see if nobody stands between them: `123 456`."""
    data = _CODE + handshake_hash + member + newcomer
    number = int.from_bytes(hashlib.blake2b(data, digest_size=16).digest(), "big")
    digits = f"{number % 10**_DIGITS:0{_DIGITS}}"
    return f"{digits[:3]} {digits[3:]}"


def say(kind: int, *parts: object) -> bytes:
    """One message of a pairing."""
    return encode((kind, *parts))


def hear(data: bytes, kind: int) -> Sequence[object]:
    """The parts of the message that must come now. Raises HandshakeFailed if it is another."""
    try:
        value = decode(data, size_max=PAIRING_BYTES_MAX, depth_max=1)
    except CodecError as error:
        raise HandshakeFailed(f"not a message of a pairing: {error}") from error
    if not isinstance(value, tuple) or value[:1] != (kind,):
        raise HandshakeFailed("another message than was expected")
    parts, forms = value[1:], _FORMS[kind]
    if [type(part) for part in parts] != list(forms):
        raise HandshakeFailed("a message of a pairing has not its form")
    if any(isinstance(part, bytes) and len(part) != PAIRING_NONCE_BYTES for part in parts):
        raise HandshakeFailed("a number of a pairing has not its size")
    return parts
