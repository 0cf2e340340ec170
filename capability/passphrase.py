"""
Authenticated file encryption with a passphrase.

    ENCRYPTED_MAGIC ‖ salt b16 ‖ chunks of 1 MiB (the last may be shorter)

The key is derived from the passphrase and salt by Argon2id, with 64 MiB of memory and three passes.
Each chunk is encrypted with XChaCha20-Poly1305. Its nonce contains its number and whether it is the
last, so omitted, reordered and truncated chunks are detected.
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

ENCRYPTED_MAGIC: Final = b"worknode-mesh sealed 1\n"
#: A random salt gives each file its own key.
SALT_BYTES: Final = 16
#: Files are encrypted in chunks so that they can be streamed.
CHUNK_BYTES: Final = 1024 * 1024
_KEY_BYTES: Final = 32
_TAG_BYTES: Final = 16
_NONCE_BYTES: Final = 24
#: libsodium's "interactive" memory limit with one more pass: 0.2 s per guess.
#: Source: RFC 9106, §4.
_PASSES: Final = 3
_MEMORY_BYTES: Final = 64 * 1024 * 1024


class WrongPassphrase(CapabilityError):
    """The passphrase is wrong, or the file was modified."""


def _key(passphrase: bytes, salt: bytes) -> bytes:
    key: bytes = crypto_pwhash_alg(
        _KEY_BYTES, passphrase, salt, _PASSES, _MEMORY_BYTES, crypto_pwhash_ALG_ARGON2ID13
    )
    return key


def _nonce(number: int, *, is_last: bool) -> bytes:
    return number.to_bytes(8, "big") + bytes((is_last,)) + bytes(_NONCE_BYTES - 9)


def encrypt_stream(source: BinaryIO, passphrase: bytes, *, salt: bytes) -> Iterator[bytes]:
    """Yield the rest of *source*, encrypted. *salt* must be random and used only once."""
    key = _key(passphrase, salt)
    yield ENCRYPTED_MAGIC + salt
    number = 0
    chunk = source.read(CHUNK_BYTES)
    while True:
        next_chunk = source.read(CHUNK_BYTES)
        nonce = _nonce(number, is_last=not next_chunk)
        yield crypto_aead_xchacha20poly1305_ietf_encrypt(chunk, ENCRYPTED_MAGIC, nonce, key)
        if not next_chunk:
            return
        number = number + 1
        chunk = next_chunk


def decrypt_stream(source: BinaryIO, passphrase: bytes) -> Iterator[bytes]:
    """
    Yield the decrypted contents of *source*.

    Raises:
        WrongPassphrase: A chunk failed to decrypt. Discard the chunks yielded before it.
    """
    head = source.read(len(ENCRYPTED_MAGIC) + SALT_BYTES)
    if len(head) < len(ENCRYPTED_MAGIC) + SALT_BYTES or not head.startswith(ENCRYPTED_MAGIC):
        raise WrongPassphrase("the file is not encrypted")
    key = _key(passphrase, head[len(ENCRYPTED_MAGIC) :])
    number = 0
    chunk = source.read(CHUNK_BYTES + _TAG_BYTES)
    while True:
        next_chunk = source.read(CHUNK_BYTES + _TAG_BYTES)
        nonce = _nonce(number, is_last=not next_chunk)
        try:
            yield crypto_aead_xchacha20poly1305_ietf_decrypt(chunk, ENCRYPTED_MAGIC, nonce, key)
        except (CryptoError, ValueError) as error:
            if number == 0:
                raise WrongPassphrase(
                    "another passphrase was used, or the encrypted file is damaged"
                ) from error
            raise WrongPassphrase("the encrypted file is damaged") from error
        if not next_chunk:
            return
        number = number + 1
        chunk = next_chunk
