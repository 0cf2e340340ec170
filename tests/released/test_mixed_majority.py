"""A swarm's majority with `mesh work` and real processes, beside a member of 0.10.0."""

import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import psutil
import pytest

import mesh
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.released.mixed import converge, mixed_mesh
from tests.released.release import release_environment
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(300)]
#: Appends its process id to the ledger, and ends once the file `go` exists.
COMMAND = """
import os, pathlib, sys, time
folder, deadline_s = pathlib.Path(sys.argv[1]), time.monotonic() + 120
print(os.getpid(), file=open(folder / "ledger", "a"), flush=True)
while not (folder / "go").exists() and time.monotonic() < deadline_s:
    time.sleep(0.1)
"""


def work_words(folder):
    return "work", "--until-empty", "--", sys.executable, "-c", COMMAND, str(folder)


def ledger(folder):
    return path.read_text().split() if (path := folder / "ledger").exists() else []


@contextmanager
def three_hosts(folder):
    """Yield the hosts `new` and `old` of /Service. The third host is off."""
    with mixed_mesh(folder, "0.10.0") as (new, old), ExitStack() as stack:
        off = Machine(folder / "off")
        stack.callback(off.end)
        stack.callback((folder / "go").touch)
        off.ok("join", new.ok("invite")["ticket"], "--name", "off", *LOOPBACK_ONLY)
        new.ok("create", "Service", "--kind", "swarm")
        converge(new, off)
        told = new.run("update", "/Service", "--majority-of", "new,old,off").stderr
        assert "ignore the majority: old;" in told
        converge(new, off)
        off.ok("down")
        converge(new, old)
        yield new, old


def test_an_older_host_counts_for_tasks_also_after_a_pruning(tmp_path):
    with ThreadPoolExecutor() as pool, three_hosts(tmp_path) as (new, old):
        assert old.ok("show", "/Service")["fields"]["when_apart"] == "share"
        assert "as a host it counts as absent for `once` steps" in new.run("health").stderr
        new.ok("done", new.ok("create", "Old")["id"])
        converge(new, old)
        assert new.ok("prune", "--older-than", "0s", "--yes")["done"]
        converge(new, old)
        task = new.ok("create", "Job", "--under", "/Service")["id"]
        working = pool.submit(new.run, *work_words(tmp_path))
        (first,) = wait_until(lambda: ledger(tmp_path), "the command runs")

        old.ok("down")
        wait_until(lambda: not psutil.pid_exists(int(first)), "the command is stopped")
        wait_until(lambda: new.ok("show", task)["wait"], "the task waits")
        assert "no link to old, off" in new.run("why", task).stdout
        assert len(ledger(tmp_path)) == 1
        (tmp_path / "go").touch()
        old.ok("up", *LOOPBACK_ONLY, "--peer", new.ok("status")["listen"][0])
        assert working.result().returncode == 0
        assert len(ledger(tmp_path)) == 2
        converge(new, old)


def test_an_older_worker_keeps_its_share_and_the_user_is_told(tmp_path):
    with three_hosts(tmp_path) as (new, old), ExitStack() as stack:
        new.ok("update", "/Service", "--majority-of", "new")
        for number in range(12):
            new.ok("create", f"Job {number}", "--under", "/Service")
        converge(new, old)
        program = [sys.executable, "-m", "cli", "--home", str(old.home), *work_words(tmp_path)]
        environment = os.environ | release_environment("0.10.0")
        worker = stack.enter_context(subprocess.Popen(program, cwd=tmp_path, env=environment))
        stack.callback(worker.kill)
        wait_until(lambda: ledger(tmp_path), "the older member works")
        converge(new, old)
        assert "its workers ignore the majority" in new.run("health").stderr
        assert new.ok("show", "/Service")["majority"]["older"] == ["old"]

        os.kill(old.pid, signal.SIGKILL)
        wait_until(lambda: "workers of old may ignore it" in new.run("report").stdout, "it is told")
        assert not new.ok("ready")
        new.ok("forget", "old", "--everywhere")
        assert len(new.ok("ready")) >= 11


def test_a_once_step_waits_until_an_older_host_is_upgraded(tmp_path):
    paid = []

    @mesh.step(name="pay {order}", once=True)
    def pay(order):
        paid.append(order)

    def serve():
        with mesh.connect(home=new.home) as m:
            m.serve(lambda task: pay(task.title), under="/Service", until_empty=True)

    with ThreadPoolExecutor() as pool, three_hosts(tmp_path) as (new, old):
        task = new.ok("create", "Order", "--under", "/Service")["id"]
        serving = pool.submit(serve)
        try:
            wait_until(lambda: "old must be upgraded" in new.run("why", task).stdout, "it is told")
            converge(new, old)
            assert not paid
        finally:
            old.ok("down")
            Machine(old.home).ok("up", *LOOPBACK_ONLY, "--peer", new.ok("status")["listen"][0])
        serving.result()
        assert paid == ["Order"]
