"""
A back-up: a home in one file, made while its node runs, and checked before it gets its name.

It is a zip archive, so that anybody can look into it: `mesh.db` as it was at one moment, the key,
how the node was told to start, and at last `backup.json` with what each of them must be. With a
passphrase the archive is sealed (`capability.passphrase`).
`mesh.node.restore` reads it again.
"""

from __future__ import annotations

import json
import os
import shutil
import sqlite3
import zipfile
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path
from threading import Lock
from typing import Any, BinaryIO, Final

from capability.keys import SeedSigner
from capability.passphrase import SALT_BYTES, sealed
from crdt.classes import frozen
from mesh.core.chunks import META_BEHIND
from mesh.core.errors import Conflict, NotHereYet, StorageError, UsageError
from mesh.core.version import VERSION
from mesh.replica.write.genesis import META_MESH
from mesh.storage import Home, SqliteStore, blobs
from mesh.storage.blobs import BlobStore
from mesh.storage.fsync import full_fsync
from mesh.storage.keyfile import sync_folder
from mesh.storage.schema import storage_error
from mesh.storage.sqlite import copy_database

FORMAT: Final = 1
DATABASE: Final = "mesh.db"
KEY: Final = "identity.key"
MANIFEST: Final = "backup.json"
#: What else of a home is kept, if it is there: the node's settings and its tokens' hashes.
SETTINGS: Final = ("config.toml", "up.json", "tokens.json")
_CHUNK_BYTES: Final = 1024 * 1024
#: Most of it is hashes and signatures: a higher level takes longer and gains little.
_LEVEL: Final = 1

#: Of a passphrase; a longer line is cut. Longer than any sentence.
PASSPHRASE_BYTES_MAX: Final = 1024

#: Two at a time would take the disk twice; the process that has the home's lock makes them all.
_ONE: Final = Lock()


@frozen
class BackedUp:
    """What a back-up has."""

    path: Path
    size: int
    entries: int
    files: int


def back_up(
    home: Home,
    target: Path,
    wall_ms: int,
    *,
    passphrase_file: Path | None = None,
    with_files: bool = False,
) -> BackedUp:
    """
    Write *home* into the new file *target*, private to its owner; whole and durable, or not there.

    For a thread of the process that runs on the home. Writing goes on meanwhile: what is committed
    after the beginning is not in it. Cost: reads the database twice, and needs its size in space.

    Args:
        home: Whose node this process is, or nobody's.
        target: Where there is nothing yet.
        wall_ms: The present.
        passphrase_file: Has the passphrase with which it is sealed; else it is a zip archive.
        with_files: Also include the attached files that this node stores.

    Raises:
        UsageError: There is no passphrase in the file.
        Conflict: *target* exists, or another back-up is under way.
        NotHereYet: This new member has the state alone, of which nobody could go on.
        StorageError: The database is damaged, or the disk refused.
    """
    passphrase = read_passphrase(passphrase_file) if passphrase_file is not None else b""
    if os.path.lexists(target):
        raise Conflict(f"{target} exists", hint="name a new file")
    if not _ONE.acquire(blocking=False):
        raise Conflict("another back-up of this home is under way", hint="wait until it is done")
    # One place, so that what a kill has left is found and removed by the next.
    folder = home.path / "backup.part"
    part = target.with_name(f".{target.name}.part")
    try:
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(mode=0o700)
        copy = folder / DATABASE
        copy_database(home.database_path, copy)
        facts = _checked(copy)
        archive = folder / "archive" if passphrase else part
        files = _write(archive, home, copy, {"made_ms": wall_ms, **facts}, with_files=with_files)
        if passphrase:
            _seal(archive, part, passphrase)
        part.replace(target)
        sync_folder(target.parent)
        return BackedUp(target, target.stat().st_size, int(facts["entries"]), files)
    except (OSError, sqlite3.Error) as error:
        raise storage_error(target, "write the back-up", error) from error
    finally:
        with suppress(OSError):  # Its name may be what failed.
            part.unlink()
        shutil.rmtree(folder, ignore_errors=True)
        _ONE.release()


