"""Setting and persisting a node's region."""

from __future__ import annotations

from pathlib import Path

from tests.cli.machine import LOOPBACK_ONLY, Machine


def test_the_region_is_remembered(tmp_path: Path) -> None:
    machine = Machine(tmp_path / "home")
    assert "region name" in machine.fails(2, "init", "--region", "x" * 65)["message"]
    machine.ok("init", "--name", "acme", "--region", "EU")
    try:
        for option in ((), ("--region", "us-east"), ()):
            machine.ok("up", *LOOPBACK_ONLY, *option)
            found = [region["region"] for region in machine.ok("regions") if region["nodes"]]
            machine.ok("down")
            assert found == ["us-east" if option or found != ["eu"] else "eu"]
        assert found == ["us-east"]
    finally:
        machine.end()
