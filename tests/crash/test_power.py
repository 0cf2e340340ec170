"""Power loss at fsync granularity: acknowledged writes survive lost and torn writes.

Each process runs under a trace. The disk state that an outage would have left at many points of
the trace is then reconstructed as a home and reopened.
"""

from __future__ import annotations

import json
import os
import random
import shutil
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from mesh.core.errors import Conflict, MeshError
from mesh.node.repair import repair_home
from mesh.node.setup import init_mesh
from mesh.replica.repair.recovery import decode_set_aside, encode_set_aside
from mesh.storage import Home, SqliteStore
from tests.crash.homes import signer_of, ticket_of
from tests.crash.power import Disk, Step, read_trace, traced
from tests.crash.rekeying import REKEY
from tests.crash.rounds import CHANCES, ROOT, Kill, crash_harness
from tests.tiers import Campaign
from tests.worst.homes import checkpoint, pair, up

pytestmark = pytest.mark.full

COMMITS = """
import os, sys
from pathlib import Path
from mesh.core.records import PutMeta
from mesh.storage.sqlite import SqliteStore
store = SqliteStore(Path(sys.argv[1]) / "mesh.db")
store._writer.execute(f"PRAGMA synchronous = {sys.argv[2]}")
# Checkpoints, and a write-ahead log that restarts, many times within a few commits.
store._writer.execute("PRAGMA wal_autocheckpoint = 12")
for number in range(60):
    value = b"%d" % number * 900
    store.commit([PutMeta(f"{number % 7}", value), PutMeta(f"last", b"%d" % number)])
    os.write(1, b"%d\\n" % number)
"""
INIT = """
import os, sys
from pathlib import Path
from mesh.node.setup import init_mesh
init_mesh(Path(sys.argv[1]) / "home", "acme", 1_700_000_000_000)
os.write(1, b"made\\n")
"""
REPAIR = """
import os, sys
from pathlib import Path
from mesh.node.repair import repair_home
from mesh.node.setup import init_mesh
from mesh.storage import Home
done = repair_home(Home(Path(sys.argv[1])))
os.write(1, b"%d\\n" % done.entries)
"""


def run(folder: Path, out: Path, program: str, *arguments: str) -> tuple[Disk, list[Step]]:
    """Run a program on *folder*; return the initial disk state and the trace."""
    disk = Disk.of(folder)
    environment = {**os.environ, "PYTHONPATH": str(ROOT), **traced(folder, out)}
    command = [sys.executable, "-c", program, str(folder), *arguments]
    subprocess.run(command, cwd=ROOT, env=environment, check=True, stdout=subprocess.DEVNULL)
    return disk, read_trace(out)


def outages(
    disk: Disk, steps: list[Step], to: Path, *, every: int, seed: int = 5
) -> Iterator[tuple[bytes, Path]]:
    """Yield the output so far and the surviving files, for an outage every *every* records."""
    source = random.Random(seed)
    for number, step in enumerate(steps, start=1):
        disk.take(step)
        if number % every == 0 or number == len(steps):
            disk.lose_power(to, source.choice(CHANCES), source)
            yield bytes(disk.output), to
            shutil.rmtree(to)


def count_losses(tmp_path: Path, synchronous: str, *, every: int) -> int:
    """Count the outages in which acknowledged data was lost."""
    folder = tmp_path / "store"
    folder.mkdir()
    disk, steps = run(folder, tmp_path / "trace", COMMITS, synchronous)
    assert sum(step.kind == "W" for step in steps) > 200
    count = 0
    for output, image in outages(disk, steps, tmp_path / "image", every=every):
        reported = [int(line) for line in output.split()]
        try:
            with SqliteStore(image / "mesh.db") as store:
                last = int(store.meta("last") or b"-1")
                assert store.check() == []
                for number in range(max(0, last - 6), last + 1):
                    assert store.meta(f"{number % 7}") == b"%d" % number * 900
        except MeshError, AssertionError:
            # A tear in the middle looks like corruption; only syncing each commit rules it out.
            assert synchronous != "FULL"
            last = -1
        # At most one commit was in progress.
        assert last <= max(reported, default=-1) + 1
        count += last < max(reported, default=-1)
    return count


def test_commits_survive_an_outage_at_any_write(tmp_path: Path) -> None:
    assert count_losses(tmp_path, "FULL", every=6) == 0


@pytest.mark.parametrize("synchronous", ["NORMAL", "OFF"])
def test_commits_are_lost_without_fsync(tmp_path: Path, synchronous: str) -> None:
    assert count_losses(tmp_path, synchronous, every=12) > 10


