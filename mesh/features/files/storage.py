"""The files of one node: their index, the quota, and access to the blob store from trio."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final

import trio

from crdt.classes import define, field
from mesh.core.errors import Precondition
from mesh.core.status_texts import NO_ROOM_FOR_FILES
from mesh.features.files.retention import is_kept_elsewhere, is_live, may_discard
from mesh.node.node import Node
from mesh.operations.timeslice import TimeSlices
from mesh.storage.blobs import BlobInfo, BlobStore
from mesh.storage.schema import storage_error
from mesh.worknode.outputs.file_index import FileIndex
from mesh.worknode.outputs.files import FileRecord
from mesh.worknode.outputs.result_logs import log_from_result

#: Files may not take the last of the disk: the log needs it.
DISK_RESERVE_BYTES: Final = 256 * 1024 * 1024
#: An eviction frees one part in this many of the quota more, so that the next file needs no scan.
_SPARE_SHARE: Final = 100
#: Items that are indexed between two checks of the time slice.
_INDEX_BATCH: Final = 64


def format_size(count: int) -> str:
    """Format a number of bytes for a message."""
    for unit, power in (("GiB", 30), ("MiB", 20), ("KiB", 10)):
        if count >= 1 << power:
            return f"{count / (1 << power):.1f} {unit}"
    return f"{count} B"


@define(eq=False)
class FileStorage:
    """
    One node's attached files: the blob store, its index and its quota.

    Attributes:
        quota: Returns the limit on stored bytes. There is none while the node is stopped, or
            embedded without housekeeping.
        lock: Held while a blob is added or removed and its file record is checked or written.
    """

    node: Node
    blobs: BlobStore
    quota: Callable[[], int | None] = lambda: None
    lock: trio.Lock = field(init=False)
    _index: FileIndex | None = None
    _reserved: int = 0
    #: The sum of all ended reservations, and what the last scan found beyond that sum. Together
    #: they are an upper bound on the stored bytes, since removals are not subtracted.
    _added: int = 0
    _offset: int | None = None

    def __attrs_post_init__(self) -> None:
        self.lock = self.node.pruner.files.lock
        self.node.pruner.after_swap.append(self._drop_index)

    def _drop_index(self) -> None:
        self._index = None

    @classmethod
    def of(cls, node: Node) -> FileStorage:
        return node.services.get(cls, lambda: cls(node, BlobStore.of(node.home.path)))

    async def index(self, *, is_background: bool = False) -> FileIndex:
        """
        Return the up-to-date index of attached files.

        The first call reads every item in memory, yielding to other trio tasks as it goes.
        """
        slices = TimeSlices(self.node, is_background, is_deferrable=is_background)
        while True:
            await self.node.settled()
            store = self.node.replica.store
            if self._index is None or self._index.store is not store:
                self._index = FileIndex(store)
            if self._index.refresh(_INDEX_BATCH):
                return self._index
            await slices.next()

    async def run[Result, *Arguments](
        self, work: Callable[[*Arguments], Result], *args: *Arguments
    ) -> Result:
        """Run blocking work on the blob store in a thread. Raises StorageError."""
        try:
            return await trio.to_thread.run_sync(work, *args)
        except OSError as error:
            raise storage_error(self.blobs.folder, "access a stored file", error) from error

    def has(self, record: FileRecord) -> bool:
        """Whether this node has a file's content, as a blob or as the text of a result."""
        store = self.node.replica.store
        return self.blobs.has(record.digest) or log_from_result(store, record) is not None

    async def scan(self) -> dict[bytes, BlobInfo]:
        """Return all stored blobs, and correct the running total of their sizes."""
        added = self._added
        stored = await self.run(self.blobs.scan)
        self._offset = sum(info.size for info in stored.values()) - added
        return stored

    @asynccontextmanager
    async def reserve(self, size: int) -> AsyncIterator[None]:
        """
        Reserve room for a new blob, evicting the least recently used cached files if necessary.

        Raises:
            Precondition: There is no room, because the rest is reserved or is used by replicas that
                this node has promised to keep.
        """
        self._reserved += size
        try:
            await self._make_room(self._reserved)
            try:
                yield
            finally:
                self._added += size
        finally:
            self._reserved -= size

    async def _make_room(self, size: int) -> None:
        quota = self.quota()
        free = self._free_bytes()
        is_within_quota = quota is None or (
            self._offset is not None and self._offset + self._added + size <= quota
        )
        if is_within_quota and size + DISK_RESERVE_BYTES <= free:
            return
        stored = await self.scan()
        used = sum(info.size for info in stored.values())
        over_quota = 0 if quota is None else used + size - quota
        excess = max(over_quota, size + DISK_RESERVE_BYTES - free)
        if excess <= 0:
            return
        async with self.lock:
            index = await self.index()
            cached = [digest for digest in stored if self._is_cached(index, digest)]
            if sum(stored[digest].size for digest in cached) < excess:
                raise _no_room(size, used, quota if excess == over_quota else None, free)
            excess += (quota or 0) // _SPARE_SHARE
            for digest in sorted(cached, key=lambda digest: stored[digest].verified_ms):
                if excess > 0:
                    await self.run(self.blobs.remove, digest)
                    excess -= stored[digest].size
        await self.scan()

    def _free_bytes(self) -> int:
        # This takes less time than the hand-off to a thread would.
        try:
            return self.blobs.free_bytes()
        except OSError as error:
            raise storage_error(self.blobs.folder, "access a stored file", error) from error

    def _is_cached(self, index: FileIndex, digest: bytes) -> bool:
        """Whether a blob is only cached here, and can be evicted: other nodes keep its replicas."""
        if not any(index.with_digest(digest)) or not may_discard(self.node):
            return False
        return all(
            self.node.node_key not in record.holders and is_kept_elsewhere(self.node, record)
            for record in index.with_digest(digest)
            if is_live(self.node, record)
        )


def _no_room(size: int, used: int, quota: int | None, free: int) -> Precondition:
    if quota is None:
        # Workers tell the two texts apart: they wait while the disk is full, but not if only this
        # file is too large.
        what = NO_ROOM_FOR_FILES if free <= DISK_RESERVE_BYTES else "the file is too large"
        return Precondition(
            f"{what}: cannot store {format_size(size)}, since the disk has {format_size(free)} "
            f"free, and {format_size(DISK_RESERVE_BYTES)} are reserved for the node's database",
            hint="free some disk space, or delete files with `mesh file delete`",
        )
    return Precondition(
        f"cannot store {format_size(size)}: this node has used {format_size(used)} "
        f"of its {format_size(quota)} file quota",
        hint="delete files with `mesh file delete`, or run `mesh config set files_quota_mb N`",
    )
