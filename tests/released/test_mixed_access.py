"""Approvers, removals and the recovery code beside a node of 0.8.0."""

import pytest

import mesh
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.released.mixed import converge
from tests.released.release import ReleasedMachine
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(400)]


@pytest.fixture
def machines(tmp_path):
    """Yield a function that starts a founder, or a member that *inviter* admits."""
    started = []

    def start(name, inviter=None, *options):
        home = tmp_path / name
        machine = ReleasedMachine(home, "0.8.0") if name == "old" else Machine(home)
        started.append(machine)
        if inviter is None:
            machine.code = machine.ok("init", "--name", "acme", "--node-name", name)[
                "recovery_code"
            ]
            machine.ok("up", *LOOPBACK_ONLY)
        else:
            ticket = inviter.ok("invite", *options)["tickets"][0]
            machine.ok("join", ticket, "--name", name, *LOOPBACK_ONLY)
        return machine

    yield start
    for machine in started:
        machine.end()


def desk(machine, paid, *, approver=True):
    def refund(task):
        if task.confirm("Refund $30?", approver=approver):
            task.step("pay", paid.append, task.title)

    with mesh.connect(home=machine.home) as m:
        m.serve(refund, until_empty=True, replay=True)


def test_a_yes_from_a_worker_on_an_older_node_pays_nothing(machines):
    new = machines("new")
    old = machines("old", new, "--role", "worker")
    manager = machines("manager", new, "--role", "validator")
    task = new.ok("create", "Order")["id"]
    paid = []
    desk(new, paid)
    converge(new, old)
    old.ok("answer", task, "yes")
    converge(new, old)

    with pytest.raises(mesh.Precondition, match=r"needs a node of version 0\.9\.0"):
        desk(old, paid)
    converge(new, old)
    desk(new, paid)
    converge(new, old)
    assert paid == []
    assert "Asked again" in old.ok("questions")[0]["text"]
    assert "yes; signed by old (" in new.run("show", task).stdout

    converge(new, manager)
    manager.ok("answer", task, "yes")
    converge(new, manager)
    desk(new, paid)
    converge(new, old)
    assert (paid, old.ok("show", task)["stage"], new.ok("show", task)["flags"]) == (
        ["Order"],
        "done",
        [],
    )


def test_an_older_node_follows_removals_and_the_recovery_code(machines):
    founder = machines("founder")
    heir = machines("heir", founder)
    old = machines("old", founder)
    project = founder.ok("create", "Shop", "--kind", "project")["id"]
    contractor = machines("contractor", founder, "--under", project)
    founder.ok("grant", "contractor", "--role", "validation")
    founder.ok("revoke", "contractor", "--on", project, "--yes")
    for member in (heir, old):
        converge(founder, member)
    founder.ok("down")
    wait_until(lambda: heir.run("recover", "--yes", stdin=founder.code).returncode == 0, "a peer")

    refused = heir.run("revoke", "contractor", "--yes")
    assert (refused.returncode, "--recovery-code" in refused.stderr) == (6, True)
    done = heir.run("revoke", "contractor", "--recovery-code", "-", "--yes", stdin=founder.code)
    assert done.stdout.startswith("✓ revoked contractor"), done.stderr
    heir.ok("create", "Secret")
    converge(heir, old)
    assert "revoked" in old.fails(5, "revoke", "contractor", "--yes")["message"]
    assert contractor.run("show", "/Secret").returncode == 3


def test_replacing_a_key_prints_the_command_that_revokes_the_old_one(machines):
    founder = machines("founder")
    member = machines("member", founder)
    old_key = member.ok("status")["node_id"]
    member.ok("down")
    ticket = founder.ok("invite")["tickets"][0]
    printed = member.run("doctor", "--repair", "--ticket", ticket).stdout
    member.ok("up", *LOOPBACK_ONLY)
    converge(founder, member)
    result = founder.ok(*printed.rpartition("run: mesh ")[2].split(), "--yes")
    assert [it["node_id"] for it in result["out"]] == [old_key]
    founder.ok("create", "Later")
    converge(founder, member)
