"""
Folders that Linux encrypts itself (ext4, F2FS): the calls for it, which need no privilege.

Source: <linux/fscrypt.h>, policies of version 2.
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
#: Version 2, contents by AES-256-XTS, names by AES-256-CTS and padded to 32 bytes.
_POLICY: Final = bytes((2, 1, 4, 3, 0, 0, 0, 0))
_IDENTIFIER_BYTES: Final = 16
_BY_IDENTIFIER: Final = 2
_SPECIFIER: Final = "=I4x32s"

#: What `state` says. A key is going while files that it has opened are in use.
OFF, LOCKED, UNLOCKED, LOCKING = _STATES = ("off", "locked", "unlocked", "locking")


def _call(folder: Path, request: int, argument: bytes) -> bytes:
    handle = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        return fcntl.ioctl(handle, request, argument)
    finally:
        os.close(handle)


def _identifier(folder: Path) -> bytes:
    """Of the key with which *folder* is encrypted; empty if it is not, or is not there."""
    size = len(_POLICY) + _IDENTIFIER_BYTES
    try:
        policy = _call(folder, _GET_POLICY, struct.pack(f"=Q{size}x", size))[-size:]
    except OSError:
        return b""
    return policy[len(_POLICY) :] if policy[0] == _POLICY[0] else b""


def state(folder: Path) -> str:
    """Whether *folder* is encrypted, and whether it can be read now."""
    key = _identifier(folder) if sys.platform == "linux" else b""
    if not key:
        return OFF
    found = _call(folder, _KEY_STATUS, struct.pack(f"{_SPECIFIER}88x", _BY_IDENTIFIER, key))
    status: int = struct.unpack_from("=64xI", found)[0]
    return _STATES[status]


def refuse_locked(folder: Path) -> None:
    """Raises HomeLocked where no file is found by its name, although it may be there."""
    if state(folder) in {LOCKED, LOCKING}:
        raise HomeLocked(f"{folder} is encrypted and locked", hint="mesh encryption unlock")


def add_key(folder: Path, key: bytes) -> bytes:
    """Give the file system of *folder* a key, until it is unmounted; its identifier."""
    asked = struct.pack(f"{_SPECIFIER}I36x", _BY_IDENTIFIER, b"", len(key)) + key
    found: bytes = struct.unpack_from(_SPECIFIER, _call(folder, _ADD_KEY, asked))[1]
    return found[:_IDENTIFIER_BYTES]


def encrypt(folder: Path, key: bytes) -> None:
    """Have all encrypted that comes into an empty *folder*."""
    _call(folder, _SET_POLICY, _POLICY + add_key(folder, key))


def remove_key(folder: Path) -> None:
    """Take back the key that this user has given for *folder*."""
    asked = struct.pack(f"{_SPECIFIER}24x", _BY_IDENTIFIER, _identifier(folder))
    # Asked of the folder itself, that would be in use.
    _call(folder.parent, _REMOVE_KEY, asked)
