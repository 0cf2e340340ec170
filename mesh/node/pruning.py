"""
Runs the rewrite of a pruning beside the node's work, and swaps the new database in.

The swap is one rename between two batches. A crash before it leaves the old database, and the next
start deletes the unfinished one. Links, heartbeats and claims are not interrupted.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Generator
from contextlib import suppress
from functools import partial
from math import inf
from pathlib import Path
from typing import Any, Final, Protocol

import trio

from capability.pruning import Pruning
from crdt.classes import define, field
from crdt.hlc import pack
from mesh.core.effects import Log
from mesh.core.errors import MeshError, StorageError
from mesh.core.inputs import Seal, Swapped, Wanted
from mesh.engine.engine import Engine
from mesh.node.clock import system_now
from mesh.node.crashpoints import reach
from mesh.node.driver import Driver
from mesh.node.erased_texts import ErasedTexts
from mesh.node.next_backlog import NextBacklog
from mesh.node.pruned_files import PrunedFiles
from mesh.node.sliced_work import in_slices, reloaded
from mesh.node.step import internal_error, storage_error
from mesh.node.swap import remove
from mesh.replica.pruning.compose import Composed
from mesh.replica.pruning.exchange import Attempt
from mesh.replica.pruning.rewrite import Rewrite, Steps, fetch_manifest, sign
from mesh.replica.pruning.safeguards import reaches_floors
from mesh.storage import SqliteStore
from mesh.storage.index_file import NAME, PRUNED_NAME, REDACTED_NAME, delete_copy, delete_index
from mesh.storage.side_readers import DatabaseInUse, without_side_readers
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.syntax.redaction import redacted_texts

#: The new database leaves this much of the disk to the one in use: twice its write-ahead log.
RESERVE_BYTES: Final = 8 * 1024 * 1024
#: How long the swap waits for a backup or another program to close the database. A guess.
IN_USE_S_MAX: Final = 300.0
IN_USE_POLL_S: Final = 1.0
#: The pause before files that could not be deleted yet are tried again.
_FILES_RETRY_S: Final = 60.0


class PrunableIndex(Protocol):
    """A search index that can outlast a pruning, by writing the file `PRUNED_NAME`."""

    async def begin_pruned(self, rewrite: Rewrite) -> None:
        """Do nearly all of the work, unless it is done already."""

    def finish_pruned(self, rewrite: Rewrite) -> bool:
        """While the node stands still, close the index. Return whether the file is complete."""

    def forget_pruned(self) -> None:
        """End the work, whether or not the database was swapped."""


@define(eq=False)
class Pruner:
    """Prunes this node's database: as the keeper, or following an order that a peer offers."""

    store: SqliteStore
    driver: Driver[Engine]
    log: Callable[[Log], None]
    #: Held during a pruning. The keeper holds it from taking the floors on.
    lock: trio.Lock = field(factory=trio.Lock)
    #: The rewrite in progress.
    rewrite: Rewrite | None = None
    erased: ErasedTexts = field(init=False)
    files: PrunedFiles = field(init=False)
    index: PrunableIndex | None = None
    #: Called when the new database has been swapped in. They must not read the replica.
    after_swap: list[Callable[[], None]] = field(factory=list)
    _backlog: NextBacklog | None = None
    _wake: trio.Event = field(factory=trio.Event)
    #: When to delete the files of pruned items, on trio's clock.
    _files_due_s: float = 0.0

    def __attrs_post_init__(self) -> None:
        self.erased = ErasedTexts(self.driver)
        self.files = PrunedFiles(self.store.path.parent, self.driver, self.log)

    @property
    def path(self) -> Path:
        """Where the new database is built."""
        return self.store.path.with_name(self.store.path.name + ".pruning")

    def after_batch(self) -> None:
        if self.driver.engine.machines.prunings.attempt() is not None:
            self._wake.set()

    def take_backlog(self) -> Backlog | None:
        """Return, once, the backlog that the last pruning has read for the present store."""
        backlog, self._backlog = self._backlog, None
        return None if backlog is None else backlog.take(self.driver.engine.replica)

    async def run(self) -> None:
        """Follow the orders that peers offer, until cancelled."""
        async with self.lock:
            self._remove_target()
        while True:
            self._wake = trio.Event()
            async with self.lock:
                if trio.current_time() >= self._files_due_s:
                    await self._delete_files()
                attempt = self.driver.engine.machines.prunings.attempt()
                pause_s = (attempt.retry_ms - system_now().mono_ms) / 1000 if attempt else inf
                if attempt is not None and pause_s <= 0:
                    await self._follow(attempt)
                    continue
            with trio.move_on_at(min(trio.current_time() + pause_s, self._files_due_s)):
                await self._wake.wait()

    async def _follow(self, attempt: Attempt) -> None:
        try:
            if attempt.pruning is None:
                attempt.pruning = await self.work(fetch_manifest(attempt.order))
            if not attempt.postpone_if_ahead(system_now()):
                await self._prune(attempt.pruning, None)
        except Exception as error:  # noqa: BLE001 - the node keeps its data, and goes on
            if self.driver.engine.machines.prunings.attempt() not in (attempt, None):
                return  # The peer has moved on to a later order, which is followed instead.
            attempt.fail(_explained(error), system_now())
            fields = ("generation", attempt.order.generation), ("error", str(attempt.error))
            self.log(Log("warning", "pruning.failed", fields))

    async def issue(self, composed: Composed) -> Pruning:
        """As the keeper, sign a pruning and swap it in. The caller holds `lock`."""
        await self.driver.readers.settled()
        pruning = sign(self.driver.engine.replica, composed, system_now())
        try:
            await self._prune(pruning, composed)
        except OSError as error:
            raise storage_error(error) from error
        return pruning

    async def work[T](self, steps: Generator[Wanted | None, Any, T]) -> T:
        """Run *steps* in slices, each on durable state, and fetch what they want from a peer."""
        return await in_slices(self.driver, steps)

    async def _prune(self, pruning: Pruning, composed: Composed | None) -> None:
        remove(self.path)
        try:
            with SqliteStore(self.path) as target:
                target.defer_syncs()
                replica = self.driver.engine.replica
                rewrite = self.rewrite = Rewrite(replica, pruning, target, system_now, composed)
                reach("pruning_begun")
                await self._build(rewrite, rewrite.steps())
                if rewrite.secrets():
                    # Only an entry can be redacted again, and a buffered write is in none.
                    await self.driver.request(Seal)
                    await self.files.erase(rewrite)
                backlog = await self.work(NextBacklog.read(rewrite))
                await trio.to_thread.run_sync(target.sync)
                stall_s = await self._swap_when_unused(rewrite, target, backlog)
        finally:
            self.rewrite = None
            if self.index is not None:
                self.index.forget_pruned()
            self._remove_target()
        fields = ("generation", pruning.order.generation), ("stall_ms", round(stall_s * 1000))
        self.log(Log("info", "pruning.done", fields))
        if rewrite.has_survivors:
            self.log(Log("warning", "pruning.not_erased", (("where", str(self.store.path)),)))
        await self._delete_files()

    async def _build(self, rewrite: Rewrite, steps: Steps[None]) -> None:
        await in_slices(self.driver, steps, entry_store=rewrite.old, check=self._require_room)

    def _require_room(self) -> None:
        if shutil.disk_usage(self.path.parent).free < RESERVE_BYTES:
            raise StorageError(
                f"the disk of {self.path.parent} has no room for the pruned database",
                hint="free some space: what stays is copied before the old database is deleted",
            )

    async def _swap_when_unused(
        self, rewrite: Rewrite, target: SqliteStore, backlog: NextBacklog
    ) -> float:
        """Swap *target* in once nothing else has the database open. Return the stall in seconds."""
        give_up_s = trio.current_time() + IN_USE_S_MAX
        finish = partial(self._finish, rewrite, target)
        swap = partial(self._swap, rewrite, target, backlog)
        while True:
            if self.index is not None:
                await self.index.begin_pruned(rewrite)
            await self._build(rewrite, rewrite.prepare_to_finish())
            reach("pruning_built")
            try:
                with without_side_readers(self.store.path):
                    return await self.driver.alone(finish, swap)
            except DatabaseInUse:
                if trio.current_time() >= give_up_s:
                    raise
            self.log(Log("info", "pruning.waiting"))
            await trio.sleep(IN_USE_POLL_S)

    def _finish(self, rewrite: Rewrite, target: SqliteStore) -> None:
        engine = self.driver.engine
        is_current = engine.machines.prunings.is_later(rewrite.pruning.order)
        if engine.replica.entry_store is not rewrite.old or not is_current:
            raise reloaded()
        self.store.require_sole_use()
        metadata = rewrite.finish()
        # Subscribers that lag may still resume from events that are this recent.
        since_hlc = pack(rewrite.pruning.manifest.horizon_ms, 0)
        has_missed_events = not reaches_floors(rewrite.old, rewrite.pruning)
        target.copy_local_data(self.store, since_hlc, skips_cursor=has_missed_events)
        target.commit(metadata)
        target.sync()

    def _swap(self, rewrite: Rewrite, target: SqliteStore, backlog: NextBacklog) -> Swapped:
        home = self.path.parent
        has_index = self.index is not None and self.index.finish_pruned(rewrite)
        # Before the rename, so that no crash leaves pruned text in them.
        delete_index(home)
        delete_copy(home / REDACTED_NAME)
        # The keeper's caller may hang up before it has deleted the files.
        self._files_due_s = 0.0
        self._wake.set()
        self.erased.swapped(sorted(redacted_texts(rewrite.new.store, rewrite.replica.text_at)))
        self.store.replace_with(target, reach)
        if has_index:
            with suppress(OSError):  # The index is then rebuilt.
                (home / PRUNED_NAME).replace(home / NAME)
        backlog.swapped(rewrite.old.store)
        self._backlog = backlog
        for notify in self.after_swap:
            notify()
        return Swapped(tuple(sorted(rewrite.changed)))

    async def _delete_files(self) -> None:
        is_done = False
        try:
            is_done = await self.files.delete_unused()
        except Exception as error:  # noqa: BLE001 - the pruning itself has succeeded
            self.log(Log("warning", "pruning.files_left", (("error", str(_explained(error))),)))
        self._files_due_s = inf if is_done else trio.current_time() + _FILES_RETRY_S

    def _remove_target(self) -> None:
        with suppress(OSError):  # The next pruning reports it.
            remove(self.path)
            delete_copy(self.path.with_name(PRUNED_NAME))


def _explained(error: Exception) -> MeshError:
    return storage_error(error) if isinstance(error, MeshError | OSError) else internal_error(error)
