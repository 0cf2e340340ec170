"""
Runs the rewrite of a pruning beside the node's work, and swaps the new database in.

The swap is one rename between two batches. A crash before it leaves the old database, and the next
start deletes the unfinished one. Links, heartbeats and claims are not interrupted.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Generator
from pathlib import Path
from time import perf_counter
from typing import Any, Final, TypeVar

import trio

from capability.pruning import Pruning
from crdt.classes import define, field
from crdt.hlc import pack
from mesh.core.effects import Log
from mesh.core.errors import MeshError, Unavailable
from mesh.core.inputs import FetchKept, Swapped, Wanted
from mesh.engine.engine import Engine
from mesh.node.clock import system_now
from mesh.node.crashpoints import reach
from mesh.node.driver import Driver
from mesh.node.step import storage_error
from mesh.node.swap import remove
from mesh.replica.pruning.compose import Composed
from mesh.replica.pruning.exchange import Attempt
from mesh.replica.pruning.rewrite import Rewrite, fetch_manifest, sign
from mesh.storage import SqliteStore
from mesh.storage.index_file import delete_index

_T = TypeVar("_T")
#: How long the work runs before the node gets a turn. No shorter than a batch, so that the rewrite
#: gains on a busy node's log.
SLICE_S: Final = 0.05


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
    #: Called when a rewrite has passed its checks, before the swap.
    before_swap: list[Callable[[Rewrite], Awaitable[None]]] = field(factory=list)
    #: Called once the node runs on the new database.
    after_swap: list[Callable[[], None]] = field(factory=list)
    _offered: trio.Event = field(factory=trio.Event)

    @property
    def path(self) -> Path:
        """Where the new database is built."""
        return self.store.path.with_name(self.store.path.name + ".pruning")

    def after_batch(self) -> None:
        if self.driver.engine.machines.prunings.attempt() is not None:
            self._offered.set()

    async def run(self) -> None:
        """Follow the orders that peers offer, until cancelled."""
        async with self.lock:
            remove(self.path)
        while True:
            await self._offered.wait()
            self._offered = trio.Event()
            async with self.lock:
                attempt = self.driver.engine.machines.prunings.attempt()
                if attempt is not None and system_now().mono_ms >= attempt.retry_ms:
                    await self._follow(attempt)

    async def _follow(self, attempt: Attempt) -> None:
        try:
            if attempt.pruning is None:
                attempt.pruning = await self.work(fetch_manifest(attempt.order))
            await self._prune(attempt.pruning, None)
        except Exception as error:  # noqa: BLE001 - the node keeps its data, and goes on
            if self.driver.engine.machines.prunings.attempt() not in (attempt, None):
                return  # The peer has moved on to a later order, which is followed instead.
            attempt.fail(storage_error(error), system_now())
            fields = ("generation", attempt.order.generation), ("error", str(attempt.error))
            self.log(Log("warning", "pruning.failed", fields))

    async def issue(self, composed: Composed) -> Pruning:
        """As the keeper, sign a pruning and swap it in. The caller holds `lock`."""
        await self.driver.readers.settled()
        pruning = sign(self.driver.engine.replica, composed, system_now())
        await self._prune(pruning, composed)
        return pruning

    async def work(self, steps: Generator[Wanted | None, Any, _T]) -> _T:
        """Run *steps* in slices, each on durable state, and fetch what they want from a peer."""
        entry_store = self.driver.engine.replica.entry_store
        answer: object = None
        while True:
            await trio.lowlevel.checkpoint()
            await self.driver.readers.settled()
            if self.driver.engine.replica.entry_store is not entry_store:
                raise _reloaded()
            until_s = perf_counter() + SLICE_S
            try:
                wanted = steps.send(answer)
                while wanted is None and perf_counter() < until_s:
                    wanted = steps.send(None)
            except StopIteration as end:
                result: _T = end.value
                return result
            answer = None if wanted is None else await self._fetch(wanted)

    async def _fetch(self, wanted: Wanted) -> object:
        return await self.driver.request(lambda number: FetchKept(number, wanted))

    async def _prune(self, pruning: Pruning, composed: Composed | None) -> None:
        remove(self.path)
        try:
            with SqliteStore(self.path) as target:
                target.defer_syncs()
                replica = self.driver.engine.replica
                # Subscribers that lag may still resume from events that are this recent.
                since_hlc = pack(pruning.manifest.horizon_ms, 0)
                rewrite = self.rewrite = Rewrite(replica, pruning, target, system_now, composed)
                reach("pruning_begun")
                await self.work(rewrite.steps())
                for prepare in self.before_swap:
                    await prepare(rewrite)
                await trio.to_thread.run_sync(target.sync)
                await self.work(rewrite.catch_up())
                reach("pruning_built")
                stall_s = await self.driver.alone(lambda: self._swap(rewrite, target, since_hlc))
        finally:
            self.rewrite = None
            remove(self.path)
        for notify in self.after_swap:
            notify()
        fields = ("generation", pruning.order.generation), ("stall_ms", round(stall_s * 1000))
        self.log(Log("info", "pruning.done", fields))

    def _swap(self, rewrite: Rewrite, target: SqliteStore, since_hlc: int) -> Swapped:
        engine = self.driver.engine
        is_current = engine.machines.prunings.is_later(rewrite.pruning.order)
        if engine.replica.entry_store is not rewrite.old or not is_current:
            raise _reloaded()
        metadata = rewrite.finish()
        target.copy_local_data(self.store, since_hlc)
        target.commit(metadata)
        # Before the rename, so that no crash leaves pruned text in it.
        delete_index(self.path.parent)
        self.store.replace_with(target, reach)
        return Swapped(tuple(sorted(rewrite.changed)))


def _reloaded() -> MeshError:
    return Unavailable(
        "the node's state or the mesh's keeper changed during the pruning, so nothing was removed",
        hint="try again",
    )
