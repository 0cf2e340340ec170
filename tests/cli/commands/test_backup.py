"""The `mesh backup` and `mesh restore` commands."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from tests.cli.machine import LOOPBACK_ONLY, Machine


def test_a_running_node_is_backed_up_and_restored(
    running: Machine, machine: Callable[[str], Machine], tmp_path: Path
) -> None:
    created = running.ok("create", "Kept")
    data = running.ok("backup", "here.backup", cwd=tmp_path)
    file = tmp_path / "here.backup"
    assert data["file"] == str(file) and data["bytes"] == file.stat().st_size
    assert "exists" in running.fails(4, "backup", str(file))["message"]
    running.ok("down")
    other = machine("other")
    restored = other.ok("restore", str(file))
    assert restored["entries"] == data["entries"] and not restored["waits"]
    other.ok("up", *LOOPBACK_ONLY)
    assert other.ok("show", created["id"])["title"] == "Kept"
    other.ok("create", "New")


def test_stopped_node_is_backed_up(founded: Machine, tmp_path: Path) -> None:
    founded.ok("backup", str(tmp_path / "b"))
    assert founded.fails(4, "restore", str(tmp_path / "b"))["code"] == "home_exists"
    assert "missing" in founded.fails(1, "restore", str(tmp_path / "missing"))["message"]
