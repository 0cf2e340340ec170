"""--peer and --advertise apply to a running node, and are saved."""

import pytest

from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.waiting import wait_until

pytestmark = pytest.mark.integration


@pytest.fixture
def other(tmp_path):
    machine = Machine(tmp_path / "other")
    yield machine
    machine.end()


def test_up_changes_a_running_node_only_if_that_needs_no_restart(running, other):
    ticket = running.ok("invite")["ticket"]
    other.ok("join", ticket, *LOOPBACK_ONLY)
    pid = running.ok("up", "--advertise", "127.0.0.2:9")["pid"]
    assert running.ok("config", "get", "advertise")["value"] == ["127.0.0.2:9"]
    assert running.ok("up", "--advertise", "127.0.0.3:9", *LOOPBACK_ONLY)["pid"] == pid
    assert running.ok("invite")["addresses"][0] == "127.0.0.3:9"
    # The connected peer learns the address, and passes it on.
    wait_until(lambda: "127.0.0.3:9" in other.ok("invite")["addresses"], "told", within_s=30)

    assert running.fails(4, "up", "--advertise", "none", "--beat", "3")["code"] == "home_in_use"
    assert running.ok("status")["advertised"] == ["127.0.0.3:9"]
    assert other.fails(4, "join", ticket)["code"] == "home_in_use"
    assert other.ok("join", ticket, "--advertise", "none")["state_hash"]
    assert other.ok("status")["advertised"] == []


@pytest.mark.parametrize("is_first_ticket", [True, False])
def test_repeated_join_restarts_a_node_that_has_met_nobody(running, other, is_first_ticket):
    # A later ticket's grant waits for the inviter's earlier ones, so the node is no member yet.
    ticket = running.ok("invite", "--no-address", "--uses", "2")["tickets"][not is_first_ticket]
    other.fails(7, "join", ticket, *LOOPBACK_ONLY, "--timeout", "0.1")
    other.ok("join", running.ok("invite")["ticket"])


def test_repeated_join_uses_its_new_address(running, other):
    ticket = running.ok("invite", "--no-address")["ticket"]
    other.fails(7, "join", ticket, *LOOPBACK_ONLY, "--timeout", "0.1")
    other.ok("join", ticket, "--peer", running.ok("status")["listen"][0])
    assert len(running.ok("peers")) == 1