def test_interrupted_init_leaves_a_complete_home_or_can_be_repeated(tmp_path: Path) -> None:
    """This includes names: a file whose folder was not synced may have none."""
    folder = tmp_path / "folder"
    folder.mkdir()
    disk, steps = run(folder, tmp_path / "trace", INIT)
    for output, image in outages(disk, steps, tmp_path / "image", every=2):
        home = image / "home"
        if b"made" in output:
            with SqliteStore(Home.open(home).database_path) as store:
                assert store.meta("mesh_id") == next(store.entries()).entry.id
            assert len(Home(home).seed()) == 32
        else:
            # It can be repeated, and reports a conflict if the first attempt had succeeded.
            with suppress(Conflict):
                init_mesh(home, "acme", 1_700_000_000_000)
            with SqliteStore(Home.open(home).database_path) as store:
                assert store.last_n() == 1


async def test_outage_in_a_repair_loses_nothing(tmp_path: Path) -> None:
    _, b = await pair(tmp_path)
    path = checkpoint(b)
    with SqliteStore(path) as store:
        all_ids = {stored.entry.id for stored in store.entries()}
    data = bytearray(path.read_bytes())
    page = next(at for at in range(4096, len(data), 4096) if data[at] == 13)
    data[page + 3 : page + 5] = b"\xff\xff"
    path.write_bytes(data)
    disk, steps = run(b, tmp_path / "trace", REPAIR)
    reported = int(json.loads([s.data for s in steps if s.kind == "M"][-1]))
    for output, image in outages(disk, steps, tmp_path / "image", every=20):
        done = repair_home(Home(image))
        with SqliteStore(Home(image).database_path) as store:
            stored_ids = {stored.entry.id for stored in store.entries()}
            assert store.check() == []
        assert stored_ids <= all_ids
        assert len(stored_ids) == reported, "as much as without the outage"
        if output:
            assert done.aside is None, "it was over, and stays so"


async def test_outage_during_rekey_leaves_the_old_or_the_new_home(tmp_path: Path) -> None:
    a, b = await pair(tmp_path)
    async with up(a) as alpha:
        ticket = await ticket_of(alpha)
    old = signer_of(b).public
    with SqliteStore(Home(b).database_path) as store:
        own = [s.entry.id for s in store.entries() if s.entry.header.author == old]
    disk, steps = run(b, tmp_path / "trace", REKEY, ticket)
    new = bytes.fromhex([s.data for s in steps if s.kind == "M"][-1].decode())
    seen = set()
    for output, image in outages(disk, steps, tmp_path / "image", every=20):
        assert repair_home(Home(image)).reason in {"", "a change of key was interrupted"}
        key = signer_of(image).public
        seen.add(key)
        with SqliteStore(Home(image).database_path) as store:
            assert store.check() == []
            stored_ids = {stored.entry.id for stored in store.entries()}
            set_aside = {
                entry.id
                for entry in decode_set_aside(store.meta("stranded") or encode_set_aside(()))
            }
        assert key == new or not output, "it was answered"
        lost = set(own) - stored_ids - set_aside
        assert not lost
        assert bool(set_aside) is (key == new)
        assert list(image.glob("identity.key.old-*")) or key == old
    assert seen == {old, new}


@pytest.mark.parametrize("storms", ["founder", "member"])
async def test_write_bursts_survive_outages(tmp_path: Path, storms: str) -> None:
    """Processes are killed and lose power at once; their peer has what they had sent."""
    async with crash_harness(tmp_path, storms=storms) as harness:
        for number, point in enumerate(["in_commit:20", ""]):
            await harness.round(Kill(point, after_s=0.4, outages=5), seed=number)
        assert harness.outages == 10
        assert harness.acknowledged > 10 * harness.rounds


async def test_disk_full_at_sampled_writes(tmp_path: Path) -> None:
    """The disk fills at any write and for any duration, and then the power fails."""
    await _run_with_full_disk(tmp_path, [(number, 1 + number % 40) for number in (3, 50, 151)])


@pytest.mark.slow
async def test_disk_full_at_many_writes(tmp_path: Path, campaign: Campaign) -> None:
    numbers = (random.Random(seed).randrange(1, 240) for seed in campaign(8))
    await _run_with_full_disk(tmp_path, ((number, 1 + number % 40) for number in numbers))


async def _run_with_full_disk(tmp_path: Path, windows: Iterable[tuple[int, int]]) -> None:
    async with crash_harness(tmp_path, storms="member") as harness:
        await harness.round(Kill(after_s=0.3), seed=0)
        for number, full in enumerate(windows, start=1):
            await harness.round(Kill(after_s=0.8, outages=3, full=full), seed=number)
        print(f"{harness.refused} refusals, {harness.acknowledged} acknowledged writes, none lost")
        assert harness.refused > (harness.rounds - 1) / 2
        assert harness.acknowledged > 10 * harness.rounds
