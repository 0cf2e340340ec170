"""Measuring a home, and estimating its daily growth from entry timestamps."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from capability.entry import Header
from crdt.hlc import pack
from mesh.features.monitoring.disk import MEASURED_FILES_MAX, _daily_growth, _files
from mesh.replica.state import paged_index
from mesh.replica.state.entry_index import EntryTable

HOUR_MS = 3_600_000
NOW_MS = 1_000_000 * HOUR_MS


def fake_node(*ago_h: float) -> Any:
    """Return a fake node with one entry from each of these numbers of hours ago."""
    stamps = (pack(NOW_MS - round(hours * HOUR_MS), 0) for hours in ago_h)
    table = EntryTable()
    for seq, hlc in enumerate(stamps, 1):
        table.append(seq.to_bytes(32), Header(b"a", 1, seq, b"", hlc, 0, b"", 0, b""))
    table.paged(table.past.contents)
    now = SimpleNamespace(wall_ms=NOW_MS)
    return SimpleNamespace(replica=SimpleNamespace(table=table), now=lambda: now)


@pytest.mark.parametrize("page_entries", [2, 4_096])
def test_growth_is_based_on_recent_days(page_entries: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(paged_index, "PAGE_ENTRIES", page_entries)
    assert _daily_growth(fake_node(48, 40, 24, 1), 100.0) == 200
    # Entries older than a week are ignored.
    assert _daily_growth(fake_node(*([2_000] * 50), *([24] * 14)), 100.0) == 200


def test_one_hour_of_data_gives_no_daily_estimate() -> None:
    assert _daily_growth(fake_node(0.5, 0.1), 100.0) is None
    assert _daily_growth(fake_node(), 0.0) is None


def test_a_large_folder_is_measured_once_and_a_linked_log_counts_once(tmp_path) -> None:
    for folder in ("blobs", "attempts"):
        (tmp_path / folder).mkdir()
    for number in range(MEASURED_FILES_MAX + 1):
        (tmp_path / "blobs" / str(number)).write_bytes(b"x")
    (tmp_path / "attempts" / "1.log").hardlink_to(tmp_path / "blobs" / "0")
    cached = {}
    first = _files(tmp_path, cached)
    assert (first["files"], first["database"]) == (MEASURED_FILES_MAX + 1, 0)
    (tmp_path / "blobs" / "new").write_bytes(b"x")
    (tmp_path / "node.log").write_bytes(b"abc")
    assert _files(tmp_path, cached) == first | {"logs": 3}
