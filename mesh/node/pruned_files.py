"""
What a pruning does to the files of a home.

Redacted text is erased before the swap, while the old log still tells what it is. The files of
pruned items are deleted after it. A marker records that, so a start completes what a crash left.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import trio

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.classes import define, field
from mesh.core.effects import Log
from mesh.core.errors import Denied, Precondition
from mesh.core.inputs import EVENTUAL, Submit
from mesh.core.writes import SetRegister
from mesh.engine.engine import Engine
from mesh.node.driver import Driver
from mesh.node.sliced_work import in_slices
from mesh.node.swap import remove
from mesh.replica.pruning.rewrite import Rewrite
from mesh.replica.replica import Replica
from mesh.replica.state.fold import touched_by
from mesh.storage import agent_sessions, attempt_logs, redacted_files
from mesh.storage.blobs import BlobStore
from mesh.worknode.items.erasure import Eraser
from mesh.worknode.outputs.files import DELETED, ERASED_BODY, file_record
from mesh.worknode.outputs.result_logs import log_from_result
from mesh.worknode.syntax.text import id_bytes

#: Has the digest of the last order whose files have been deleted.
MARKER: Final = "pruned-files"
#: Files that are deleted at once, while uploads wait.
_BATCH: Final = 256


def may_discard(replica: Replica) -> bool:
    """Whether the state is complete enough to tell that a stored file is not needed."""
    return not (
        replica.entry_store.is_behind
        or replica.recovery.is_active
        or replica.reissue.is_active
        or replica.writer.blocked
        or replica.writer.session_grants.revocation_reason()
    )


@define(eq=False)
class PrunedFiles:
    """Erases redacted text from a node's files, and deletes those of pruned items."""

    home: Path
    driver: Driver[Engine]
    log: Callable[[Log], None]
    #: Held from storing a file until its record is written, and while one is removed.
    lock: trio.Lock = field(factory=trio.Lock)

    @property
    def _replica(self) -> Replica:
        return self.driver.engine.replica

    @property
    def _blobs(self) -> BlobStore:
        return BlobStore.of(self.home)

    async def erase(self, rewrite: Rewrite) -> None:
        """Delete the stored files that contain redacted text, and overwrite it in all output."""
        eraser = Eraser(rewrite.secrets())
        searched = dict[bytes, bool]()
        await self._search(eraser, searched)
        async with self.lock:
            await self._search(eraser, searched)
            digests = {digest for digest, is_found in searched.items() if is_found}
            await in_slices(self.driver, rewrite.catch_up())
            for item in await in_slices(self.driver, _tainted(rewrite, digests, eraser)):
                await self._mark_deleted(item)
            await trio.to_thread.run_sync(self._remove, digests)
            overwrite = redacted_files.erase_from_output
            left = await trio.to_thread.run_sync(overwrite, self.home, eraser)
        if may_discard(self._replica):
            await trio.to_thread.run_sync(remove, *redacted_files.set_aside(self.home))
        for path in (*left, *redacted_files.set_aside(self.home)):
            self.log(Log("warning", "pruning.not_erased", (("where", str(path)),)))

    async def _search(self, eraser: Eraser, searched: dict[bytes, bool]) -> None:
        for digest in (await trio.to_thread.run_sync(self._blobs.scan)).keys() - searched.keys():
            path = self._blobs.path(digest)
            searched[digest] = await trio.to_thread.run_sync(redacted_files.contains, path, eraser)

    async def _mark_deleted(self, item: WorknodeId) -> None:
        writes = (
            SetRegister(item, NS_PLAIN, DELETED, True),
            SetRegister(item, NS_PLAIN, "body", ERASED_BODY),
        )
        # If this member may not write it, the file's author does as it prunes.
        with suppress(Denied, Precondition):
            await self.driver.request(lambda number: Submit(number, writes, EVENTUAL, ""))

    async def delete_unused(self) -> bool:
        """Delete the files of pruned items, once for each pruning. False if it is too early."""
        order = self.driver.engine.machines.prunings.own
        marker = self.home / MARKER
        if order is None or (marker.exists() and marker.read_bytes() == order.digest):
            return True
        # A late file has no record until the stub of its task is written.
        if self._replica.stubs or not may_discard(self._replica):
            return False
        await self._delete_blobs()
        for module in (attempt_logs, agent_sessions):
            names = await trio.to_thread.run_sync(_names_in, self.home / module.FOLDER)
            pruned = await in_slices(self.driver, self._pruned_tasks(names))
            await trio.to_thread.run_sync(module.delete, self.home, pruned)
        marker.touch(mode=0o600)
        marker.write_bytes(order.digest)
        return True

    async def _delete_blobs(self) -> None:
        unused = set(await trio.to_thread.run_sync(self._blobs.scan))
        if not unused:
            return
        await self.driver.readers.settled()
        entry_store = self._replica.entry_store
        read = self._replica.table.last
        items = entry_store.store.in_page_order(entry_store.store.origins)
        work = partial(in_slices, self.driver, entry_store=entry_store)
        await work(self._discard_used(unused, items))
        while unused:
            async with self.lock:
                await self.driver.readers.settled()
                # The same content may have been attached again meanwhile.
                since, read = range(read + 1, entry_store.table.last + 1), entry_store.table.last
                changed = (it for n in since for it in touched_by(entry_store.data_at(n)))
                await work(self._discard_used(unused, changed))
                batch = [unused.pop() for _ in range(min(_BATCH, len(unused)))]
                await trio.to_thread.run_sync(self._remove, batch)

    def _discard_used(self, digests: set[bytes], items: Iterable[WorknodeId]) -> Generator[None]:
        for item in items:
            if (record := file_record(self._replica.store, item)) and not record.is_deleted:
                digests.discard(record.digest)
            yield

    def _pruned_tasks(self, names: Iterable[str]) -> Generator[None, None, list[str]]:
        pruned = []
        for name in names:
            if (task := id_bytes(name)) is not None and task not in self._replica.store.origins:
                pruned.append(name)
            yield
        return pruned

    def _remove(self, digests: Iterable[bytes]) -> None:
        for digest in digests:
            self._blobs.remove(digest)
        self._blobs.sync()


def _tainted(
    rewrite: Rewrite, digests: Collection[bytes], eraser: Eraser
) -> Generator[None, None, list[WorknodeId]]:
    """Return the kept files that have one of *digests*, or are read from a result with a secret."""
    store = rewrite.old.store
    found = []
    for item in store.in_page_order(rewrite.new.store.origins):
        yield
        if (record := file_record(store, item)) is None or record.is_deleted:
            continue
        if record.digest in digests or eraser.finds_whole(log_from_result(store, record) or b""):
            found.append(item)
    return found


def _names_in(folder: Path) -> list[str]:
    return [path.name for path in folder.glob("*")]
