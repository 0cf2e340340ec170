"""
Crash test rounds: write heavily, kill, inspect the disk, restart, and converge with the peer.

One node runs the workload in its own process and is killed; its peer runs here and also writes. A
home is killed many times, and after each round the promises of all rounds are checked.

A round may also simulate power loss, in which unsynced data is lost or torn (`tests.crash.power`):
at the kill and, for inspection only, at earlier points of the workload.
"""

from __future__ import annotations

import os
import random
import shutil
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import pairwise
from pathlib import Path
from typing import Any

import trio
from attrs import define, field, frozen

from capability.entry import LANE_AUTHORITY, LANE_DATA, Entry
from capability.ids import root_worknode
from crdt.codec import decode
from mesh.core.inputs import Now
from mesh.core.writes import Append, Create
from mesh.node import crashpoints
from mesh.node.clock import wall_ms
from mesh.node.node import Node, open_node
from mesh.observe.processes import usage
from mesh.replica.replica import Replica
from mesh.storage import Home, SqliteStore
from mesh.transport.tcp import text_of
from tests.crash.homes import (
    AGREE_S_MAX,
    LOOPBACK,
    converge,
    found_mesh,
    invite,
    signer_of,
    wait_until_member,
)
from tests.crash.model import Transcript, broken_promises
from tests.crash.power import Disk, Step, read_trace, traced

ROOT = Path(__file__).resolve().parents[2]
#: If the crash point is not reached by then, the test itself is wrong.
STORM_S_MAX = 60.0
LANES = (LANE_AUTHORITY, LANE_DATA)


@frozen
class Kill:
    """
    How one round ends: at a crash point, or this long after the interpreter has started.

    Attributes:
        outages: Power losses to simulate as well; with 0, only the process dies.
        full: The first write at which the disk is full, and for how many writes.
    """

    point: str = ""
    after_s: float = 0.0
    outages: int = 0
    full: tuple[int, int] = (0, 0)

    def __str__(self) -> str:
        return self.point or f"{self.after_s:.3f} s"


#: Probabilities that an unsynced sector or name survives.
CHANCES = (0.0, 0.5, 0.9, 1.0)


async def _let_run(child: trio.Process, seconds: float) -> None:
    """Wait *seconds*, and on a busy machine until the process has had a core for half of them."""
    began = usage(child.pid)
    await trio.sleep(seconds)
    while began and child.poll() is None and (now := usage(child.pid)):
        if (left_s := began.cpu_s + seconds / 2 - now.cpu_s) <= 0:
            return
        await trio.sleep(max(left_s, 0.05))


class WithoutSnapshot:
    """A store that hides its snapshot, so that the whole log is replayed."""

    def __init__(self, store: SqliteStore) -> None:
        self._store = store

    def __getattr__(self, name: str) -> Any:
        return getattr(self._store, name)

    def snapshot(self) -> None:
        return None


