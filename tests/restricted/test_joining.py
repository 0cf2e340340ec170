"""What the commands say to the inviter and to a restricted newcomer."""

import pytest

import mesh
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]


@pytest.fixture
def machines(tmp_path):
    found = office, _, _ = [Machine(tmp_path / it) for it in ("office", "rent", "guest")]
    try:
        office.ok("init", "--name", "acme", "--node-name", "office")
        office.ok("up", *LOOPBACK_ONLY)
        for title in ("Client", "Payroll"):
            office.ok("create", title, "--kind", "swarm")
        yield found
    finally:
        for machine in found:
            machine.end()


def test_a_reusable_ticket_restricts_and_the_commands_say_so(machines):
    office, rent, _ = machines

    invited = office.run("invite", "--under", "/Client", "--reusable")
    joined = rent.run("join", invited.stdout, "--name", "rent", *LOOPBACK_ONLY)

    assert "is now encrypted" in invited.stderr and "read only /acme/Client" in invited.stderr
    assert "reads /acme/Client, in sync" in joined.stdout, joined
    assert [it["title"] for it in rent.ok("list", "--kind", "swarm")] == ["Client"]
    assert "/acme/Client" in office.run("peers").stdout
    status = rent.run("status").stdout
    assert "reads    /acme/Client" in status and "state  " not in status
    assert "will not help: rent" in office.run("steal", "--allow", "/Payroll").stdout


def test_a_newcomer_waits_for_its_key_and_says_so(machines, tmp_path):
    office, rent, guest = machines
    ticket = office.ok("invite", "--under", "/Client")["ticket"]
    rent.ok("join", ticket, "--name", "rent", *LOOPBACK_ONLY)
    office.ok("down")

    ticket = rent.ok("invite")["ticket"]
    waited = guest.run("join", ticket, "--name", "guest", "--timeout", "5", *LOOPBACK_ONLY)
    assert waited.returncode == 7 and "waits for a key" in waited.stderr, waited
    assert "waits for a key" in guest.run("status").stdout
    options = {"listen": [("127.0.0.1", 0)], "mdns": False, "timeout_s": 5}
    with (
        pytest.raises(mesh.Unavailable, match="waits for a key"),
        mesh.join(rent.ok("invite")["ticket"], home=tmp_path / "program", **options),
    ):
        pass

    office.ok("up", *LOOPBACK_ONLY, "--peer", rent.ok("status")["listen"][0])
    wait_until(lambda: not guest.ok("status")["key_wait"])
    assert guest.ok("status")["reads"] == ["/acme/Client"]
