"""A node of the last release would reject a runner's writes, so it never gets any."""

import pytest

from tests.cli.machine import LOOPBACK_ONLY
from tests.released.mixed import converge, mixed_mesh
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration]


def test_the_first_runner_waits_for_linked_old_nodes_and_shuts_out_absent_ones(tmp_path):
    with mixed_mesh(tmp_path) as (new, old):
        converge(new, old)
        refused = new.run("invite", "--role", "runner")
        assert refused.returncode == 5 and "old runs 0.12.0" in refused.stderr, refused

        old.ok("down")
        wait_until(lambda: new.run("invite", "--role", "runner").returncode == 0)
        new.ok("create", "Later")
        old.ok("up", *LOOPBACK_ONLY)
        wait_until(lambda: "needs 0.13.0" in old.run("status").stdout)
        assert old.ok("list") == []
