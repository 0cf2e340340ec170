"""
Unprivileged calls for Linux's native folder encryption (ext4, F2FS).

Source: <linux/fscrypt.h>, version 2 policies.
"""

from __future__ import annotations

import fcntl
import os
import struct
import sys
from pathlib import Path
from typing import Final

from mesh.storage.errors import HomeLocked

#: The longest key that Linux accepts for an encrypted directory.
KEY_BYTES: Final = 64

_SET_POLICY: Final = 0x800C6613
_GET_POLICY: Final = 0xC0096616
_ADD_KEY: Final = 0xC0506617
_REMOVE_KEY: Final = 0xC0406618
_KEY_STATUS: Final = 0xC080661A
#: Version 2, AES-256-XTS for contents, AES-256-CTS for names padded to 32 bytes.
_POLICY: Final = bytes((2, 1, 4, 3, 0, 0, 0, 0))
_IDENTIFIER_BYTES: Final = 16
_BY_IDENTIFIER: Final = 2
_SPECIFIER: Final = "=I4x32s"

#: The results of `state`. "locking" means that the key was removed but files are still open.
OFF, LOCKED, UNLOCKED, LOCKING = _STATES = ("off", "locked", "unlocked", "locking")


def _call(folder: Path, request: int, argument: bytes) -> bytes:
    handle = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        return fcntl.ioctl(handle, request, argument)
    finally:
        os.close(handle)


def _identifier(folder: Path) -> bytes:
    """Return the id of the key that encrypts *folder*; empty if it is plain or missing."""
    size = len(_POLICY) + _IDENTIFIER_BYTES
    try:
        policy = _call(folder, _GET_POLICY, struct.pack(f"=Q{size}x", size))[-size:]
    except OSError:
        return b""
    return policy[len(_POLICY) :] if policy[0] == _POLICY[0] else b""


def state(folder: Path) -> str:
    """Return whether *folder* is encrypted and, if so, whether it is unlocked."""
    key = _identifier(folder) if sys.platform == "linux" else b""
    if not key:
        return OFF
    reply = _call(folder, _KEY_STATUS, struct.pack(f"{_SPECIFIER}88x", _BY_IDENTIFIER, key))
    status: int = struct.unpack_from("=64xI", reply)[0]
    return _STATES[status]


def refuse_locked(folder: Path) -> None:
    """Raise HomeLocked for a locked folder, whose files would otherwise appear missing."""
    if state(folder) in {LOCKED, LOCKING}:
        raise HomeLocked(
            f"{folder} is encrypted and locked", hint="unlock it: mesh encryption unlock"
        )


def add_key(folder: Path, key: bytes) -> bytes:
    """Load an encryption key into the file system of *folder*, until unmount. Return its id."""
    argument = struct.pack(f"{_SPECIFIER}I36x", _BY_IDENTIFIER, b"", len(key)) + key
    identifier: bytes = struct.unpack_from(_SPECIFIER, _call(folder, _ADD_KEY, argument))[1]
    return identifier[:_IDENTIFIER_BYTES]


def encrypt(folder: Path, key: bytes) -> None:
    """Encrypt everything that is later created in the empty *folder*."""
    _call(folder, _SET_POLICY, _POLICY + add_key(folder, key))


def remove_key(folder: Path) -> None:
    """Unload the encryption key that this user added for *folder*, which locks the folder."""
    argument = struct.pack(f"{_SPECIFIER}24x", _BY_IDENTIFIER, _identifier(folder))
    # Opening the folder itself would keep its key in use.
    _call(folder.parent, _REMOVE_KEY, argument)
