"""
The blob store: file contents in the home, each named by its SHA-256 hash.

    blobs/HASH            complete, verified and synced; the mtime is that of the last verification
    blobs/partial/HASH    the beginning of a download, kept so that it can be resumed
    blobs/partial/*.new   a local file or an upload that is being copied in

All methods block, so call them in a thread. They raise `OSError` if the disk fails.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from io import BufferedReader
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from crdt.classes import frozen
from mesh.storage.fsync import full_fsync, sync_folder

FOLDER: Final = "blobs"
#: Bytes that are read or written at once.
BLOCK_BYTES: Final = 256 * 1024
#: Large files are synced in steps of this size. One big sync would stall the database's commits.
SYNC_BYTES: Final = 4 * 1024 * 1024
#: An empty file, whose time of modification is that of the last complete sweep.
_SWEPT: Final = "swept"
#: It does not begin like SHA-256's padding, so the proof does not follow from the content's hash.
_PROOF_SUFFIX: Final = b"worknode-mesh file proof"
_NAME: Final = re.compile(r"[0-9a-f]{64}")


class BlobInfo(NamedTuple):
    """The size of a stored blob, and when it was last verified."""

    size: int
    verified_ms: int


@frozen
class Blob:
    """What a file's record says of its content. *hashed* is a SHA-256 that has taken all of it."""

    hashed: hashlib._Hash
    size: int

    @classmethod
    def read(cls, file: BufferedReader) -> Blob:
        return cls(hashlib.file_digest(file, "sha256"), file.tell())

    @property
    def digest(self) -> bytes:
        return self.hashed.digest()

    @property
    def proof(self) -> bytes:
        """A second hash, which only one who has the content can compute."""
        longer = self.hashed.copy()
        longer.update(_PROOF_SUFFIX)
        return longer.digest()


class BlobWriter:
    """A new blob whose hash is not known yet. Always call `close`, also after `commit`."""

    def __init__(self, store: BlobStore) -> None:
        handle, name = tempfile.mkstemp(suffix=".new", dir=store.partial_folder())
        self._store = store
        self._file = os.fdopen(handle, "wb")
        self._path = Path(name)
        self._hash = hashlib.sha256()
        self.size = 0

    @property
    def blob(self) -> Blob:
        """The bytes that have been written. Write no more afterwards."""
        return Blob(self._hash, self.size)

    def write(self, data: bytes) -> None:
        self._hash.update(data)
        _append(self._file, self.size, data)
        self.size += len(data)

    def commit(self) -> None:
        """Store the blob durably under its hash."""
        self._file.flush()
        full_fsync(self._file.fileno())
        self._store.install(self._path, self._hash.digest())

    def close(self) -> None:
        """Close the blob's temporary file, and delete it unless `commit` has stored it."""
        with suppress(OSError):
            self._file.close()
        self._path.unlink(missing_ok=True)


