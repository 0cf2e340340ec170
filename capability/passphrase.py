"""
Files that are sealed with a passphrase: nobody reads or changes them without it.

    SEALED ‖ salt b16 ‖ chunks, each of 1 MiB or, the last, of less

The key is Argon2id of the passphrase and the salt, with 64 MiB of memory and three passes. A chunk
is XChaCha20-Poly1305 under its number and whether it is the last, so that none can be left out, put
elsewhere or be missing at the end.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import BinaryIO, Final

from nacl.bindings import (
    crypto_aead_xchacha20poly1305_ietf_decrypt,
    crypto_aead_xchacha20poly1305_ietf_encrypt,
    crypto_pwhash_alg,
    crypto_pwhash_ALG_ARGON2ID13,
)
from nacl.exceptions import CryptoError

from capability.errors import CapabilityError

SEALED: Final = b"worknode-mesh sealed 1\n"
#: A random salt gives each file its own key.
SALT_BYTES: Final = 16
#: Files are encrypted in chunks so that they can be streamed.
CHUNK_BYTES: Final = 1024 * 1024
_KEY_BYTES: Final = 32
_TAG_BYTES: Final = 16
_NONCE_BYTES: Final = 24
#: libsodium's "interactive" memory with a pass more: 0.2 s for each guess. Source: RFC 9106, §4.
_PASSES: Final = 3
_MEMORY_BYTES: Final = 64 * 1024 * 1024


class WrongPassphrase(CapabilityError):
    """It does not open the file, or the file is not the one that was written."""


def _key(passphrase: bytes, salt: bytes) -> bytes:
    found: bytes = crypto_pwhash_alg(
        _KEY_BYTES, passphrase, salt, _PASSES, _MEMORY_BYTES, crypto_pwhash_ALG_ARGON2ID13
    )
    return found


def _nonce(number: int, *, is_last: bool) -> bytes:
    return number.to_bytes(8, "big") + bytes((is_last,)) + bytes(_NONCE_BYTES - 9)


def sealed(source: BinaryIO, passphrase: bytes, *, salt: bytes) -> Iterator[bytes]:
    """The sealed file of all that *source* still has; *salt* is random and used once."""
    key = _key(passphrase, salt)
    yield SEALED + salt
    number, chunk = 0, source.read(CHUNK_BYTES)
    while True:
        following = source.read(CHUNK_BYTES)
        nonce = _nonce(number, is_last=not following)
        yield crypto_aead_xchacha20poly1305_ietf_encrypt(chunk, SEALED, nonce, key)
        if not following:
            return
        number, chunk = number + 1, following


def opened(source: BinaryIO, passphrase: bytes) -> Iterator[bytes]:
    """
    What was sealed.

    Raises:
        WrongPassphrase: With the first chunk that does not open. Nothing before it is believed.
    """
    head = source.read(len(SEALED) + SALT_BYTES)
    if len(head) < len(SEALED) + SALT_BYTES or not head.startswith(SEALED):
        raise WrongPassphrase("it is not sealed")
    key = _key(passphrase, head[len(SEALED) :])
    number, chunk = 0, source.read(CHUNK_BYTES + _TAG_BYTES)
    while True:
        following = source.read(CHUNK_BYTES + _TAG_BYTES)
        nonce = _nonce(number, is_last=not following)
        try:
            yield crypto_aead_xchacha20poly1305_ietf_decrypt(chunk, SEALED, nonce, key)
        except (CryptoError, ValueError) as error:
            what = "another passphrase, or damaged" if number == 0 else "damaged"
            raise WrongPassphrase(what) from error
        if not following:
            return
        number, chunk = number + 1, following
