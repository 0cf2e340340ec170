"""
Crash-safe replacement of a node's database, which loses neither the old nor the new one.

First the old files are copied aside. Then a marker file is written, which prevents a node from
starting. Finally the new files are moved into place and the marker is removed.
"""

from __future__ import annotations

import os
import shutil
import time
from itertools import chain, count
from pathlib import Path
from typing import Final

from mesh.core.errors import StorageError
from mesh.storage import Home
from mesh.storage.fsync import sync_folder
from mesh.storage.replacing import replacing
from mesh.storage.schema import repair_marker
from mesh.storage.wal import wal_of

#: The temporary name of a file being written. If a crash leaves it, the next swap removes it.
PART: Final = "mesh.db.part"
#: The marker's second word when the new database and key are complete and only need moving.
_NEW_KEY: Final = "key"
#: The marker's second word when the old database is intact and merely behind its peers.
_INTACT: Final = "whole"


def new_database(home: Home) -> Path:
    """Return the temporary path at which a repair builds the node's replacement database."""
    return home.database_path.with_name(home.database_path.name + ".new")


def new_key(home: Home) -> Path:
    """Return the temporary path at which a node's new identity key is written before it is used."""
    return home.key_path.with_name(home.key_path.name + ".next")


def old_database(home: Home) -> Path:
    """
    Return the path of the copy of the old database that an unfinished repair has kept.

    Raises:
        StorageError: The marker file that records the unfinished repair is damaged.
    """
    return home.database_path.with_name(_read_marker(home)[0])


def is_new_key(home: Home) -> bool:
    """
    Whether a replacement of the node's key was interrupted with only the final renames left.

    Raises:
        StorageError: The marker file that records the unfinished replacement is damaged.
    """
    return repair_marker(home.database_path).exists() and _read_marker(home)[1:] == [_NEW_KEY]


def was_intact(home: Home) -> bool:
    """
    Whether the database was undamaged when the now interrupted repair began.

    Such a repair is of a node that was only behind its peers, for example after a restore.

    Raises:
        StorageError: The marker file that records the unfinished repair is damaged.
    """
    return _read_marker(home)[1:] == [_INTACT]


def _read_marker(home: Home) -> list[str]:
    path = home.database_path
    marker = repair_marker(path)
    fields = marker.read_bytes().decode(errors="replace").split()
    if not fields or not fields[0].startswith(path.name + ".") or "/" in fields[0]:
        raise StorageError(
            f"the repair's marker file {marker} is damaged: it does not name the old database",
            hint=f"write the name of the newest {path.name}.damaged-… or {path.name}.old-… that "
            "is in the same folder into this file, then try again",
        )
    return fields


def install_replacement(home: Home) -> None:
    """Finish a repair by moving the new database, and any new key, into place. Safe to repeat."""
    path = home.database_path
    if new_database(home).exists():
        new_database(home).replace(path)
    remove(wal_of(path), path.with_name(path.name + "-shm"))
    if is_new_key(home) and new_key(home).exists():
        new_key(home).replace(home.key_path)
    sync_folder(path.parent)
    repair_marker(path).unlink(missing_ok=True)
    sync_folder(path.parent)


def preserve_key(home: Home) -> Path:
    """Keep the node's key file under a second name before it is replaced; return that path."""
    for known in sorted(home.path.glob(f"{home.key_path.name}.old-*")):
        if known.samefile(home.key_path):
            # An interrupted replacement has already kept this key.
            return known
    aside = _unused_path(home.key_path, "old")
    os.link(home.key_path, aside, follow_symlinks=False)
    sync_folder(home.path)
    return aside


def _unused_path(path: Path, label: str) -> Path:
    stamp = time.strftime("%Y%m%d-%H%M%S", time.gmtime())
    names = (
        f"{path.name}.{label}-{stamp}{suffix}"
        for suffix in chain([""], map("-{}".format, count(2)))
    )
    return next(candidate for name in names if not (candidate := path.with_name(name)).exists())


def preserve_database(
    home: Home, *, label: str = "damaged", is_key_new: bool = False, is_intact: bool = False
) -> Path:
    """
    Copy the node's database before it is replaced, and return the path of the durable copy.

    It then writes a marker file that names the copy, and that prevents the node from starting until
    the replacement is finished.
    """
    path = home.database_path
    mark = repair_marker(path)
    aside = _unused_path(path, label)
    # Copy the write-ahead log first, so that the copy is complete once the database file exists.
    for old, copy in ((wal_of(path), wal_of(aside)), (path, aside)):
        if old.exists():
            _write_atomically(copy, old)
    sync_folder(path.parent)
    state = _NEW_KEY if is_key_new else _INTACT if is_intact else ""
    _write_atomically(mark, f"{aside.name} {state}".rstrip())
    sync_folder(path.parent)
    return aside


def _write_atomically(path: Path, content: Path | str) -> None:
    """Atomically create the file *path* with the text *content*, or as a copy if that is a path."""
    with replacing(path, mode=0o600, is_durable=True, draft_name=PART) as target:
        if isinstance(content, str):
            target.write(content.encode())
        else:
            with content.open("rb") as source:
                shutil.copyfileobj(source, target)


def remove(*paths: Path) -> None:
    """Delete SQLite database files together with their `-wal` and `-shm` files."""
    for path in paths:
        for name in (path.name, path.name + "-wal", path.name + "-shm"):
            path.with_name(name).unlink(missing_ok=True)
