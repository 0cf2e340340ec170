"""A member of 0.8.0 ignores the arbiters' messages, and is never awaited as one."""

import pytest

from tests.released.mixed import converge, mixed_mesh

pytestmark = [pytest.mark.full, pytest.mark.integration]


def test_both_claim_below_a_rate_and_keep_their_link(tmp_path):
    with mixed_mesh(tmp_path, "0.8.0") as (new, old):
        swarm = new.ok("create", "Calls", "--kind", "swarm")["id"]
        new.ok("budget", "rate", swarm, "3/1h")
        for number in range(5):
            new.ok("create", f"Call {number}", "--under", swarm)
        converge(new, old)
        (before,) = new.ok("peers")
        claimed = set()
        for number, machine in enumerate((new, old, new)):
            claimed.add(machine.ok("ready", "--claim", "--session", f"agent {number}")["id"])
            converge(new, old)
        assert len(claimed) == 3
        assert new.ok("ready") == old.ok("ready") == []
        (after,) = new.ok("peers")
        assert after["link"] == before["link"]
