"""The service in virtual time: the hosts are the nodes of a `Cluster`, and a seed repeats a run."""

from __future__ import annotations

import asyncio
import itertools
import logging
import shutil
import signal
import time
import traceback
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from unittest.mock import patch

from mesh import MeshError
from mesh.core.errors import StorageError
from mesh.storage.blobs import BlobStore
from mesh.storage.sqlite import SqliteStore
from mesh.testing import Cluster
from mesh.testing.virtual.turns import patiently
from tests.judging.ledger import Ledger
from tests.judging.programs import Worker
from tests.soak.handlers import Client, reply, serve
from tests.soak.lab import RESTART_DELAY_S, Host, Lab, Shape
from tests.soak.network import Loss
from tests.soak.service import CORE, FOUNDER, REGIONS, CallFailed, becomes_true
from tests.virtual_commands import run_command

#: The faults that need no process, address or further member.
DECK = (
    *("kill", "kill", "kill_all", "interrupt", "clock", "clock", "disk"),
    *("split", "one_way", "bridge", "latency", "restore", "restore_founder"),
)
LOST = {"error": "Lost", "message": "the program is not running, or has not replied"}


class VirtualNetwork:
    """Shapes the links of a `Cluster` for faults that overlap. A loss is total."""

    def __init__(self, cluster: Cluster, shape: Shape) -> None:
        self._cluster = cluster
        self.machines = CORE
        self._has_hub = shape is Shape.HUB
        self._losses: Counter[tuple[str, str]] = Counter()
        self._delays_s: Counter[str] = Counter()
        if self._has_hub:
            cluster.unlink(CORE, [name for name in CORE if name != FOUNDER], one_way=True)

    @contextmanager
    def dropping(self, losses: Sequence[Loss]) -> Iterator[None]:
        pairs = [(loss.source, loss.target) for loss in losses]
        self._losses.update(pairs)
        self._apply(pairs)
        yield
        self._losses.subtract(pairs)
        self._apply(pairs)

    @contextmanager
    def delaying(self, name: str, round_trip_s: float) -> Iterator[None]:
        pairs = [pair for pair in itertools.permutations(CORE, 2) if name in pair]
        self._delays_s[name] = round_trip_s / 2
        self._apply(pairs)
        yield
        del self._delays_s[name]
        self._apply(pairs)

    def _apply(self, pairs: Sequence[tuple[str, str]]) -> None:
        for source, target in pairs:
            if self._has_hub and FOUNDER not in {source, target}:
                continue
            delay_s = self._delays_s[source] + self._delays_s[target]
            is_silent = self._losses[source, target] > 0
            self._cluster.link(source, target, delay=delay_s, silent=is_silent, one_way=True)
            if self._has_hub and source == FOUNDER:
                self._cluster.unlink(source, target, one_way=True)


class VirtualHost(Host):
    """*console* is held by the one command that prints, since all hosts share standard output."""

    def __init__(self, name: str, cluster: Cluster, ledger: Ledger, console: asyncio.Lock) -> None:
        super().__init__(name, cluster.home(name), ledger)
        self.is_disk_full = False
        #: Whether claims of its killed programs may yet come back from the peers.
        self.is_repaired = False
        self._cluster = cluster
        self._ledger = ledger
        self._console = console
        self._lives = 0
        self._is_running = True
        #: The running program's client, and the event loop that its calls need.
        self._served: tuple[Client, asyncio.AbstractEventLoop] | None = None
        self._replies: set[asyncio.Future[dict[str, Any]]] = set()

    @property
    def life(self) -> str:
        return f"{self.name}.{self._lives}"

    @property
    def is_wanted(self) -> bool:
        return self._is_running

    @property
    def is_up(self) -> bool:
        return self._served is not None

    async def program(self, session: Any) -> None:
        """Serve, and begin again after an error, as a supervisor would."""
        while True:
            self._lives += 1
            client = Client(session)
            self.note("born", life=self.life)
            if self.life == f"{FOUNDER}.1":
                await client.create_folders()
            self.note("ready", life=self.life)
            self._served = client, asyncio.get_running_loop()
            ledger = self._ledger.stamped(host=self.name, life=self.life)
            try:
                await serve(session, Worker(ledger, self.life), self.name)
            except MeshError:
                self._note_death(last_words=traceback.format_exc()[-500:])
            await asyncio.sleep(RESTART_DELAY_S)

    def _note_death(self, *, last_words: str = "") -> None:
        if self._served is not None:
            self._served = None
            was_ordered = not self._is_running
            self.note(
                "died", life=self.life, code=1, was_ordered=was_ordered, last_words=last_words
            )

    async def start(self, wait_s: float = 90) -> None:
        if not self._is_running:
            self._is_running = True
            self._cluster.restart(self.name)
        await becomes_true(lambda: self.is_up, wait_s)

    async def stop(self, number: int = signal.SIGKILL) -> None:
        """Kill the node and the program. A program has no process here, so it gets no signal."""
        if self._is_running:
            self._is_running = False
            self._cluster.kill(self.name)
            self._note_death()
            for awaited in self._replies:
                awaited.cancel()

    async def shift_clock(self, offset_s: int) -> None:
        self._cluster.skew(self.name, offset_s)

    def fill_disk(self) -> None:
        self.is_disk_full = True

    def free_disk(self) -> None:
        self.is_disk_full = False

    async def take_snapshot(self, target: Path) -> None:
        # No other thread gets a turn meanwhile.
        shutil.copytree(self.home, target, ignore=_sockets)

    def resources(self) -> dict[str, dict[str, float]]:
        return {}

    async def request(self, call: dict[str, Any], wait_s: float) -> dict[str, Any]:
        if self._served is None:
            return LOST
        client, loop = self._served
        answering = asyncio.run_coroutine_threadsafe(reply(call, client, client.session), loop)
        awaited = asyncio.wrap_future(answering)
        self._replies.add(awaited)
        await asyncio.wait([awaited], timeout=wait_s)
        self._replies.remove(awaited)
        return awaited.result() if awaited.done() and not awaited.cancelled() else LOST

    async def run_command(self, words: Sequence[str]) -> tuple[int, dict[str, Any]]:
        self.is_repaired |= words[0] in {"restore", "doctor"}
        async with self._console:
            return await asyncio.to_thread(run_command, self.home, *words)


