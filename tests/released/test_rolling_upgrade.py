"""Three hosts go from the last release to this version one by one, while a service works."""

import os
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack
from itertools import count

import pytest

import mesh
from mesh.core.version import VERSION
from tests.cli.machine import ROOT, RUN_S_MAX, Machine
from tests.ports import free_port
from tests.released import ledger_service
from tests.released.late_member import upgraded
from tests.released.ledger_service import EFFECTS, app, sell
from tests.released.mixed import converge
from tests.released.release import LATEST, ReleasedMachine, release_environment
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(600)]

HOSTS = ("a", "b", "c")
#: So many orders keep all six jobs busy for longer than a restart takes.
ORDERS_PER_STAGE = 18


class Service:
    """The hosts with their workers. Each stage of the upgrade meets orders that are under way."""

    def __init__(self, folder, stack):
        self._stack = stack
        self._ledger = folder / "ledger"
        self._ledger.touch()
        self._numbers = count()
        self.tasks = {}
        self.machines = {name: ReleasedMachine(folder / name, LATEST) for name in HOSTS}
        self.listen = {it: ("--listen", f"127.0.0.1:{free_port()}", "--no-mdns") for it in HOSTS}
        self.workers = {}
        for machine in self.machines.values():
            stack.callback(machine.end)

    def found(self):
        first = self.machines["a"]
        first.ok("init", "--node-name", "a")
        first.ok("up", *self.listen["a"])
        for name in HOSTS[1:]:
            ticket = first.ok("invite", "--role", "root")["tickets"][0]
            self.machines[name].ok("join", ticket, "--name", name, *self.listen[name])
        with mesh.connect(home=first.home) as m:
            m.set_majority(app.swarm(m), list(HOSTS))

    def start_worker(self, name, variables):
        home = self.machines[name].home
        command = [sys.executable, "-P", ledger_service.__file__, home, self._ledger]
        worker = self._stack.enter_context(subprocess.Popen(command, env=os.environ | variables))
        self._stack.callback(worker.kill)
        self.workers[name] = worker

    def effects(self):
        return [line.split() for line in self._ledger.read_text().splitlines()]

    def get_busy(self):
        """Submit further orders, and wait until some of them are being paid."""
        orders = [next(self._numbers) for _ in range(ORDERS_PER_STAGE)]
        with mesh.connect(home=self.machines["a"].home) as m:
            self.tasks |= zip(orders, sell.submit_many(m, orders), strict=True)
        wait_until(
            lambda: any(it[0] == "pay" and int(it[1]) in orders for it in self.effects()),
            "the payments",
            within_s=3 * RUN_S_MAX,
        )


def test_the_nodes_and_then_the_programs_are_upgraded_without_a_repeat_or_a_loss(tmp_path):
    with ExitStack() as stack:
        service = Service(tmp_path, stack)
        service.found()
        for name in HOSTS:
            service.start_worker(name, release_environment(LATEST))
        for name in HOSTS:
            service.get_busy()
            service.machines[name] = upgraded(service.machines[name], *service.listen[name])
        for name in HOSTS:
            service.get_busy()
            assert service.workers[name].poll() is None
            service.workers[name].terminate()
            service.workers[name].wait(RUN_S_MAX)
            service.start_worker(name, {"PYTHONPATH": str(ROOT)})
        service.get_busy()

        first, *others = (Machine(machine.home) for machine in service.machines.values())
        with mesh.connect(home=first.home) as m:
            for order, task in service.tasks.items():
                assert sell.result(m, task, timeout_s=3 * RUN_S_MAX) == 10 * order
        for other in others:
            converge(first, other)
        effects = service.effects()
    expected = {(effect, str(order)): 1 for order in service.tasks for effect in EFFECTS}
    assert Counter((effect, order) for effect, order, _ in effects) == expected
    assert {version for _, _, version in effects} == {LATEST, VERSION}
