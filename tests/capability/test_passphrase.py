"""Passphrase encryption of files."""

from __future__ import annotations

from io import BytesIO

import pytest

from capability.passphrase import (
    CHUNK_BYTES,
    ENCRYPTED_MAGIC,
    WrongPassphrase,
    decrypt_stream,
    encrypt_stream,
)

SALT = b"s" * 16


@pytest.fixture(autouse=True)
def guesses_are_cheap(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lower the key derivation cost. `tests/worst/test_backup.py` uses the real one."""
    monkeypatch.setattr("capability.passphrase._MEMORY_BYTES", 1024 * 1024)


def seal(data: bytes, passphrase: bytes = b"right") -> bytes:
    return b"".join(encrypt_stream(BytesIO(data), passphrase, salt=SALT))


def open_(data: bytes, passphrase: bytes = b"right") -> bytes:
    return b"".join(decrypt_stream(BytesIO(data), passphrase))


@pytest.mark.parametrize("size", [0, 1, CHUNK_BYTES, CHUNK_BYTES + 1, 2 * CHUNK_BYTES])
def test_encryption_round_trips(size: int) -> None:
    data = b"ab" * (size // 2) + b"c" * (size % 2)
    assert data[:16] not in seal(data) or not data
    assert open_(seal(data)) == data


def test_wrong_passphrase_is_refused() -> None:
    with pytest.raises(WrongPassphrase, match="another passphrase"):
        open_(seal(b"text"), b"wrong")
    with pytest.raises(WrongPassphrase, match="not encrypted"):
        open_(b"PK text that is no sealed file at all")


def test_modified_reordered_or_missing_chunk_is_detected() -> None:
    data, part = seal(b"a" * CHUNK_BYTES + b"b" * CHUNK_BYTES + b"c"), CHUNK_BYTES + 16
    head, first, second, last = (
        data[: len(ENCRYPTED_MAGIC) + 16],
        data[len(ENCRYPTED_MAGIC) + 16 :][:part],
        data[len(ENCRYPTED_MAGIC) + 16 + part :][:part],
        data[len(ENCRYPTED_MAGIC) + 16 + 2 * part :],
    )
    for bad in (
        head + second + first + last,
        head + first + second,
        head + first + last,
        head + first + second + last[:-1],
        head + first[:-1] + b"\0" + second + last,
    ):
        with pytest.raises(WrongPassphrase):
            open_(bad)
