"""
The product's SQL works on SQLite 3.34, which the manual names as the oldest.

To run any test on it, put that version's library first on `LD_LIBRARY_PATH`.
"""

import re
import sqlite3
from pathlib import Path

import pytest

from mesh.core.errors import Precondition
from mesh.storage import schema

ROOT = Path(__file__).parents[3]
NEWER = re.compile(r"\b(unixepoch\(|RETURNING|DROP COLUMN)")


def test_no_source_uses_newer_sql():
    sources = [path for package in ("mesh", "cli") for path in (ROOT / package).rglob("*.py")]
    assert sources
    assert not [path for path in sources if NEWER.search(path.read_text())]


def test_an_older_sqlite_is_refused_before_the_home_is_touched(monkeypatch, tmp_path):
    class Old(sqlite3.Connection):
        def execute(self, statement):
            return super().execute(statement.replace("trigram", "unknown"))

    monkeypatch.setattr(sqlite3, "connect", lambda path, **_: Old(path))
    schema._require_recent_sqlite.cache_clear()
    with pytest.raises(Precondition, match="no such tokenizer"):
        schema._connect(tmp_path / "mesh.db")
    assert list(tmp_path.iterdir()) == []
