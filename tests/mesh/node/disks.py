"""A disk that fails on demand."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest

from mesh.core.errors import StorageError
from mesh.core.records import Record
from mesh.storage import Home, SqliteStore


class FailingDisk:
    """Makes the commits of one home's store fail."""

    def __init__(self, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.on = False
        self.tries = 0
        database = Home(home).database_path
        commit = SqliteStore.commit

        def maybe(store: SqliteStore, records: Sequence[Record]) -> None:
            if self.on and store.path == database:
                self.tries += 1
                raise StorageError("database or disk is full")
            commit(store, records)

        monkeypatch.setattr(SqliteStore, "commit", maybe)
