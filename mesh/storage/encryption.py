"""
Encryption of a whole home at rest by the file system: key, database, logs and settings.

The encryption key is random. It is wrapped with the passphrase and stored in an extended attribute
of the folder, which is readable while the folder is locked and moves with it.

The file system covers every file, including temporary copies, and leaves durability and salvage
unchanged. SQLCipher would cover only the database, and FUSE would add a process between a commit
and the disk.
"""

from __future__ import annotations

import ctypes
import errno
import os
import shutil
import sys
from contextlib import suppress
from io import BytesIO
from pathlib import Path
from typing import Final

from capability.passphrase import SALT_BYTES, WrongPassphrase, decrypt_stream, encrypt_stream
from mesh.core.errors import Conflict, Denied, Precondition
from mesh.storage import copies, fscrypt
from mesh.storage.fsync import full_fsync, sync_folder
from mesh.storage.home import Home

_ATTRIBUTE: Final = "user.worknode-mesh.key"
#: Constants of renameat2(2).
_AT_FDCWD = -100
_RENAME_EXCHANGE = 2


def staging_folder(home: Home) -> Path:
    """
    Return the temporary folder used while a node's home is being encrypted.

    It first contains the encrypted copy and, after the swap, the plaintext to be deleted.
    """
    return home.path.with_name(f".{home.path.name}.encrypting")


def encrypt(home: Home, passphrase: bytes) -> None:
    """
    Encrypt a node's home, or an empty one for a future node, and leave it unlocked.

    If interrupted at any point, the home is intact, either plain or encrypted, and a second call
    finishes the work.

    Raises:
        Precondition: The file system does not support it, or the folder has unrelated contents.
        Conflict: The home is in use or already encrypted.
        OSError: Disk I/O failed.
    """
    if sys.platform != "linux":
        raise Precondition("folder encryption requires Linux", hint="on macOS turn on FileVault")
    Home.prepare(home.path)
    if not home.exists and set(home.path.iterdir()) - {home.lock_path}:
        raise Precondition(
            f"{home.path} contains no node, and is not empty", hint="choose another --home"
        )
    staging = staging_folder(home)
    with home.lock():
        if was_begun := staging.exists():
            shutil.rmtree(staging)
        if fscrypt.state(home.path) == fscrypt.OFF:
            _replace(home, staging, passphrase)
        elif was_begun:
            _key(home, passphrase)
        else:
            raise Conflict(
                f"{home.path} is encrypted already",
                hint="to change the passphrase: mesh encryption passphrase",
            )


def _replace(home: Home, staging: Path, passphrase: bytes) -> None:
    key = os.urandom(fscrypt.KEY_BYTES)
    staging.mkdir(mode=0o700)
    try:
        _begin(staging, key)
        # Keep nodes from starting in the new folder while the old one is deleted.
        with Home(staging).lock():
            shutil.copytree(
                home.path, staging, symlinks=True, copy_function=_copy, dirs_exist_ok=True
            )
            if not copies.is_copy(home.path):
                copies.mark_original(staging)
            for folder, _, _ in os.walk(staging):
                sync_folder(Path(folder))
            _store_key(staging, key, passphrase)
            _exchange(home.path, staging)
            shutil.rmtree(staging)
    finally:
        shutil.rmtree(staging, ignore_errors=True)


def _begin(staging: Path, key: bytes) -> None:
    try:
        fscrypt.encrypt(staging, key)
    except OSError as error:
        if error.errno not in {errno.ENOTTY, errno.EOPNOTSUPP}:
            raise
        raise Precondition(
            f"the file system of {staging.parent} does not encrypt folders",
            hint="on ext4, run `sudo tune2fs -O encrypt DEVICE` (`df` names the device); "
            "on other file systems, put the home on an encrypted disk",
        ) from error


def _copy(source: str, target: str) -> None:
    # Skip sockets left by a killed node.
    if Path(source).is_file():
        shutil.copy2(source, target)
        with Path(target).open("rb") as file:
            full_fsync(file.fileno())


def _exchange(first: Path, second: Path) -> None:
    """Swap two folders atomically. Python has no wrapper for this call."""
    rename = ctypes.CDLL(None, use_errno=True).renameat2
    if rename(_AT_FDCWD, bytes(first), _AT_FDCWD, bytes(second), _RENAME_EXCHANGE):
        code = ctypes.get_errno()
        raise OSError(
            code,
            f"cannot replace the folder with its encrypted copy: {os.strerror(code)}",
            str(first),
        )
    sync_folder(first.parent)


def _store_key(folder: Path, key: bytes, passphrase: bytes) -> None:
    data = b"".join(encrypt_stream(BytesIO(key), passphrase, salt=os.urandom(SALT_BYTES)))
    os.setxattr(folder, _ATTRIBUTE, data)
    sync_folder(folder)


def state(home: Home) -> str:
    """
    Return a home's encryption state: "off", "locked", "unlocked" or "locking".

    Raises HomeMissing for an unencrypted folder that contains no node.
    """
    current = fscrypt.state(home.path)
    if current == fscrypt.OFF:
        Home.open(home.path)
    return current


def require_encrypted(home: Home) -> None:
    """Raise HomeMissing or Precondition unless this program encrypted the home."""
    if state(home) == fscrypt.OFF:
        raise Precondition(f"{home.path} is not encrypted", hint="encrypt it: mesh encryption on")
    if _ATTRIBUTE not in os.listxattr(home.path):
        raise Precondition(
            f"another program has encrypted {home.path}", hint="unlock it with that program"
        )


def _key(home: Home, passphrase: bytes) -> bytes:
    require_encrypted(home)
    try:
        return b"".join(decrypt_stream(BytesIO(os.getxattr(home.path, _ATTRIBUTE)), passphrase))
    except WrongPassphrase as error:
        raise Denied(
            f"wrong passphrase for {home.path}",
            hint="try again; if it is lost, restore a backup or join again with a new --home",
        ) from error


def unlock(home: Home, passphrase: bytes) -> None:
    """
    Make an encrypted home readable until it is locked or the machine restarts.

    Raises Denied for a wrong passphrase, or Precondition if this program did not encrypt it.
    """
    fscrypt.add_key(home.path, _key(home, passphrase))


def change_passphrase(home: Home, *, old: bytes, new: bytes) -> None:
    """
    Change an encrypted home's passphrase without rewriting any file.

    Raises Denied if *old* is wrong, or Precondition if this program did not encrypt it.
    """
    _store_key(home.path, _key(home, old), new)


def lock(home: Home) -> None:
    """
    Make an encrypted home unreadable, by removing its key from the kernel.

    Raises:
        Precondition: It is not encrypted.
        Conflict: Its node is running, or some of its files remain readable.
    """
    require_encrypted(home)
    if fscrypt.state(home.path) == fscrypt.UNLOCKED:
        home.lock().release()
    # The result is checked below.
    with suppress(OSError):
        fscrypt.remove_key(home.path)
    if fscrypt.state(home.path) != fscrypt.LOCKED:
        raise Conflict(
            f"{home.path} is not locked: a program has it open, or another user has unlocked it",
            hint="stop that program or leave the folder, then lock it again as that user",
        )
