"""The node's process does not outlive a command that fails to start it."""

from __future__ import annotations

from pathlib import Path

from cli.daemon.spawn import launch
from tests.cli.machine import LOOPBACK_ONLY, Machine, is_process_of


def test_the_process_exits_with_a_killed_command_and_changes_nothing(tmp_path: Path) -> None:
    process, channel = launch(str(tmp_path))
    channel.close()
    assert process.wait(60) == 0
    assert list(tmp_path.iterdir()) == []


def test_a_command_that_fails_leaves_no_process(tmp_path: Path) -> None:
    home = tmp_path / "nobody"
    Machine(home).fails(3, "up", *LOOPBACK_ONLY)
    assert not any(is_process_of(int(path.name), home) for path in Path("/proc").glob("[0-9]*"))
