"""Scheduled backups."""

from __future__ import annotations

import os
from pathlib import Path

from mesh.features.backup.schedule import RETENTION_S, _remove_old, list_backups


def test_old_backups_are_pruned_and_the_newest_is_always_kept(tmp_path: Path) -> None:
    now_s = 2e9
    for name, age_s in (("1", RETENTION_S + 9), ("2", RETENTION_S + 5), ("3", RETENTION_S - 5)):
        path = tmp_path / f"abcdef01-{name}.backup"
        path.touch()
        os.utime(path, (now_s - age_s, now_s - age_s))
    (tmp_path / "notes.txt").touch()
    _remove_old(list_backups(tmp_path, "abcdef0123"), now_s)
    assert [path.name for path in list_backups(tmp_path, "abcdef0123")] == ["abcdef01-3.backup"]
    _remove_old(list_backups(tmp_path, "abcdef0123"), now_s + RETENTION_S)
    assert len(list_backups(tmp_path, "abcdef0123")) == 1
