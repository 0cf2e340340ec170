"""Rekeying that fails at any disk write or is interrupted by the user."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from mesh.core.errors import StorageError
from mesh.node.clock import wall_ms
from mesh.node.rekey import rekey_home
from mesh.node.repair import repair_home
from mesh.node.swap import PART, new_database, new_key, preserve_database
from mesh.replica.repair.recovery import decode_set_aside, encode_set_aside
from mesh.storage import Home, SqliteStore
from mesh.storage.schema import repair_marker
from tests.crash.homes import signer_of, ticket_of
from tests.crash.power import read_trace, traced
from tests.crash.rekeying import REKEY
from tests.crash.rounds import ROOT
from tests.worst.homes import checkpoint, copy_home, pair, up

pytestmark = pytest.mark.full


def rekey_with_full_disk(home: Path, trace: Path, ticket: str, full: tuple[int, int]) -> bool:
    """Rekey in a process whose disk is full at some writes; return whether it reported success."""
    environment = {**os.environ, "PYTHONPATH": str(ROOT), **traced(home, trace, full=full)}
    command = [sys.executable, "-c", REKEY, str(home), ticket]
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, check=False)
    assert done.returncode == 0 or b"mesh.core.errors.StorageError: " in done.stderr
    return done.returncode == 0


def stored_or_set_aside(home: Path) -> set[bytes]:
    with SqliteStore(Home(home).database_path) as store:
        stored_ids = {stored.entry.id for stored in store.entries()}
        return stored_ids | {
            e.id for e in decode_set_aside(store.meta("stranded") or encode_set_aside(()))
        }


@pytest.mark.full
async def test_full_disk_during_rekey_leaves_a_usable_home(tmp_path: Path) -> None:
    """While the old home is read, and at the last writes, which commit the change."""
    await _check_full_disk_at(tmp_path, lambda writes: {writes // 8, writes - 1, writes})


@pytest.mark.slow
async def test_full_disk_at_every_write_of_a_rekey(tmp_path: Path) -> None:
    await _check_full_disk_at(tmp_path, lambda writes: set(range(1, writes + 1)))


async def _check_full_disk_at(tmp_path: Path, pick_writes: Callable[[int], set[int]]) -> None:
    a, b = await pair(tmp_path)
    async with up(a) as alpha:
        ticket = await ticket_of(alpha)
    checkpoint(b)
    own, home = stored_or_set_aside(b), tmp_path / "home"
    old, names = signer_of(b).public, {path.name for path in b.iterdir()}
    copy_home(b, home)
    assert rekey_with_full_disk(home, tmp_path / "trace", ticket, (0, 0))
    writes = sum(step.kind == "W" for step in read_trace(tmp_path / "trace"))
    for first in sorted(pick_writes(writes)):
        copy_home(b, home)
        (tmp_path / "trace").unlink()
        is_changed = rekey_with_full_disk(home, tmp_path / "trace", ticket, (first, writes))
        if not is_changed and not repair_marker(Home(home).database_path).exists():
            left = {path.name for path in home.iterdir()} - names
            if "mesh.db-shm" in left:
                # The disk filled up while SQLite was opening the database; it keeps these files.
                assert (home / "mesh.db-wal").stat().st_size == 0
                assert (home / "mesh.db").read_bytes() == (b / "mesh.db").read_bytes()
                left -= {"mesh.db-shm", "mesh.db-wal"}
            assert not [
                name for name in left if not name.startswith(("identity.key.old-", "mesh.db.old-"))
            ]
            for copy in home.glob("mesh.db.old-*"):
                assert copy.read_bytes() == (b / "mesh.db").read_bytes(), "half a copy"
        repair_home(Home(home))
        is_new = signer_of(home).public != old
        assert is_new or not is_changed
        assert own <= stored_or_set_aside(home)
        if not is_new:
            # Repeat the command once there is space.
            rekey_home(Home(home), ticket, wall_ms())
            assert own <= stored_or_set_aside(home)


def interrupt(*_: object, **__: object) -> None:
    raise KeyboardInterrupt


async def test_interrupt_before_the_marker_leaves_the_old_home(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = await pair(tmp_path)
    async with up(a) as alpha:
        ticket = await ticket_of(alpha)
    checkpoint(b)
    old = signer_of(b).public
    for function in ("os.fsync", "shutil.copyfileobj", "os.link"):
        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
            patch.setattr(f"mesh.node.swap.{function}", interrupt)
            rekey_home(Home(b), ticket, wall_ms())
        left = (new_database(Home(b)), new_key(Home(b)), b / PART)
        assert not any(path.exists() for path in left)
        assert repair_home(Home(b)).reason == "" and signer_of(b).public == old
    rekey_home(Home(b), ticket, wall_ms())
    assert signer_of(b).public != old
    # The old key must not be kept under two names.
    assert len(list(b.glob("identity.key.old-*"))) == 1


@pytest.mark.parametrize("text", [b"", b"\0" * 40, b"../elsewhere/mesh.db.old-1 key", b"\xff"])
async def test_corrupt_marker_is_reported_with_a_hint(tmp_path: Path, text: bytes) -> None:
    _, b = await pair(tmp_path)
    home = Home(b)
    aside = preserve_database(home)
    mark = repair_marker(home.database_path)
    mark.write_bytes(text)
    with pytest.raises(StorageError, match="does not name the old database") as caught:
        repair_home(home)
    assert "mesh.db.damaged-" in caught.value.hint
    mark.write_text(aside.name)
    assert repair_home(home).reason == "a repair was interrupted"
    assert not mark.exists()
