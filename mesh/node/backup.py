"""
Backup of a node's home to one file, made while the node runs and verified first.

The file is an ordinary zip archive. It contains a consistent copy of `mesh.db`, the key, the node's
settings and, last, the manifest `backup.json` with their checksums. With a passphrase the archive
is encrypted (`capability.passphrase`). `mesh.node.restore` reads it.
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
from capability.passphrase import SALT_BYTES, encrypt_stream
from crdt.classes import frozen
from mesh.core.chunks import META_BACKFILL
from mesh.core.errors import Conflict, NotHereYet, StorageError, UsageError
from mesh.core.version import VERSION
from mesh.replica.write.genesis import META_MESH
from mesh.storage import Home, SqliteStore, attempt_logs, blobs
from mesh.storage.blobs import BlobStore
from mesh.storage.fsync import full_fsync, sync_folder
from mesh.storage.home import OPTIONS_FILE
from mesh.storage.schema import storage_error
from mesh.storage.sqlite import copy_database

FORMAT: Final = 1
DATABASE: Final = "mesh.db"
KEY: Final = "identity.key"
MANIFEST: Final = "backup.json"
#: Other files to include if present: the node's settings and its token hashes.
SETTINGS: Final = ("config.toml", OPTIONS_FILE, "up.json", "tokens.json")
_CHUNK_BYTES: Final = 1024 * 1024
#: The compression level. Most data is hashes and signatures, so a higher one gains little.
_LEVEL: Final = 1

#: Maximum length of a passphrase; a longer line is truncated.
PASSPHRASE_BYTES_MAX: Final = 1024

#: Allows one backup at a time, to limit disk use. Only the holder of the home's lock makes them.
_BACKUP_LOCK: Final = Lock()


@frozen
class BackupResult:
    """A finished backup: its path, size in bytes, and numbers of log entries and attached files."""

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
) -> BackupResult:
    """
    Back up a node's home to a new archive file, atomically, durably and with mode 0600.

    Call this in a thread of the process that has locked the home. Writes continue meanwhile, and
    those committed after the start are not included. Cost: reads the database twice, and needs its
    size in free space.

    Args:
        home: That of this process's node, or one with no running node.
        target: The archive's path, which must not exist yet.
        wall_ms: The current time.
        passphrase_file: Contains the encryption passphrase; without it the result is a plain zip
            file.
        with_files: Also include the attached files and attempt logs that this node stores.

    Raises:
        UsageError: The passphrase file is empty or unreadable.
        Conflict: *target* exists, or another backup is in progress.
        NotHereYet: The node has just joined, and has not received the complete log yet.
        StorageError: The database is damaged, or the file cannot be written.
    """
    passphrase = read_passphrase(passphrase_file) if passphrase_file is not None else b""
    if os.path.lexists(target):
        raise Conflict(f"the backup file {target} already exists", hint="choose another file name")
    if not _BACKUP_LOCK.acquire(blocking=False):
        raise Conflict("another backup of this node is in progress", hint="wait until it is done")
    # A fixed name, so that the next backup removes what a crash left behind.
    folder = home.path / "backup.part"
    part = target.with_name(f".{target.name}.part")
    try:
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(mode=0o700)
        copy = folder / DATABASE
        copy_database(home.database_path, copy)
        facts = _verify_copy(copy)
        archive = folder / "archive" if passphrase else part
        files = _write(archive, home, copy, {"made_ms": wall_ms, **facts}, with_files=with_files)
        if passphrase:
            _encrypt(archive, part, passphrase)
        part.replace(target)
        sync_folder(target.parent)
        return BackupResult(target, target.stat().st_size, int(facts["entries"]), files)
    except (OSError, sqlite3.Error) as error:
        raise storage_error(target, "write the backup", error) from error
    finally:
        with suppress(OSError):  # The path itself may be the cause of the failure.
            part.unlink()
        shutil.rmtree(folder, ignore_errors=True)
        _BACKUP_LOCK.release()


def _verify_copy(copy: Path) -> dict[str, Any]:
    """Check a copy's entries against their hashes; return the mesh id and their number."""
    with SqliteStore(copy) as store:
        if store.meta(META_BACKFILL) is not None:
            raise NotHereYet(
                "this node has just joined and is still receiving data, so it cannot be backed up",
                hint="`mesh status` shows the progress; until then back up another member",
            )
        if problems := store.check():
            raise StorageError(
                f"the node's data is damaged, so it cannot be backed up: {problems[0]}",
                hint="stop the node with `mesh down`, then run `mesh doctor --repair`",
            )
        return {"mesh_id": (store.meta(META_MESH) or b"").hex(), "entries": store.last_n()}


