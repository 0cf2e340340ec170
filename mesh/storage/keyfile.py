"""
The key file: 46 bytes, private to its owner, written once and never replaced.

    magic    8 bytes  "WNMKEY", CR, LF: detects a copy made in text mode
    version  1 byte   1
    kdf      1 byte   0: the seed is not encrypted (other values: reserved for passphrases)
    seed    32 bytes  an Ed25519 seed
    check    4 bytes  BLAKE2b of the preceding bytes: one flipped bit would change the identity

The file is written under a temporary name, synced and then linked into place, so it appears
atomically and never overwrites an existing key. Reading checks the open file rather than its path,
so the file cannot be swapped between the check and the read.

Python cannot wipe memory, so the seed stays in the process. Core dumps are disabled instead.
"""

from __future__ import annotations

import errno
import hashlib
import os
import resource
import stat
import sys
from pathlib import Path
from typing import Final

from mesh.core.errors import StorageError
from mesh.storage.errors import HomeExists, KeyFileRefused
from mesh.storage.fsync import full_fsync, sync_folder

MAGIC: Final = b"WNMKEY\r\n"
VERSION: Final = 1
KDF_NONE: Final = 0
SEED_BYTES: Final = 32
CHECK_BYTES: Final = 4
FILE_BYTES: Final = len(MAGIC) + 2 + SEED_BYTES + CHECK_BYTES

#: From linux/prctl.h.
_PR_SET_DUMPABLE: Final = 4

_CHECK_DOMAIN: Final = b"worknode-mesh/v1/key-file\0"
_OTHERS: Final = stat.S_IRWXG | stat.S_IRWXO


def disable_core_dumps() -> None:
    """Prevent a crash from writing this process's memory to a file or a crash reporter."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    if sys.platform == "linux":
        import ctypes  # noqa: PLC0415 - every command loads this module, and only the node needs it

        # The resource limit is ignored when core dumps are piped to a program, as with systemd.
        ctypes.CDLL(None).prctl(_PR_SET_DUMPABLE, 0, 0, 0, 0)


def create_key(path: Path) -> bytes:
    """
    Generate a node's private key, and write it durably to *path*.

    The caller must hold the lock on the home.

    Returns:
        The Ed25519 seed.

    Raises:
        HomeExists: The file already exists. It is not modified.
        StorageError: Disk I/O failed.
    """
    seed = os.urandom(SEED_BYTES)
    new = path.with_name(f".{path.name}.new")
    try:
        # Remove an unused seed left by a crash before the link.
        new.unlink(missing_ok=True)
        try:
            _write_synced(new, _encode(seed))
            os.link(new, path, follow_symlinks=False)
        finally:
            # A partial or unlinked key was never in use.
            new.unlink(missing_ok=True)
        sync_folder(path.parent)
    except FileExistsError as error:
        raise HomeExists(
            f"the node's key file {path} exists already", hint="use it, or choose another --home"
        ) from error
    except OSError as error:
        raise StorageError(
            f"{path}: cannot write the key: {error.strerror}",
            hint=f"check that you can write to {path.parent} and that its disk has space",
        ) from error
    return seed


def read_key(path: Path) -> bytes:
    """
    Return the node's private key, an Ed25519 seed, from its key file.

    Raises:
        KeyFileRefused: The file is missing, a link, not private to this user, or not a key file.
        StorageError: Disk I/O failed.
    """
    try:
        # Without O_NONBLOCK, opening a FIFO at this path would block.
        handle = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError as error:
        raise _open_error(path, error) from error
    try:
        _refuse_exposed(path, os.fstat(handle))
        data = os.read(handle, FILE_BYTES + 1)
    except OSError as error:
        raise StorageError(
            f"{path}: cannot read the key: {error.strerror}", hint="check the system log"
        ) from error
    finally:
        os.close(handle)
    return _decode(path, data)


def _write_synced(path: Path, data: bytes) -> None:
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
    handle = os.open(path, flags, 0o600)
    try:
        # The umask may have removed the owner's permissions too.
        os.fchmod(handle, 0o600)
        written = os.write(handle, data)
        if written != len(data):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(path))
        full_fsync(handle)
    finally:
        os.close(handle)


def _open_error(path: Path, error: OSError) -> KeyFileRefused | StorageError:
    match error.errno:
        case errno.ENOENT:
            return KeyFileRefused(
                f"the key file {path} does not exist",
                hint="restore it, or create a new node with `mesh init`",
            )
        case errno.ELOOP:
            return KeyFileRefused(
                f"{path} is a symbolic link", hint="put the key file itself there, with mode 600"
            )
        case _:
            return StorageError(
                f"{path}: cannot open the key: {error.strerror}",
                hint=f"check that you own {path} and can read it",
            )


def _refuse_exposed(path: Path, status: os.stat_result) -> None:
    if not stat.S_ISREG(status.st_mode):
        raise KeyFileRefused(f"{path} is not a regular file", hint="restore the key file")
    if status.st_uid != os.geteuid():
        raise KeyFileRefused(
            f"{path} belongs to user {status.st_uid}, but you are user {os.geteuid()}",
            hint=f"run as its owner, or `chown {os.geteuid()} {path}` if the key is yours",
        )
    if status.st_mode & _OTHERS:
        raise KeyFileRefused(
            f"{path} has mode {stat.S_IMODE(status.st_mode):o}: others may read or replace the key",
            hint=f"chmod 600 {path}",
        )


def _check(data: bytes) -> bytes:
    return hashlib.blake2b(_CHECK_DOMAIN + data, digest_size=CHECK_BYTES).digest()


def _encode(seed: bytes) -> bytes:
    assert len(seed) == SEED_BYTES
    data = MAGIC + bytes((VERSION, KDF_NONE)) + seed
    return data + _check(data)


def _decode(path: Path, data: bytes) -> bytes:
    # Never include the file's bytes in a message: they may still be a key.
    hint = "restore the key file from a copy that never ran, or create a new node with `mesh init`"
    if not data.startswith(MAGIC):
        raise KeyFileRefused(f"{path} is not a key file", hint=hint)
    version, kdf = data[len(MAGIC) : len(MAGIC) + 2].ljust(2, b"\0")
    if version > VERSION or kdf != KDF_NONE:
        raise KeyFileRefused(
            f"the key file {path} is of a newer format (version {version}, kdf {kdf})",
            hint="upgrade worknode-mesh on this machine",
        )
    if version != VERSION or len(data) != FILE_BYTES or _check(data[:-4]) != data[-4:]:
        raise KeyFileRefused(f"{path} is damaged or truncated", hint=hint)
    return data[len(MAGIC) + 2 : -CHECK_BYTES]
