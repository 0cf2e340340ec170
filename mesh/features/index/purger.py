"""Follows redactions and prunings without a rebuild. `purge` writes the copy."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import trio

from mesh.features.index.connection import Connection
from mesh.features.index.indexer import Indexer
from mesh.features.index.waiting import acquire_with_progress
from mesh.node.crashpoints import reach
from mesh.node.node import Node
from mesh.operations.timeslice import query_slices
from mesh.replica.pruning.differences import differences
from mesh.replica.pruning.rewrite import Rewrite
from mesh.replica.state.entry_store import EntryStore
from mesh.storage.index_file import (
    NAME,
    PRUNED_NAME,
    REDACTED_NAME,
    IndexReset,
    delete_copy,
    delete_index,
)
from mesh.worknode.syntax.redaction import secrets_of
lazy from mesh.features.index.checkpoint import redactions_of
lazy from mesh.features.index.purge import Copy


class Purger:
    """Swaps the index for a copy without what is redacted or pruned. It is a `PrunableIndex`."""

    def __init__(self, node: Node, connection: Connection, indexer: Indexer) -> None:
        self._node = node
        self._connection = connection
        self._indexer = indexer
        self._lock = trio.Lock()
        self._forget(REDACTED_NAME)

    async def purge(self) -> None:
        """Take newly redacted secrets out of the file, if there is one. Cost: copies the file."""
        while self._connection.exists:
            await (self._node.settled() if self._connection.is_open else self._node.durable())
            with suppress(IndexReset), self._connection.guarded():
                self._indexer.attach()
            if not self._connection.needs_purge:
                return
            await acquire_with_progress(self._lock)
            try:
                with suppress(IndexReset):
                    await self._replace_redacted()
            finally:
                self._forget(REDACTED_NAME)
                self._lock.release()

    async def _replace_redacted(self) -> None:
        if not self._connection.needs_purge:
            return
        if (copy := await self._begin_copy(REDACTED_NAME)) is None:
            self._connection.discard()
            return
        reach("redaction_begun")
        copy.redactions = redactions_of(self._node.replica)
        await self._write_copy(copy, partial(copy.write_redacted, secrets_of(self._node.replica)))
        reach("redaction_copied")
        async with self._indexer.read_lock:
            await self._node.durable()
            if self._finish_copy(REDACTED_NAME, self._node.replica.entry_store):
                with self._connection.guarded():
                    delete_index(copy.path.parent)
                    copy.path.replace(copy.path.with_name(NAME))
                    reach("redaction_renamed")
                    self._indexer.open()

    async def begin_pruned(self, rewrite: Rewrite) -> None:
        """Write the file that the index is to have after a pruning."""
        is_begun = PRUNED_NAME in self._connection.copies
        if is_begun or not self._connection.exists or rewrite.old.is_behind:
            return
        with suppress(IndexReset):
            found = await self._node.pruner.work(differences(rewrite))
            # An outdated row could have an erased text that its item has lost before.
            await self._indexer.refresh(query_slices(self._node), history=False, rounds=1)
            if (copy := await self._begin_copy(PRUNED_NAME)) is not None:
                await self._write_copy(copy, partial(copy.write_pruned, found))

    def finish_pruned(self, rewrite: Rewrite) -> bool:
        is_complete = False
        with suppress(IndexReset):
            is_complete = self._finish_copy(PRUNED_NAME, rewrite.new)
        self._connection.copies.clear()
        return is_complete

    def forget_pruned(self) -> None:
        self._forget(PRUNED_NAME)

    async def _begin_copy(self, name: str) -> Copy | None:
        """Commit, and note the changes from here on. Return None if no file can be kept."""
        if self._connection.is_in_memory or self._node.replica.entry_store.is_behind:
            return None
        await self._indexer.commit_when_queued()
        path = self._node.home.path / name
        copy = Copy(path, self._indexer.covered_ms, self._connection.redactions)
        self._connection.copies[name] = copy
        return copy

    async def _write_copy(self, copy: Copy, write: Callable[[], None]) -> None:
        try:
            await trio.to_thread.run_sync(write)
        except (sqlite3.Error, OSError) as error:
            # The disk may lack the room for a copy only, so the index stays on disk.
            if self._connection.copies.get(copy.path.name) is copy:
                self._connection.failed(sqlite3.DatabaseError(f"cannot copy it: {error}"))

    def _finish_copy(self, name: str, entry_store: EntryStore) -> bool:
        """Complete a copy for the log of *entry_store*, and close the index. False if outdated."""
        if name not in self._connection.copies or not self._connection.is_open:
            return False
        with self._connection.guarded():
            checkpoint = self._indexer.last_checkpoint(entry_store)
            self._connection.copies.pop(name).finish(checkpoint)
            self._connection.disconnect()
        return True

    def _forget(self, name: str) -> None:
        self._connection.copies.pop(name, None)
        with suppress(OSError):  # The next copy, or the next start, tries again.
            delete_copy(self._node.home.path / name)