@define
class CrashHarness:
    """A home that is killed repeatedly, and its peer."""

    home: Path
    peer: Node
    rounds: int = 0
    acknowledged: int = 0
    outages: int = 0
    refused: int = 0
    transcripts: list[Transcript] = field(factory=list)
    #: Entry ids by local number, as of the last inspection.
    log: list[bytes] = field(factory=list)

    async def round(self, kill: Kill, *, seed: int) -> None:
        """Run one round. An AssertionError describes the broken promise."""
        self.rounds += 1
        trace = self.home.with_name(f"{self.home.name}.trace")
        before = Disk.of(self.home)
        transcript = Transcript.read(await self._storm(kill, seed, trace))
        for _, text in transcript.errors:
            assert kill.full[0] and text.startswith(("StorageError: ", "Unknown: ")), text
        self.refused += len(transcript.errors)
        if kill.outages:
            self._lose_power(before, read_trace(trace), kill.outages, random.Random(seed))
            trace.unlink()
        self.transcripts.append(transcript)
        self.acknowledged += len(transcript.acknowledged) + len(transcript.grants)
        await self._wait_for_disconnect()
        self._check_disk(transcript)
        self._check_peer()
        await self._restart()

    # -- the storm ------------------------------------------------------------------------------

    async def _storm(self, kill: Kill, seed: int, trace: Path) -> bytes:
        environment = {**os.environ, "PYTHONPATH": str(ROOT)}
        if kill.outages:
            environment |= traced(self.home, trace, full=kill.full)
        environment.pop(crashpoints.VARIABLE, None)
        if kill.point:
            environment[crashpoints.VARIABLE] = kill.point
        (address,) = self.peer.listen_addresses
        arguments = [str(self.home), str(self.rounds), str(seed), text_of(address)]
        child = await trio.lowlevel.open_process(
            [sys.executable, "-m", "tests.crash.storm", *arguments],
            stdout=subprocess.PIPE,
            cwd=ROOT,
            env=environment,
        )
        output = bytearray()
        started = trio.Event()

        async def listen() -> None:
            assert child.stdout is not None
            async for part in child.stdout:
                output.extend(part)
                started.set()

        with trio.move_on_after(STORM_S_MAX) as timeout:
            try:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(listen)
                    if not kill.point:
                        await started.wait()
                        await _let_run(child, kill.after_s)
                        child.kill()
                    with_peer = trio.CancelScope()
                    nursery.start_soon(self._write_at_peer, with_peer)
                    await child.wait()
                    with_peer.cancel()
            finally:
                if child.returncode is None:
                    child.kill()
        assert not timeout.cancelled_caught, f"not reached within {STORM_S_MAX} s: {kill}"
        # Without space for the write-ahead log's index, a node fails to start and reports why.
        ended = [-signal.SIGKILL, 1] if kill.full[0] else [-signal.SIGKILL]
        assert child.returncode in ended, f"{kill}: ended by itself: {child.returncode}"
        return bytes(output)

    async def _write_at_peer(self, scope: trio.CancelScope) -> None:
        root = root_worknode(self.peer.mesh_id)
        with scope:
            submitted = await self.peer.submit([Create(root, "task", nonce=os.urandom(16))])
            assert submitted is not None
            number = 0
            while True:
                number += 1
                token = f"peer.{self.rounds}.{number}"
                await self.peer.submit([Append(root, 0, "peer", token)])
                await trio.sleep(0.01)

    async def _wait_for_disconnect(self) -> None:
        """Wait until everything that the killed process sent has arrived."""
        with trio.fail_after(60):
            while self._peer_is_busy():  # noqa: ASYNC110
                await trio.sleep(0.005)
            # One request through the engine, queued behind all earlier inputs.
            await self.peer.sync_now()

    def _peer_is_busy(self) -> bool:
        status = self.peer.status()
        return bool(status["links"] or status["inputs_waiting"])

    # -- the power ------------------------------------------------------------------------------

    def _lose_power(
        self, disk: Disk, steps: list[Step], outages: int, source: random.Random
    ) -> None:
        """Check what earlier outages would have left, then replace the home with the last one."""
        points = sorted(source.choices(range(len(steps)), k=outages - 1))
        at = 0
        for point in [*points, len(steps)]:
            while at < point:
                disk.take(steps[at])
                at += 1
            image = self.home.with_name(f"{self.home.name}.image")
            disk.lose_power(image, source.choice(CHANCES), source)
            self.outages += 1
            if at == len(steps):
                shutil.rmtree(self.home)
                image.rename(self.home)
            else:
                self._check_image(image, Transcript.read(bytes(disk.output)))
                shutil.rmtree(image)

    def _check_image(self, image: Path, transcript: Transcript) -> None:
        image_harness = CrashHarness(
            image, self.peer, transcripts=[*self.transcripts, transcript], log=list(self.log)
        )
        image_harness._check_disk(transcript)

    # -- the disk -------------------------------------------------------------------------------

    def _check_disk(self, transcript: Transcript) -> None:
        with SqliteStore(Home(self.home).database_path) as store:
            stored = list(store.entries())
            entries = [item.entry for item in stored]
            ids = [entry.id for entry in entries]
            assert [item.n for item in stored] == list(range(1, len(stored) + 1))
            assert ids[: len(self.log)] == self.log, "a local number was used again"
            self.log = ids
            self._check_chain(entries)
            self._check_sent(store, transcript)
            for cursor, hlc, kind, node in transcript.events:
                (event,) = store.events(cursor - 1, 1)
                image_harness = (event.cursor, event.hlc, event.type, event.node.hex())
                assert image_harness == (cursor, hlc, kind, node), "a cursor was used again"
            signer, now = signer_of(self.home), Now(0, wall_ms())
            replica = Replica.load(store, signer=signer, now=now)
            self._check_promises(replica)
            from_scratch = Replica.load(WithoutSnapshot(store), signer=signer, now=now)
            assert from_scratch.state_hash() == replica.state_hash()
            assert store.check() == []

    def _own(self, entries: list[Entry], lane: int) -> list[Entry]:
        author = signer_of(self.home).public
        return [e for e in entries if e.header.author == author and e.header.lane == lane]

    def _check_chain(self, entries: list[Entry]) -> None:
        """Check that each own log is a single chain, and that no timestamp was used twice."""
        stamps: list[int] = []
        for lane in LANES:
            own = self._own(entries, lane)
            assert [e.header.seq for e in own] == list(range(1, len(own) + 1))
            for before, after in pairwise(own):
                assert after.header.prev == before.id
                assert after.header.hlc > before.header.hlc
            stamps += [e.header.hlc for e in own]
        by_id = {entry.id.hex(): entry for entry in entries}
        promises = [p for transcript in self.transcripts for p in transcript.acknowledged]
        for promise in promises:
            if promise.entry:
                assert promise.entry in by_id, "an acknowledged entry is lost"
                assert by_id[promise.entry].header.hlc == promise.hlc
            else:
                stamps.append(promise.hlc)
        twice = {stamp for stamp, count in Counter(stamps).items() if count > 1}
        duplicates = [promise for promise in promises if promise.hlc in twice]
        assert not twice, f"a stamp was given out twice: {duplicates}"
        for transcript in self.transcripts:
            assert set(transcript.grants) <= set(by_id), "an acknowledged grant is lost"

    def _check_sent(self, store: SqliteStore, transcript: Transcript) -> None:
        """Check that each own entry that was sent is on disk and was recorded as sent."""
        sent = store.meta("sent")
        marked = decode(sent, size_max=64) if sent is not None else (0, 0)
        assert isinstance(marked, tuple)
        for lane, seq, key in transcript.sent:
            assert bytes.fromhex(key) in self.log, "something left that this node lost"
            assert seq <= marked[lane], "something left before it was marked"

    def _check_peer(self) -> None:
        """Check that every entry of this node that the peer has is on this node's disk."""
        author = signer_of(self.home).public
        for lane in LANES:
            row = self.peer.replica.port.row(author, lane)
            assert row.seq == 0 or row.head in self.log, "the peer has what this node lost"

    def _check_promises(self, replica: Replica) -> None:
        for number, transcript in enumerate(self.transcripts, start=1):
            broken = broken_promises(transcript, replica)
            assert not broken, f"of round {number}: {broken}"

    # -- after it -------------------------------------------------------------------------------

    async def _restart(self) -> None:
        options = {"listen": (), "mdns": False, "peers": self.peer.listen_addresses}
        async with open_node(self.home, **options) as node:
            await wait_until_member(node)
            with trio.fail_after(AGREE_S_MAX):
                # LOCAL writes found at start-up wait for the peer's report before they enter the
                # log.
                while len(node.replica.pending):
                    await node.seal()
                    await trio.sleep(0.005)
            await converge(node, self.peer)
            for replica in (node.replica, self.peer.replica):
                self._check_promises(replica)
                assert replica.forked() == []
                assert replica.counts()["parked"] == replica.counts()["undecided"] == 0
            assert node.status()["blocked"] == ""
            assert node.status()["goodbyes"] == self.peer.status()["goodbyes"] == []


@asynccontextmanager
async def crash_harness(folder: Path, *, storms: str) -> AsyncIterator[CrashHarness]:
    """
    Start a founder and a member; *storms*, "founder" or "member", runs the workload.

    A member's first round begins before it has joined.
    """
    home, other = found_mesh(folder / "founder"), folder / "member"
    async with open_node(home, listen=LOOPBACK, mdns=False) as founder:
        await invite(founder, other)
        if storms == "member":
            yield CrashHarness(other, founder)
            return
        peers = founder.listen_addresses
        async with open_node(other, listen=LOOPBACK, mdns=False, peers=peers) as member:
            await converge(founder, member)
    async with open_node(other, listen=LOOPBACK, mdns=False) as member:
        yield CrashHarness(home, member)
