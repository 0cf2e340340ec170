"""
The product's SQL works on SQLite 3.26, which the manual names as the oldest.

To run any test on it, put that version's library first on `LD_LIBRARY_PATH`.
"""

import re
from pathlib import Path

from mesh.features.index import tables

ROOT = Path(__file__).parents[3]
NEWER = re.compile(
    r"\b(iif\(|unixepoch\(|sqlite_schema|RETURNING|NULLS (FIRST|LAST)|DROP COLUMN|VACUUM INTO)"
)


def test_no_source_uses_newer_sql():
    sources = [path for package in ("mesh", "cli") for path in (ROOT / package).rglob("*.py")]
    assert sources
    assert not [path for path in sources if NEWER.search(path.read_text())]


def test_a_tokenizer_option_is_used_only_where_it_exists(monkeypatch):
    monkeypatch.setattr(tables, "has_tokenizer", lambda name: name == "porter")
    assert "remove_diacritics 1" in tables.schema()[-1]
