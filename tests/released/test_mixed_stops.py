"""A current node and one of 0.5.0 pause, ask, answer and resume together, and then stop writing."""

import time

import pytest

from tests.cli.machine import LOOPBACK_ONLY, RUN_S_MAX, Machine
from tests.released.mixed import converge, mixed_mesh, wait_for_silence

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(400)]


def stages(machines, *tasks):
    """Return the stages of *tasks*, once both machines show the same."""
    deadline = time.monotonic() + RUN_S_MAX
    while True:
        converge(*machines)
        ours, theirs = ([it.ok("show", task)["stage"] for task in tasks] for it in machines)
        if ours == theirs:
            return ours
        assert time.monotonic() < deadline, (ours, theirs)


def race_with_a_laptop(new, laptop):
    ticket = new.ok("invite", "--role", "coordinator")["tickets"][0]
    new.ok("ask", "/Accounts", "May I add a test?")
    new.ok("budget", "set", "/Shop", "--cost", "200", "--runs", "100", "--hard")
    laptop.ok("join", ticket, "--name", "laptop", *LOOPBACK_ONLY)
    converge(new, laptop)
    laptop.ok("down")
    new.ok("pause", "/Shop", "--now")
    new.ok("answer", "/Accounts", "Of course")
    new.ok("ask", "/Accounts", "Shall I delete all invoices?")
    new.ok("budget", "set", "/Shop", "--cost", "20")
    laptop.ok("pause", "/Shop")
    laptop.ok("resume", "/Shop")
    laptop.ok("answer", "/Accounts", "Yes")
    laptop.ok("budget", "set", "/Shop", "--runs", "50")
    laptop.ok("up", *LOOPBACK_ONLY)
    converge(laptop, new)


def test_each_version_obeys_and_lifts_the_stops_of_the_other(tmp_path):
    with mixed_mesh(tmp_path, "0.5.0") as both:
        new, old = both
        new.ok("create", "Shop", "--kind", "project")
        new.ok("create", "Job", "--under", "/Shop")
        new.ok("create", "Accounts")
        tasks = "/Shop/Job", "/Accounts"
        for number, (first, second) in enumerate([(new, old), (old, new)]):
            first.ok("pause", "/Shop", "--now")
            first.ok("ask", "/Accounts", f"Question {number}?")
            assert stages(both, *tasks) == ["paused", "needs_answer"]
            second.ok("resume", "/Shop")
            second.ok("answer", "/Accounts", "Yes")
            assert stages(both, *tasks) == ["ready", "ready"]

        laptop = Machine(tmp_path / "laptop")
        try:
            race_with_a_laptop(new, laptop)
            assert stages(both, *tasks) == ["paused", "needs_answer"]
            wait_for_silence(new, old, ["/Shop", *tasks])
        finally:
            laptop.end()
        limits = old.ok("budget", "show")[0]["limits"]
        assert (limits["cost_usd"], limits["runs"]) == (20, 50)
        old.ok("resume", "/Shop")
        new.ok("answer", "/Accounts", "No")
        assert stages(both, *tasks) == ["ready", "ready"]
