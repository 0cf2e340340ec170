"""The last release works beside a node that can prune, and is refused clearly once it has."""

import time

import pytest

from tests.cli.machine import LOOPBACK_ONLY, RUN_S_MAX, Machine
from tests.released.mixed import converge, mixed_mesh
from tests.released.release import ReleasedMachine

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(300)]
BEFORE_PRUNING = "0.5.0"


def test_an_old_node_keeps_its_data_and_follows_after_its_upgrade(tmp_path):
    with mixed_mesh(tmp_path, BEFORE_PRUNING) as (new, old):
        done = new.ok("create", "Done")["id"]
        new.ok("done", done)
        converge(new, old)
        new.ok("upgrade", "--check")
        old.ok("upgrade", "--check")
        old.ok("down")
        new.ok("forget", "old", "--everywhere")
        assert new.ok("prune", "--older-than", "0s", "--yes")["done"]

        old.ok("up", *LOOPBACK_ONLY)
        deadline = time.monotonic() + RUN_S_MAX
        while "has been pruned" not in old.run("status").stdout:
            assert time.monotonic() < deadline
        assert old.ok("show", done)["title"] == "Done"
        late = old.ok("create", "Late")["id"]
        old.ok("down")
        upgraded = Machine(old.home)
        upgraded.ok("up", *LOOPBACK_ONLY)
        converge(new, upgraded)
        assert new.ok("show", late)["title"] == "Late"
        upgraded.fails(3, "show", done)

        backup = str(tmp_path / "backup.zip")
        upgraded.ok("backup", backup)
        upgraded.ok("down")
        other = ReleasedMachine(tmp_path / "other", BEFORE_PRUNING)
        for run in (old.run("list"), old.run("doctor", "--repair"), other.run("restore", backup)):
            assert run.returncode and "newer version" in run.stderr
        assert "all hashes and signatures are valid" in upgraded.run("doctor").stdout

        newcomer = Machine(tmp_path / "newcomer")
        try:
            joined = newcomer.ok("join", new.ok("invite")["ticket"], *LOOPBACK_ONLY)
            assert joined["worknodes"] and newcomer.ok("show", late)["title"] == "Late"
        finally:
            newcomer.end()