@frozen
class BlobStore:
    """A node's content-addressed file store. Its folder is created by the first write."""

    folder: Path

    @classmethod
    def of(cls, home: Path) -> BlobStore:
        return cls(home / FOLDER)

    def path(self, digest: bytes) -> Path:
        return self.folder / digest.hex()

    def has(self, digest: bytes) -> bool:
        """Whether a blob with this hash is stored. Its content is not verified."""
        # This runs for each file of the mesh, and a Path takes three times as long.
        return os.path.isfile(f"{self.folder}/{digest.hex()}")  # noqa: PTH113

    def scan(self) -> dict[bytes, BlobInfo]:
        """Return all complete blobs by hash. Cost: O(blobs)."""
        blobs = {}
        with suppress(FileNotFoundError), os.scandir(self.folder) as entries:
            for entry in entries:
                with suppress(FileNotFoundError):
                    if _NAME.fullmatch(entry.name):
                        status = entry.stat()
                        info = BlobInfo(status.st_size, int(status.st_mtime * 1000))
                        blobs[bytes.fromhex(entry.name)] = info
        return blobs

    def swept_ms(self) -> int:
        """Return when `note_sweep` last succeeded, or 0."""
        try:
            return int((self.folder / _SWEPT).stat().st_mtime * 1000)
        except OSError:
            return 0

    def note_sweep(self, now_ms: int) -> None:
        """Record that all files have been reviewed. A failure only makes the next sweep early."""
        with suppress(OSError):
            self.folder.mkdir(mode=0o700, exist_ok=True)
            (self.folder / _SWEPT).touch(mode=0o600)
            os.utime(self.folder / _SWEPT, (now_ms / 1000, now_ms / 1000))

    def free_bytes(self) -> int:
        """Return the free bytes on the disk that contains the blob store."""
        return shutil.disk_usage(self.folder.parent).free

    def verify(self, digest: bytes) -> bool:
        """Whether the blob is stored and matches its hash. A corrupted blob is removed."""
        try:
            if _hash_of(self.path(digest)) == digest:
                os.utime(self.path(digest))
                return True
        except FileNotFoundError:
            return False
        self.remove(digest)
        return False

    def export(self, digest: bytes, target: Path, *, is_executable: bool = False) -> None:
        """Copy a blob to *target*, which appears complete or not at all."""
        temporary = target.with_name(f".{os.urandom(8).hex()}.part")
        try:
            shutil.copyfile(self.path(digest), temporary)
            if is_executable:
                # Grant execute permission wherever the umask grants read permission.
                mode = temporary.stat().st_mode & 0o777
                temporary.chmod(mode | (mode & 0o444) >> 2)
            temporary.replace(target)
        finally:
            temporary.unlink(missing_ok=True)

    def remove(self, digest: bytes) -> None:
        """Delete a blob and any partial download of it."""
        self.path(digest).unlink(missing_ok=True)
        self._partial(digest).unlink(missing_ok=True)

    def install(self, source: Path, digest: bytes) -> None:
        """Move a synced and verified file into the store."""
        source.replace(self.path(digest))
        sync_folder(self.folder)

    # -- packs ----------------------------------------------------------------------------------

    def add_all(self, contents: Mapping[bytes, bytes]) -> None:
        """Store verified *contents* durably under their hashes."""
        for digest, content in contents.items():
            with self._temporary() as temporary:
                with open(temporary, "xb", opener=_open_private) as file:
                    file.write(content)
                    file.flush()
                    os.fsync(file.fileno())
                temporary.replace(self.path(digest))
        self.sync()

    def adopt(self, source: Path, is_growing: Callable[[Path], bool]) -> Blob | None:
        """
        Store a file of the home as a hard link, so that it takes no more space. Call `sync` next.

        Its writer must not change a file that has a second link.

        Returns:
            None if it is missing or *is_growing*.
        """
        with self._temporary() as temporary:
            try:
                os.link(source, temporary)
            except FileNotFoundError:
                return None
            except OSError:
                # Another file system, or one without hard links.
                shutil.copy(source, temporary)
            # Only now, since a writer that starts later sees the link.
            if is_growing(source):
                return None
            with temporary.open("rb") as file:
                blob = Blob.read(file)
                os.fsync(file.fileno())
            temporary.replace(self.path(blob.digest))
        return blob

    def sync(self) -> None:
        """Make the adopted blobs durable. On macOS, this flushes the drive's cache once for all."""
        with suppress(FileNotFoundError):
            sync_folder(self.folder)

    @contextmanager
    def _temporary(self) -> Iterator[Path]:
        path = self.partial_folder() / f"{os.urandom(8).hex()}.new"
        try:
            yield path
        finally:
            path.unlink(missing_ok=True)

    # -- downloads ------------------------------------------------------------------------------

    def partial_folder(self) -> Path:
        """Return the folder for incomplete blobs, creating it if necessary."""
        folder = self.folder / "partial"
        if not folder.is_dir():
            self.folder.mkdir(mode=0o700, exist_ok=True)
            folder.mkdir(mode=0o700, exist_ok=True)
            sync_folder(self.folder.parent)
        return folder

    def _partial(self, digest: bytes) -> Path:
        return self.folder / "partial" / digest.hex()

    def partial_size(self, digest: bytes) -> int:
        """Return how much of a blob has been downloaded."""
        try:
            return self._partial(digest).stat().st_size
        except FileNotFoundError:
            return 0

    def extend(self, digest: bytes, offset: int, data: bytes) -> int:
        """Append *data* to a partly downloaded blob if its size is *offset*; return its size."""
        self.partial_folder()
        with self._partial(digest).open("ab") as file:
            if file.tell() == offset:
                _append(file, offset, data)
            return file.tell()

    def finish(self, digest: bytes) -> bool:
        """Store a fully downloaded blob if it matches its hash, else delete it; True if stored."""
        partial = self._partial(digest)
        if _hash_of(partial) != digest:
            partial.unlink()
            return False
        with partial.open("ab") as file:
            full_fsync(file.fileno())
        self.install(partial, digest)
        return True

    def discard_partial(self, before_ms: int) -> None:
        """Delete incomplete blobs that were last written before this time."""
        for path in self.folder.glob("partial/*"):
            with suppress(FileNotFoundError):
                if path.stat().st_mtime * 1000 < before_ms:
                    path.unlink()


def has_content(path: Path, digest: bytes) -> bool:
    """Whether *path* is a regular file whose SHA-256 hash is *digest*."""
    return path.is_file() and _hash_of(path) == digest


def _open_private(path: str, flags: int) -> int:
    return os.open(path, flags, 0o600)


def _hash_of(path: Path) -> bytes:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").digest()


def _append(file: BinaryIO, offset: int, data: bytes) -> None:
    file.write(data)
    if (offset + len(data)) // SYNC_BYTES > offset // SYNC_BYTES:
        file.flush()
        full_fsync(file.fileno())
