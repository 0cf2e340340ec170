"""Workers that meet only through an older member, which does not pass their confirmations on."""

from contextlib import ExitStack

import pytest

import mesh
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.released.mixed import converge
from tests.released.release import ReleasedMachine
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]


def hears_through_another(machine):
    return any(peer["through"] for peer in machine.ok("status")["peers"])


def test_workers_behind_an_older_member_keep_working(tmp_path):
    hub, calls = ReleasedMachine(tmp_path / "hub", "0.7.0"), []
    machines = [Machine(tmp_path / name) for name in ("desk", "laptop")]
    with ExitStack() as stack:
        stack.callback(hub.end)
        hub.ok("init", "--name", "acme")
        hub.ok("up", *LOOPBACK_ONLY)
        workers = []
        for machine in machines:
            ticket = hub.ok("invite")["tickets"][0]
            joining = mesh.join(ticket, home=machine.home, listen=[], mdns=False)
            workers.append(stack.enter_context(joining))
        wait_until(lambda: all(map(hears_through_another, machines)), "each other's heartbeats")

        for number, m in enumerate(2 * workers):
            m.create(f"Task {number}", input=number)
            m.serve(lambda task: calls.append(task.input), until_empty=True)
            for machine in machines:
                converge(machine, hub)

        assert calls == [0, 1, 2, 3]
        assert not any(machine.ok("status")["goodbyes"] for machine in machines)
        assert not any(member["problems"] for member in hub.ok("upgrade", "--check")["members"])
