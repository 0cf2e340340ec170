"""Corruption in the write-ahead log, before and after the last acknowledged fsync."""

from __future__ import annotations

import os
import random
import signal
import sqlite3
import subprocess
import sys
from pathlib import Path

import pytest

from mesh.core.errors import StorageError
from mesh.storage.sqlite import SqliteStore
from mesh.storage.wal import heal, lost_commits, wal_of

pytestmark = pytest.mark.full


COMMITS = 60
CHILD = f"""
import os, sys
from pathlib import Path
from mesh.core.records import PutMeta
from mesh.storage.sqlite import SqliteStore
store = SqliteStore(Path(sys.argv[1]))
for number in range({COMMITS}):
    store.commit([PutMeta(f"{{number:03}}", b"x" * 1_000)])
os.kill(os.getpid(), {signal.SIGKILL:d})
"""
FRAME = 24 + 4096
ROOT = Path(__file__).resolve().parents[2]


@pytest.fixture(scope="module")
def killed(tmp_path_factory: pytest.TempPathFactory) -> tuple[bytes, bytes]:
    """Return the database and WAL of a process that was killed after its last commit."""
    path = tmp_path_factory.mktemp("killed") / "mesh.db"
    child = subprocess.run([sys.executable, "-c", CHILD, str(path)], cwd=ROOT, check=False)
    assert child.returncode == -signal.SIGKILL
    return path.read_bytes(), wal_of(path).read_bytes()


def write_files(folder: Path, killed: tuple[bytes, bytes]) -> Path:
    path = folder / f"{os.urandom(4).hex()}.db"
    path.write_bytes(killed[0])
    wal_of(path).write_bytes(killed[1])
    return path


def flipped(data: bytes, at: int) -> bytes:
    return data[:at] + bytes([data[at] ^ 0x41]) + data[at + 1 :]


def test_intact_wal_is_not_reported(tmp_path: Path, killed: tuple[bytes, bytes]) -> None:
    path = write_files(tmp_path, killed)
    assert lost_commits(path) == 0
    with SqliteStore(path) as store:
        assert store.meta(f"{COMMITS - 1:03}") is not None


@pytest.mark.parametrize("location", ["magic", "salt", "page", "frame salt", "checksum", "data"])
def test_corruption_before_the_last_commit_is_reported(
    tmp_path: Path, killed: tuple[bytes, bytes], location: str
) -> None:
    frame = 32 + 10 * FRAME
    at = {"magic": 2, "salt": 18, "page": 9}.get(location)
    if at is None:
        at = frame + {"frame salt": 9, "checksum": 20, "data": 24 + 1_000}[location]
    path = write_files(tmp_path, (killed[0], flipped(killed[1], at)))
    with pytest.raises(StorageError) as caught:
        SqliteStore(path)
    assert "the write-ahead log is damaged before" in caught.value.message
    assert "mesh doctor --repair" in caught.value.hint
    assert wal_of(path).read_bytes() == flipped(killed[1], at), "nothing was changed"


@pytest.mark.full
@pytest.mark.parametrize("block", [512, 4096, 8192])
def test_corrupt_block_is_reported_and_later_frames_are_read(
    tmp_path: Path, killed: tuple[bytes, bytes], block: int
) -> None:
    """A disk loses whole blocks, which are not aligned with frames."""
    source = random.Random(7)
    for at in range(0, len(killed[1]) * 9 // 10, len(killed[1]) // 12 // block * block):
        log = killed[1][:at] + source.randbytes(block) + killed[1][at + block :]
        path = write_files(tmp_path, (killed[0], log))
        assert lost_commits(path) > 0, at
        heal(path)
        assert lost_commits(path) == 0
        connection = sqlite3.connect(path)
        (last,) = connection.execute("SELECT max(key) FROM meta").fetchone()
        connection.close()
        assert last == f"{COMMITS - 1:03}"


def test_corruption_is_reported_through_a_symlink(
    tmp_path: Path, killed: tuple[bytes, bytes]
) -> None:
    """As for a home whose database was moved to a larger disk."""
    path = write_files(tmp_path, (killed[0], flipped(killed[1], 32 + 10 * FRAME + 500)))
    link = tmp_path / "home" / "mesh.db"
    link.parent.mkdir()
    link.symlink_to(path)
    with pytest.raises(StorageError, match="the write-ahead log is damaged before"):
        SqliteStore(link)


def test_sqlite_silently_loses_commits_without_the_check(
    tmp_path: Path, killed: tuple[bytes, bytes]
) -> None:
    path = write_files(tmp_path, (killed[0], flipped(killed[1], 32 + 100 * FRAME + 500)))
    connection = sqlite3.connect(path)
    (left,) = connection.execute("SELECT count(*) FROM meta").fetchone()
    connection.close()
    assert left < COMMITS


@pytest.mark.full
def test_repaired_copy_has_every_commit(tmp_path: Path, killed: tuple[bytes, bytes]) -> None:
    source = random.Random(11)
    for _ in range(20):
        path = write_files(
            tmp_path, (killed[0], flipped(killed[1], source.randrange(len(killed[1]))))
        )
        heal(path)
        connection = sqlite3.connect(path)
        (left,) = connection.execute("SELECT count(*) FROM meta").fetchone()
        connection.close()
        assert left == COMMITS


@pytest.mark.parametrize("torn", [1, 2_000, FRAME + 1])
def test_torn_tail_of_an_unacknowledged_commit_is_not_corruption(
    tmp_path: Path, killed: tuple[bytes, bytes], torn: int
) -> None:
    path = write_files(tmp_path, (killed[0], killed[1][:-torn] + b"\0" * torn))
    assert lost_commits(path) == 0
    with SqliteStore(path) as store:
        assert store.meta(f"{COMMITS - 2:03}") is not None
