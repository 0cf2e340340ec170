"""
A home that is encrypted at rest: key, database, logs and settings alike, by the file system.

Its key is random. Sealed with the passphrase it stands in an extended attribute of the folder,
which can be read while the folder is locked, and moves with it.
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

from capability.passphrase import SALT_BYTES, WrongPassphrase, opened, sealed
from mesh.core.errors import Conflict, Denied, Precondition
from mesh.storage import fscrypt
from mesh.storage.fsync import full_fsync
from mesh.storage.home import Home
from mesh.storage.keyfile import sync_folder

_ATTRIBUTE: Final = "user.worknode-mesh.key"
#: Of renameat2(2).
_AT_FDCWD, _RENAME_EXCHANGE = -100, 2


def leftover(home: Home) -> Path:
    """Where the encrypted copy is made, and where the plain home is until it is deleted."""
    return home.path.with_name(f".{home.path.name}.encrypting")


def encrypt(home: Home, passphrase: bytes) -> None:
    """
    Encrypt *home*, or the folder in which one is to be; it is unlocked then.

    Wherever this is killed the home is whole, plain or encrypted, and a second call ends the work.

    Raises:
        Precondition: The file system cannot do it, or the folder is no home.
        Conflict: A process runs on it, or it is encrypted already.
        OSError: The disk refused.
    """
    if sys.platform != "linux":
        raise Precondition("folder encryption requires Linux", hint="on macOS turn on FileVault")
    Home.prepare(home.path)
    if not home.exists and set(home.path.iterdir()) - {home.lock_path}:
        raise Precondition(
            f"{home.path} has no node, and is not empty", hint="choose another --home"
        )
    stage = leftover(home)
    with home.lock():
        if was_begun := stage.exists():
            shutil.rmtree(stage)
        if fscrypt.state(home.path) == fscrypt.OFF:
            _replace(home, stage, passphrase)
        elif was_begun:
            _key(home, passphrase)
        else:
            raise Conflict(
                f"{home.path} is encrypted already",
                hint="to change the passphrase: mesh encryption passphrase",
            )


def _replace(home: Home, stage: Path, passphrase: bytes) -> None:
    key = os.urandom(fscrypt.KEY_BYTES)
    stage.mkdir(mode=0o700)
    try:
        _begin(stage, key)
        # Nobody is to begin in the new one while the old one is being deleted.
        with Home(stage).lock():
            shutil.copytree(
                home.path, stage, symlinks=True, copy_function=_copy, dirs_exist_ok=True
            )
            for folder, _, _ in os.walk(stage):
                sync_folder(Path(folder))
            _keep(stage, key, passphrase)
            _exchange(home.path, stage)
            shutil.rmtree(stage)
    finally:
        shutil.rmtree(stage, ignore_errors=True)


def _begin(stage: Path, key: bytes) -> None:
    try:
        fscrypt.encrypt(stage, key)
    except OSError as error:
        if error.errno not in {errno.ENOTTY, errno.EOPNOTSUPP}:
            raise
        raise Precondition(
            f"the file system of {stage.parent} does not encrypt folders",
            hint="on ext4, run `sudo tune2fs -O encrypt DEVICE` (`df` names the device); "
            "on other file systems, put the home on an encrypted disk",
        ) from error


def _copy(source: str, target: str) -> None:
    # Not the sockets that a killed node has left.
    if Path(source).is_file():
        shutil.copy2(source, target)
        with Path(target).open("rb") as file:
            full_fsync(file.fileno())


def _exchange(one: Path, other: Path) -> None:
    """Two folders change names in one step, for which Python has no call."""
    rename = ctypes.CDLL(None, use_errno=True).renameat2
    if rename(_AT_FDCWD, bytes(one), _AT_FDCWD, bytes(other), _RENAME_EXCHANGE):
        code = ctypes.get_errno()
        raise OSError(code, f"it cannot be replaced: {os.strerror(code)}", str(one))
    sync_folder(one.parent)


def _keep(folder: Path, key: bytes, passphrase: bytes) -> None:
    data = b"".join(sealed(BytesIO(key), passphrase, salt=os.urandom(SALT_BYTES)))
    os.setxattr(folder, _ATTRIBUTE, data)
    sync_folder(folder)


def state(home: Home) -> str:
    """As `fscrypt.state`. Raises HomeMissing where there is neither a node nor encryption."""
    found = fscrypt.state(home.path)
    if found == fscrypt.OFF:
        Home.open(home.path)
    return found


def require_encrypted(home: Home) -> None:
    """Raises HomeMissing or Precondition unless a passphrase of this program opens *home*."""
    if state(home) == fscrypt.OFF:
        raise Precondition(f"{home.path} is not encrypted", hint="mesh encryption on")
    if _ATTRIBUTE not in os.listxattr(home.path):
        raise Precondition(
            f"another program has encrypted {home.path}", hint="unlock it with that program"
        )


def _key(home: Home, passphrase: bytes) -> bytes:
    require_encrypted(home)
    try:
        return b"".join(opened(BytesIO(os.getxattr(home.path, _ATTRIBUTE)), passphrase))
    except WrongPassphrase as error:
        raise Denied(
            f"wrong passphrase for {home.path}",
            hint="try again; if it is lost, restore a backup or join again with a new home",
        ) from error


def unlock(home: Home, passphrase: bytes) -> None:
    """Have *home* readable until it is locked or the machine stops. Raises Denied, Precondition."""
    fscrypt.add_key(home.path, _key(home, passphrase))


def change_passphrase(home: Home, *, old: bytes, new: bytes) -> None:
    """No file is written anew for it. Raises Denied, Precondition."""
    _keep(home.path, _key(home, old), new)


def lock(home: Home) -> None:
    """
    Have *home* unreadable.

    Raises:
        Precondition: It is not encrypted.
        Conflict: Its node runs, or something of it can still be read.
    """
    require_encrypted(home)
    if fscrypt.state(home.path) == fscrypt.UNLOCKED:
        home.lock().release()
    # Whether the key has gone is asked below.
    with suppress(OSError):
        fscrypt.remove_key(home.path)
    if fscrypt.state(home.path) != fscrypt.LOCKED:
        raise Conflict(
            f"{home.path} is not locked: a program has it open, or another user has unlocked it",
            hint="stop that program or leave the folder, then lock it again as that user",
        )
