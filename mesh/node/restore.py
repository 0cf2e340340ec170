"""
Restore of a node's home from a backup, without forking the node's log.

The restored node has the original's key, but the original's log may have grown since the backup, so
a new entry could take a position that is already used. The node is therefore treated as repaired
(`mesh.replica.repair.recovery`): it writes only after every member has reported how much of this
log it has, and all of that has been fetched. Meanwhile it also detects whether the original is
still running.
"""

from __future__ import annotations

import json
import os
import shutil
import sqlite3
import zipfile
import zlib
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, BinaryIO, Final

from capability.ids import NodeKey
from capability.keys import SeedSigner
from capability.passphrase import ENCRYPTED_MAGIC, WrongPassphrase, decrypt_stream
from crdt.classes import frozen
from mesh.core.errors import MeshError, Precondition, StorageError, UsageError
from mesh.core.records import PutMeta
from mesh.node.backup import (
    DATABASE,
    FORMAT,
    KEY,
    MANIFEST,
    SETTINGS,
    copy_with_checksum,
    read_passphrase,
)
from mesh.node.repair import repair_home
from mesh.node.swap import remove
from mesh.replica.repair.recovery import META_BLOCKED, META_RESTORED, META_UNNOTED_LOSS
from mesh.storage import Home, HomeExists, SqliteStore, attempt_logs, blobs
from mesh.storage.blobs import BlobStore, BlobWriter
from mesh.storage.fsync import full_fsync, sync_folder
from mesh.storage.schema import storage_error
from mesh.storage.side_readers import stands_alone
from mesh.worknode.syntax.text import iso

#: The manifest names only a few files.
MANIFEST_BYTES_MAX: Final = 64 * 1024
_DAMAGED_HINT: Final = "use another backup, or fetch the replicated data with `mesh join`"


@frozen
class RestoreResult:
    """The result of restoring a node from a backup: its directory, key and log entry count."""

    home: Path
    node_key: NodeKey
    entries: int
    #: When the backup was made.
    backup_ms: int
    #: Whether the node must hear from the members before it writes.
    waits: bool


def restore_home(
    source: Path, home_path: Path, wall_ms: int, *, passphrase_file: Path | None = None
) -> RestoreResult:
    """
    Create a node's home at *home_path* from the backup file *source*.

    Everything is built and verified in a staging folder. The node's key is moved into place last,
    so an interrupted restore does not leave a directory from which a node could start.

    Raises:
        HomeExists: The home already contains a node.
        UsageError: The backup is encrypted, and *passphrase_file* is None.
        Precondition: The passphrase is wrong, or the file is damaged, from a newer version or not a
            backup.
        StorageError: The disk failed.
    """
    try:
        # Check that the backup exists before creating anything.
        source.open("rb").close()
        home = Home.prepare(home_path)
        staging = home.path / "restoring"
        is_begun = (staging / KEY).exists()
        if home.exists or (home.database_path.exists() and not is_begun):
            raise HomeExists(
                f"cannot restore into {home.path}: it already has a node's data",
                hint="use a new folder: mesh --home DIR restore",
            )
        with home.lock():
            shutil.rmtree(staging, ignore_errors=True)
            staging.mkdir(mode=0o700)
            try:
                with _open_archive(source, staging, passphrase_file) as file:
                    manifest = _unpack(file, source, staging)
                done = _prepare_home(Home(staging), manifest, wall_ms)
                _put_in_place(Home(staging), home)
            finally:
                if not home.database_path.exists() or home.exists:
                    shutil.rmtree(staging, ignore_errors=True)
    except (OSError, sqlite3.Error) as error:
        raise storage_error(source, "restore the backup", error) from error
    return RestoreResult(home.path, *done)


@contextmanager
def _open_archive(source: Path, staging: Path, passphrase_file: Path | None) -> Iterator[BinaryIO]:
    """Open a backup's zip archive, decrypting it into a temporary file if it is encrypted."""
    with source.open("rb") as file:
        is_encrypted = file.read(len(ENCRYPTED_MAGIC)) == ENCRYPTED_MAGIC
        file.seek(0)
        if not is_encrypted:
            yield file
            return
        if passphrase_file is None:
            raise UsageError(
                f"the backup {source} is encrypted with a passphrase",
                hint="pass a file that contains it with --passphrase-file",
            )
        passphrase = read_passphrase(passphrase_file)
        flags = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
        with os.fdopen(os.open(staging / "archive", flags, 0o600), "w+b") as archive:
            # The open file stays readable, and its space is freed when it is closed.
            (staging / "archive").unlink()
            try:
                archive.writelines(decrypt_stream(file, passphrase))
            except WrongPassphrase as error:
                raise Precondition(
                    f"cannot decrypt {source}: {error}",
                    hint="use the passphrase that was set when the backup was made",
                ) from error
            yield archive


