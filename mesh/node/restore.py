"""
A home made of a back-up, which may run again without harm.

It has the key of the home that was backed up, whose log went on since: its next entry would stand
where another one stands already. So it is treated like a home that `mesh doctor --repair` has
mended: it writes when every member has said what it holds of this log, and all of that is back
(`mesh.replica.repair.recovery`). Until then it also learns whether the original is still at work.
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
from capability.passphrase import SEALED, WrongPassphrase, opened
from crdt.classes import frozen
from mesh.core.errors import MeshError, Precondition, StorageError, UsageError
from mesh.core.records import PutMeta
from mesh.node.backup import (
    DATABASE,
    FORMAT,
    KEY,
    MANIFEST,
    SETTINGS,
    copy_summed,
    read_passphrase,
)
from mesh.node.repair import repair_home
from mesh.node.swap import remove
from mesh.replica.repair.recovery import META_BLOCKED, META_RESTORED
from mesh.storage import Home, HomeExists, SqliteStore, blobs
from mesh.storage.blobs import BlobStore, BlobWriter
from mesh.storage.fsync import full_fsync
from mesh.storage.keyfile import sync_folder
from mesh.storage.schema import storage_error
from mesh.storage.wal import wal_of
from mesh.worknode.text import iso

#: The manifest names only a few files.
MANIFEST_BYTES_MAX: Final = 64 * 1024
_OTHER_COPY: Final = "take another back-up; what had spread comes back by `mesh join` as well"


@frozen
class Restored:
    """What a restored home is."""

    home: Path
    node_key: NodeKey
    entries: int
    #: When the back-up was made.
    made_ms: int
    #: Whether members have to be met before this home writes.
    waits: bool


def restore_home(
    source: Path, home_path: Path, wall_ms: int, *, passphrase_file: Path | None = None
) -> Restored:
    """
    Make a home at *home_path*, where none may be, of the back-up *source*.

    Everything is made and checked in a folder of its own; the key takes its place last, and only
    with it the folder is a home.

    Raises:
        HomeExists: A node lives there.
        UsageError: It is sealed, and *passphrase_file* is none.
        Precondition: The passphrase does not open it, or it is no back-up, of a newer version, or
            not the one that was written.
        StorageError: The disk refused.
    """
    try:
        # Nothing is made for a file that is not there.
        source.open("rb").close()
        home = Home.prepare(home_path)
        stage = home.path / "restoring"
        is_begun = (stage / KEY).exists()
        if home.exists or (home.database_path.exists() and not is_begun):
            raise HomeExists(
                f"{home.path} has a node", hint="name a new folder: mesh --home DIR restore"
            )
        with home.lock():
            shutil.rmtree(stage, ignore_errors=True)
            stage.mkdir(mode=0o700)
            try:
                with _plain(source, stage, passphrase_file) as file:
                    told = _unpack(file, source, stage)
                done = _made(Home(stage), told, wall_ms)
                _put_in_place(Home(stage), home)
            finally:
                if not home.database_path.exists() or home.exists:
                    shutil.rmtree(stage, ignore_errors=True)
    except (OSError, sqlite3.Error) as error:
        raise storage_error(source, "restore the back-up", error) from error
    return Restored(home.path, *done)


@contextmanager
def _plain(source: Path, stage: Path, passphrase_file: Path | None) -> Iterator[BinaryIO]:
    """The archive: the file itself, or what was sealed in it."""
    with source.open("rb") as file:
        is_sealed = file.read(len(SEALED)) == SEALED
        file.seek(0)
        if not is_sealed:
            yield file
            return
        if passphrase_file is None:
            raise UsageError(
                f"{source} is sealed with a passphrase",
                hint="name a file that has it: --passphrase-file",
            )
        passphrase = read_passphrase(passphrase_file)
        flags = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
        with os.fdopen(os.open(stage / "archive", flags, 0o600), "w+b") as archive:
            # It goes with the last who reads it.
            (stage / "archive").unlink()
            try:
                archive.writelines(opened(file, passphrase))
            except WrongPassphrase as error:
                raise Precondition(
                    f"{source} does not open: {error}",
                    hint="see that it is the passphrase of that time",
                ) from error
            yield archive


def _unpack(file: Any, source: Path, stage: Path) -> dict[str, Any]:
    """Every file as it was written, and the manifest."""
    try:
        with zipfile.ZipFile(file) as archive:
            with archive.open(MANIFEST) as manifest:
                told: dict[str, Any] = json.loads(manifest.read(MANIFEST_BYTES_MAX))
            if told["format"] > FORMAT:
                raise Precondition(
                    f"{source} is of a newer format ({told['format']}, this one reads {FORMAT})",
                    hint="upgrade worknode-mesh on this machine",
                )
            sums = told["blake2b"]
            for name in (DATABASE, KEY, *(each for each in SETTINGS if each in sums)):
                flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
                with (
                    archive.open(name) as packed,
                    os.fdopen(os.open(stage / name, flags, 0o600), "wb") as sink,
                ):
                    if copy_summed(packed, sink) != sums[name]:
                        raise _refused(source, f"{name} is not the one that was written")
                    sink.flush()
                    full_fsync(sink.fileno())
            _unpack_blobs(archive, source, BlobStore.of(stage))
            return told
    except (zipfile.BadZipFile, zlib.error, EOFError, NotImplementedError) as error:
        raise _refused(source, str(error)) from error
    except (ValueError, KeyError, TypeError, RuntimeError) as error:
        raise _refused(source, f"it does not say what it has: {error}") from error


def _unpack_blobs(archive: zipfile.ZipFile, source: Path, store: BlobStore) -> None:
    for name in archive.namelist():
        if name.startswith(f"{blobs.FOLDER}/"):
            with archive.open(name) as packed, closing(BlobWriter(store)) as writer:
                while data := packed.read(blobs.BLOCK_BYTES):
                    writer.write(data)
                if name != f"{blobs.FOLDER}/{writer.digest.hex()}":
                    raise _refused(source, f"{name!r:.80} does not match its hash")
                writer.commit()


def _refused(source: Path, why: str) -> Precondition:
    return Precondition(f"{source} is damaged, or no back-up: {why}", hint=_OTHER_COPY)


def _made(stage: Home, told: dict[str, Any], wall_ms: int) -> tuple[NodeKey, int, int, bool]:
    """Lead the home in *stage* to where it may run: key, entries, time of the back-up, waits."""
    key = SeedSigner(stage.seed()).public
    made_ms = int(told["made_ms"])
    with SqliteStore(stage.database_path) as store:
        # Who never told anybody anything has a log that nobody else can hold.
        has_met = bool(store.peers()) or store.meta("sent") is not None
        if has_met:
            reason = f"this home was restored from a back-up of {iso(made_ms)}"
            restored = PutMeta(META_RESTORED, str(wall_ms).encode())
            store.commit([PutMeta(META_BLOCKED, reason.encode()), restored])
    try:
        waits = repair_home(stage).waits
    except MeshError as error:
        error.hint = error.hint or _OTHER_COPY
        raise
    with SqliteStore(stage.database_path) as store:
        return key, store.last_n(), made_ms, waits


def _put_in_place(stage: Home, home: Home) -> None:
    if wal_of(stage.database_path).exists():
        raise StorageError(
            f"{stage.database_path}: cannot be written whole",
            hint="free space on the disk, then restore again",
        )
    remove(home.database_path)
    for name in (DATABASE, *SETTINGS):
        if (stage.path / name).exists():
            (stage.path / name).replace(home.path / name)
    staged, store = BlobStore.of(stage.path), BlobStore.of(home.path)
    for digest in staged.scan():
        store.partial_folder()
        store.install(staged.path(digest), digest)
    sync_folder(home.path)
    stage.key_path.replace(home.key_path)
    sync_folder(home.path)
