"""
The recovery code, which the founder writes down, and the key derived from it.

    code  base32 (lower case, in groups of four) of secret b16 ‖ 4 check bytes

Source: docs/development/formats/log.md §11.
"""

from __future__ import annotations

import base64
from typing import Final

from capability.errors import TicketError
from capability.ids import DOMAIN_RECOVERY, DOMAIN_RECOVERY_CODE, digest
from capability.keys import SeedSigner

__all__ = ["SECRET_BYTES", "recovery_code", "recovery_key", "recovery_of"]

#: Too long to guess, yet short enough to write down.
SECRET_BYTES: Final = 16
_CHECK_BYTES: Final = 4
_GROUP: Final = 4


def recovery_code(secret: bytes) -> str:
    """Format 16 random bytes as a recovery code, with a checksum, for a person to write down."""
    assert len(secret) == SECRET_BYTES
    text = base64.b32encode(secret + _check(secret)).decode().lower()
    return "-".join(text[at : at + _GROUP] for at in range(0, len(text), _GROUP))


def recovery_key(code: str) -> SeedSigner:
    """
    Derive the recovery signing key from a written-down code, ignoring spaces, hyphens and case.

    Raises:
        TicketError: The code is mistyped.
    """
    letters = "".join(code.split()).replace("-", "").upper()
    try:
        data = base64.b32decode(letters)
    except ValueError:
        data = b""
    secret = data[:SECRET_BYTES]
    check = data[SECRET_BYTES:]
    if len(secret) != SECRET_BYTES or check != _check(secret):
        raise TicketError("the recovery code is mistyped; check each group of four characters")
    return SeedSigner(digest(DOMAIN_RECOVERY_CODE, secret))


def recovery_of(public: bytes) -> bytes:
    """Return the commitment to the recovery key that a genesis stores."""
    return digest(DOMAIN_RECOVERY, public)


def _check(secret: bytes) -> bytes:
    return digest(DOMAIN_RECOVERY_CODE, b"check" + secret, _CHECK_BYTES)