def _unpack(file: Any, source: Path, staging: Path) -> dict[str, Any]:
    """Extract a backup into *staging*, verifying each file's checksum, and return its manifest."""
    try:
        with zipfile.ZipFile(file) as archive:
            with archive.open(MANIFEST) as packed:
                manifest: dict[str, Any] = json.loads(packed.read(MANIFEST_BYTES_MAX))
            if manifest["format"] > FORMAT:
                raise Precondition(
                    f"the backup {source} has a newer format ({manifest['format']}) than this "
                    f"version can read ({FORMAT})",
                    hint="upgrade worknode-mesh on this machine",
                )
            sums = manifest["blake2b"]
            for name in (DATABASE, KEY, *(setting for setting in SETTINGS if setting in sums)):
                flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
                with (
                    archive.open(name) as packed,
                    os.fdopen(os.open(staging / name, flags, 0o600), "wb") as sink,
                ):
                    if copy_with_checksum(packed, sink) != sums[name]:
                        raise _invalid_backup(source, f"{name} does not match its checksum")
                    sink.flush()
                    full_fsync(sink.fileno())
            _unpack_blobs(archive, source, BlobStore.of(staging))
            _unpack_logs(archive, staging)
            return manifest
    except (zipfile.BadZipFile, zlib.error, EOFError, NotImplementedError) as error:
        raise _invalid_backup(source, str(error)) from error
    except (ValueError, KeyError, TypeError, RuntimeError) as error:
        raise _invalid_backup(source, f"its manifest is invalid: {error}") from error


def _unpack_blobs(archive: zipfile.ZipFile, source: Path, store: BlobStore) -> None:
    for name in archive.namelist():
        if name.startswith(f"{blobs.FOLDER}/"):
            with archive.open(name) as packed, closing(BlobWriter(store)) as writer:
                while data := packed.read(blobs.BLOCK_BYTES):
                    writer.write(data)
                if name != f"{blobs.FOLDER}/{writer.blob.digest.hex()}":
                    raise _invalid_backup(source, f"{name!r:.80} does not match its hash")
                writer.commit()


def _unpack_logs(archive: zipfile.ZipFile, staging: Path) -> None:
    for name in filter(attempt_logs.LOG_NAME.fullmatch, archive.namelist()):
        with archive.open(name) as packed, _with_folders(staging / name).open("wb") as sink:
            os.fchmod(sink.fileno(), 0o600)
            shutil.copyfileobj(packed, sink)
            sink.flush()
            full_fsync(sink.fileno())


def _with_folders(log: Path) -> Path:
    for folder in (log.parent.parent, log.parent):
        folder.mkdir(mode=0o700, exist_ok=True)
    return log


def _invalid_backup(source: Path, reason: str) -> Precondition:
    return Precondition(f"{source} is damaged or is not a backup: {reason}", hint=_DAMAGED_HINT)


def _prepare_home(
    staging: Home, manifest: dict[str, Any], wall_ms: int
) -> tuple[NodeKey, int, int, bool]:
    """
    Prepare an extracted backup so that a node can safely start from it.

    A node that ever had peers must not write until they report its writes since the backup.

    Returns:
        The node's key, its number of log entries, the time of the backup, and whether the node must
            wait for its peers.
    """
    key = SeedSigner(staging.seed()).public
    backup_ms = int(manifest["made_ms"])
    with SqliteStore(staging.database_path) as store:
        # If the node never contacted a peer, nobody else can have more of its log.
        had_peers = bool(store.peers()) or store.meta("sent") is not None
        if had_peers:
            reason = f"this home was restored from a backup of {iso(backup_ms)}"
            restored = PutMeta(META_RESTORED, str(wall_ms).encode())
            store.commit([PutMeta(META_BLOCKED, reason.encode()), restored])
    try:
        must_wait = repair_home(staging).waits
    except MeshError as error:
        error.hint = error.hint or _DAMAGED_HINT
        raise
    with SqliteStore(staging.database_path) as store:
        # A clock that is behind must not make the backup's tasks look newer than the loss.
        store.commit([PutMeta(META_UNNOTED_LOSS, b"%d" % max(wall_ms, backup_ms + 1))])
        return key, store.last_n(), backup_ms, must_wait


def _put_in_place(staging: Home, home: Home) -> None:
    if not stands_alone(staging.database_path):
        raise StorageError(
            f"the restored database {staging.database_path} could not be written completely",
            hint="free space on the disk, then restore again",
        )
    remove(home.database_path)
    for name in (DATABASE, *SETTINGS):
        if (staging.path / name).exists():
            (staging.path / name).replace(home.path / name)
    staged = BlobStore.of(staging.path)
    store = BlobStore.of(home.path)
    for digest in staged.scan():
        store.partial_folder()
        store.install(staged.path(digest), digest)
    for name in attempt_logs.log_names(staging.path):
        (staging.path / name).replace(_with_folders(home.path / name))
    sync_folder(home.path)
    staging.key_path.replace(home.key_path)
    sync_folder(home.path)
