"""Each of the two versions follows the pruning of the other."""

import pytest

from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.released.mixed import converge
from tests.released.release import PEER, ReleasedMachine
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(300)]


@pytest.mark.parametrize("order", [1, -1], ids=["old-keeper", "new-keeper"])
def test_both_have_the_same_state_after_a_pruning(tmp_path, order):
    old, new = ReleasedMachine(tmp_path / "old", PEER), Machine(tmp_path / "new")
    keeper, member = [old, new][::order]
    try:
        keeper.ok("init", "--name", "acme")
        keeper.ok("up", *LOOPBACK_ONLY)
        done, launch = (keeper.ok("create", title)["id"] for title in ("Done", "Launch"))
        keeper.ok("done", done)
        member.ok("join", keeper.ok("invite")["tickets"][0], *LOOPBACK_ONLY)
        converge(member, keeper)
        member.ok("down")
        keeper.ok("archive", launch)
        unseen = member.ok("create", "Renew the certificate", "--under", launch)["id"]
        member.ok("up", *LOOPBACK_ONLY)
        converge(member, keeper)
        assert "Renew the certificate" in new.run("report").stdout

        assert keeper.ok("prune", "--older-than", "0s", "--yes")["done"]
        wait_until(lambda: member.run("show", done).returncode == 3, "the member's pruning")
        converge(member, keeper)
        if keeper is new:
            assert "Renew the certificate" in new.run("report").stdout
            assert old.ok("show", unseen)["title"] == "Renew the certificate"
    finally:
        old.end()
        new.end()
