"""Whether a database can be moved, if SQLite has kept its write-ahead log as Apple's does."""

import shutil
import sqlite3
from contextlib import closing

import pytest

from mesh.storage.side_readers import stands_alone
from mesh.storage.wal import wal_of


@pytest.fixture
def path(tmp_path):
    """A closed database whose only row is in its write-ahead log."""
    source, copy = tmp_path / "source.db", tmp_path / "copy.db"
    with closing(sqlite3.connect(source, isolation_level=None)) as connection:
        connection.executescript("PRAGMA journal_mode = WAL; CREATE TABLE t(x)")
        connection.execute("INSERT INTO t VALUES (7)")
        for suffix in ("", "-wal", "-shm"):
            shutil.copy(f"{source}{suffix}", f"{copy}{suffix}")
    return copy


def test_a_log_that_was_left_behind_is_merged_and_removed(path):
    assert stands_alone(path)
    assert [it.name for it in path.parent.glob("copy.*")] == ["copy.db"]
    with closing(sqlite3.connect(path)) as connection:
        assert connection.execute("SELECT x FROM t").fetchall() == [(7,)]


def test_an_idle_connection_keeps_its_log(path):
    with closing(sqlite3.connect(path)) as other:
        other.execute("SELECT x FROM t").fetchall()
        assert not stands_alone(path)
        assert wal_of(path).exists()
        assert other.execute("SELECT x FROM t").fetchall() == [(7,)]