def _sockets(folder: str, names: list[str]) -> list[str]:
    return [name for name in names if Path(folder, name).is_socket()]


class VirtualLab(Lab):
    hosts: dict[str, VirtualHost]
    signals = (signal.SIGKILL,)
    worker_hosts = ()

    def __init__(self, cluster: Cluster, out: Path, seed: int, shape: Shape) -> None:
        # Unlike the monotonic clock, this one leaps. No fault shifts it.
        self.ledger = Ledger(out, time.time)
        console = asyncio.Lock()
        hosts = {name: VirtualHost(name, cluster, self.ledger, console) for name in CORE}
        super().__init__(hosts, self.ledger, seed, shape)
        self.network = VirtualNetwork(cluster, shape)
        self.scratch = self.founder.home.parent
        self._cluster = cluster

    async def form_mesh(self) -> None:
        for host in self.hosts.values():
            host.is_client = True
            self._cluster.start(host.name, host.program)
            await host.start()
            await self.enrol(host)
            self._cluster.converge()
        self.spawn(self._restart_repaired_hosts())

    async def _restart_repaired_hosts(self) -> None:
        """
        Restart a host once its repair has ended.

        A real node sees that the process of a claim has died. Here the process lives on, so the
        cluster ends such claims at a restart, and misses those that come back later.
        """
        while True:
            await asyncio.sleep(5)
            for host in self.hosts.values():
                if host.is_repaired and not host.lock.locked():
                    async with host.lock:
                        await self._restart_if_sound(host)

    async def _restart_if_sound(self, host: VirtualHost) -> None:
        with suppress(CallFailed):
            status = await host.call("ask", "status")
            if not (status["blocked"] or status["stranded"]["entries"]):
                host.is_repaired = False
                with self.fault("kill", [host.name]):
                    await host.stop()
                    await host.start()

    async def close(self) -> None:
        # The block's end unwinds the killed handlers, which a real kill does not.
        self.ledger.close()

    def leap(self, seconds: float) -> None:
        self._cluster.sleep(seconds, leap=True)


@contextmanager
def virtual_lab(out: Path, seed: int, shape: Shape) -> Iterator[VirtualLab]:
    commit = SqliteStore.commit
    free_bytes = BlobStore.free_bytes

    def is_full(path: Path) -> bool:
        return any(host.is_disk_full and host.home in path.parents for host in hosts)

    def free_bytes_unless_full(blobs: BlobStore) -> int:
        return 0 if is_full(blobs.folder) else free_bytes(blobs)

    def commit_unless_full(store: SqliteStore, records: Any) -> None:
        if is_full(store.path):
            raise StorageError("cannot commit: database or disk is full", hint="free space")
        commit(store, records)

    logging.basicConfig(filename=out / "programs.log", format="%(asctime)s %(message)s")
    hosts: list[VirtualHost] = []
    regions = {name: REGIONS[name] for name in CORE}
    with (
        patch.object(SqliteStore, "commit", commit_unless_full),
        patch.object(BlobStore, "free_bytes", free_bytes_unless_full),
        Cluster(regions, virtual=True, seed=seed) as cluster,
        # On a busy machine, reading the ledger or repairing a home would let the clock run.
        patiently(),
    ):
        lab = VirtualLab(cluster, out, seed, shape)
        hosts += lab.hosts.values()
        yield lab