def _checked(copy: Path) -> dict[str, Any]:
    """What is in the copy of the database, each entry held against its hash."""
    with SqliteStore(copy) as store:
        if store.meta(META_BEHIND) is not None:
            raise NotHereYet(
                "the log of this mesh is still coming to this new member: a back-up would lack it",
                hint="`mesh status` says when it is here; until then back up another member",
            )
        if problems := store.check():
            raise StorageError(
                f"the home is damaged, so there is nothing whole to back up: {problems[0]}",
                hint="mesh down, then mesh doctor --repair",
            )
        return {"mesh_id": (store.meta(META_MESH) or b"").hex(), "entries": store.last_n()}


def _write(part: Path, home: Home, copy: Path, facts: dict[str, Any], *, with_files: bool) -> int:
    """Write the archive, and return the number of attached files in it."""
    part.unlink(missing_ok=True)
    with _created(part) as file:
        sums = {}
        with zipfile.ZipFile(
            file, "w", compression=zipfile.ZIP_DEFLATED, compresslevel=_LEVEL
        ) as archive:
            beside = ((name, home.path / name) for name in SETTINGS)
            present = [(name, path) for name, path in beside if path.is_file()]
            for name, path in ((DATABASE, copy), (KEY, home.key_path), *present):
                with path.open("rb") as source, archive.open(name, "w", force_zip64=True) as sink:
                    sums[name] = copy_summed(source, sink)
            files = _add_blobs(archive, BlobStore.of(home.path)) if with_files else 0
            told = {
                "format": FORMAT,
                "version": VERSION,
                "node_id": SeedSigner(home.seed()).public.hex(),
                **facts,
                "blake2b": sums,
            }
            archive.writestr(MANIFEST, json.dumps(told, indent=2) + "\n")
        file.flush()
        full_fsync(file.fileno())
    return files


def _add_blobs(archive: zipfile.ZipFile, store: BlobStore) -> int:
    """Add every intact blob. Their names are their checksums, so the manifest omits them."""
    count = 0
    for digest in sorted(store.scan()):
        # A file may be deleted meanwhile.
        with suppress(FileNotFoundError):
            if store.verify(digest):
                name = f"{blobs.FOLDER}/{digest.hex()}"
                archive.write(store.path(digest), name, compress_type=zipfile.ZIP_STORED)
                count += 1
    return count


def _seal(archive: Path, part: Path, passphrase: bytes) -> None:
    part.unlink(missing_ok=True)
    with archive.open("rb") as source, _created(part) as sink:
        for chunk in sealed(source, passphrase, salt=os.urandom(SALT_BYTES)):
            sink.write(chunk)
        sink.flush()
        full_fsync(sink.fileno())


def _created(path: Path) -> BinaryIO:
    """A new file that only its owner reads."""
    flags = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
    return os.fdopen(os.open(path, flags, 0o600), "w+b")


def read_passphrase(path: Path) -> bytes:
    """The first line of a file. Raises UsageError if there is none."""
    try:
        with path.open("rb") as file:
            found = file.readline(PASSPHRASE_BYTES_MAX).strip()
    except OSError as error:
        raise UsageError(
            f"the passphrase cannot be read: {error}", hint="name a file that has it in one line"
        ) from error
    if not found:
        raise UsageError(f"{path} has no passphrase", hint="write it there, in one line")
    return found


def copy_summed(source: Any, sink: BinaryIO | Any) -> str:
    """Copy all of *source*; the sum of it, as the manifest has it."""
    found = blake2b(digest_size=32)
    while chunk := source.read(_CHUNK_BYTES):
        found.update(chunk)
        sink.write(chunk)
    return found.hexdigest()