def _write(part: Path, home: Home, copy: Path, facts: dict[str, Any], *, with_files: bool) -> int:
    """Write the backup's zip archive to *part*, and return the number of attached files in it."""
    part.unlink(missing_ok=True)
    with _create_private(part) as file:
        sums = {}
        with zipfile.ZipFile(
            file, "w", compression=zipfile.ZIP_DEFLATED, compresslevel=_LEVEL
        ) as archive:
            settings = ((name, home.path / name) for name in SETTINGS)
            present = [(name, path) for name, path in settings if path.is_file()]
            for name, path in ((DATABASE, copy), (KEY, home.key_path), *present):
                with path.open("rb") as source, archive.open(name, "w", force_zip64=True) as sink:
                    sums[name] = copy_with_checksum(source, sink)
            files = _add_blobs(archive, BlobStore.of(home.path)) if with_files else 0
            if with_files:
                _add_logs(archive, home.path)
            manifest = {
                "format": FORMAT,
                "version": VERSION,
                "node_id": SeedSigner(home.seed()).public.hex(),
                **facts,
                "blake2b": sums,
            }
            archive.writestr(MANIFEST, json.dumps(manifest, indent=2) + "\n")
        file.flush()
        full_fsync(file.fileno())
    return files


def _add_blobs(archive: zipfile.ZipFile, store: BlobStore) -> int:
    """
    Add every uncorrupted attached file to the backup archive, and return their number.

    Each is named after its hash, so the backup's manifest needs no checksums for them.
    """
    count = 0
    for digest in sorted(store.scan()):
        # A file may be deleted meanwhile.
        with suppress(FileNotFoundError):
            if store.verify(digest):
                name = f"{blobs.FOLDER}/{digest.hex()}"
                archive.write(store.path(digest), name, compress_type=zipfile.ZIP_STORED)
                count += 1
    return count


def _add_logs(archive: zipfile.ZipFile, home: Path) -> None:
    """Add the attempt logs, which a node without peers does not attach. Zip checks their CRC."""
    for name in attempt_logs.log_names(home):
        # A log may be pruned meanwhile.
        with (
            suppress(FileNotFoundError),
            (home / name).open("rb") as source,
            archive.open(name, "w") as sink,
        ):
            shutil.copyfileobj(source, sink)


def _encrypt(archive: Path, part: Path, passphrase: bytes) -> None:
    part.unlink(missing_ok=True)
    with archive.open("rb") as source, _create_private(part) as sink:
        for chunk in encrypt_stream(source, passphrase, salt=os.urandom(SALT_BYTES)):
            sink.write(chunk)
        sink.flush()
        full_fsync(sink.fileno())


def _create_private(path: Path) -> BinaryIO:
    """Create a new file that only its owner can read."""
    flags = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
    return os.fdopen(os.open(path, flags, 0o600), "w+b")


def read_passphrase(path: Path) -> bytes:
    """Read a backup passphrase from a file's first line. Raise UsageError if there is none."""
    try:
        with path.open("rb") as file:
            passphrase = file.readline(PASSPHRASE_BYTES_MAX).strip()
    except OSError as error:
        raise UsageError(
            f"the passphrase cannot be read: {error}", hint="put it on the first line of a file"
        ) from error
    if not passphrase:
        raise UsageError(
            f"the passphrase file {path} is empty",
            hint="put the passphrase on the file's first line",
        )
    return passphrase


def copy_with_checksum(source: Any, sink: BinaryIO | Any) -> str:
    """Copy *source* to *sink*, and return the data's BLAKE2b checksum in hexadecimal."""
    hasher = blake2b(digest_size=32)
    while chunk := source.read(_CHUNK_BYTES):
        hasher.update(chunk)
        sink.write(chunk)
    return hasher.hexdigest()
