"""With `when_apart=share`, a machine that has gone holds up only what it may know and work on."""

import os
import signal
import subprocess
import sys
import time

import pytest

from mesh.core.limits import KEEPALIVE_TIMEOUT_MS
from tests.acceptance.machine import wait_equal
from tests.waiting import wait_until

#: Logs each task. It hangs on a task called "long".
WORKER = """
import sys, time, mesh
def handle(task):
    print(task.title, file=open(sys.argv[1], "a"), flush=True)
    time.sleep(600 * (task.title == "long"))
with mesh.connect() as m:
    m.serve(handle, under="/Batch")
"""
OPTIONS = "--listen", "127.0.0.1:0", "--no-mdns", "--beat", "1"


class Swarm:
    """A hub that runs no worker, and the machines that join it."""

    def __init__(self, machine):
        self._machine, self.workers = machine, {}
        self.hub = machine("hub")
        self.hub.mesh("init")
        self.hub.mesh("up", *OPTIONS)
        self.hub.mesh("create", "Batch", "--kind", "swarm", "--set", "when_apart=share")
        self._ledger = self.hub.path.parent / "ledger"
        self._ledger.touch()

    def add(self, home, name="box"):
        member = self._machine(home)
        ticket = self.hub.mesh("invite", "--role", "worker")["ticket"]
        member.mesh("join", ticket, "--name", name, *OPTIONS)
        words = sys.executable, "-c", WORKER, self._ledger
        self.workers[member] = subprocess.Popen(words, env=member.environment())
        return member

    def add_busy(self):
        member = self.add("old")
        self.create("long")
        self.wait_for("long")
        wait_equal([self.hub, member], within_s=30)
        return member

    def create(self, title):
        return self.hub.call("create", title=title, under="/Batch")["id"]

    def wait_for(self, title):
        wait_until(lambda: title in self.started(), f"{title} runs")

    def started(self):
        return self._ledger.read_text().split()

    def wait_of(self, member, task):
        return member.call("show", node=task).get("wait") or {}


@pytest.fixture
def swarm(machine):
    built = Swarm(machine)
    yield built
    for worker in built.workers.values():
        worker.kill()
        worker.wait()


def test_a_new_member_leaves_a_killed_one_only_what_that_may_know(swarm):
    old = swarm.add_busy()
    known = swarm.create("known")
    old_id = old.status()["node_id"][:8]
    old.kill()
    unclear = swarm.create("unclear")
    overdue_s = time.monotonic() + KEEPALIVE_TIMEOUT_MS / 1000 + 2
    wait_until(lambda: time.monotonic() > overdue_s, "its heartbeat is overdue", within_s=30)
    swarm.create("later")
    new = swarm.add("new")
    swarm.wait_for("later")
    wait_equal([swarm.hub, new], within_s=30)
    assert swarm.started() == ["long", "later"]
    for task in (known, unclear):
        assert f"free its share: mesh forget {old_id} --" in swarm.wait_of(swarm.hub, task)["hint"]
        hint = swarm.wait_of(new, task)["hint"]
        assert f"have an admin run: mesh forget {old_id} --" in hint
    new.mesh(*hint.partition("stop waiting: mesh ")[2].partition(",")[0].split())
    swarm.wait_for("known")


def test_down_gives_the_share_back_and_names_the_claim_that_stays(swarm):
    old = swarm.add_busy()
    task = swarm.create("next")
    assert "still holds 1 of the tasks" in old.attempt("down").err
    os.kill(swarm.workers[old].pid, signal.SIGKILL)
    wait_until(lambda: task in str(swarm.hub.call("ready")), "it is free", within_s=30)
    swarm.hub.down()
    old.mesh("up", *OPTIONS)
    assert not old.mesh("ready"), "alone, it leaves the work to the others"


def test_down_without_a_peer_keeps_the_share_and_says_how_to_end_it(swarm):
    old = swarm.add_busy()
    old_id = old.status()["node_id"][:8]
    swarm.hub.down()
    wait_until(lambda: old.call("peers")[0]["state"] != "connected", "it is alone", within_s=30)
    said = old.attempt("down").err
    assert "keeps its share" in said and f"mesh forget {old_id} --everywhere" in said
