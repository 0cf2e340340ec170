"""`when_apart=share` with `mesh work`: beside 0.6.0, and in a pruned mesh."""

import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine
from tests.released.mixed import converge, mixed_mesh
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(300)]
SWARM = ("create", "Batch", "--kind", "swarm", "--set", "when_apart=share")
#: Appends its task to the ledger, and ends once the file `go` exists.
COMMAND = """
import os, pathlib, sys, time
folder, deadline_s = pathlib.Path(sys.argv[1]), time.monotonic() + 120
print(os.environ["MESH_TASK_ID"], file=open(folder / "ledger", "a"), flush=True)
while not (folder / "go").exists() and time.monotonic() < deadline_s:
    time.sleep(0.1)
"""


def work(machine, folder):
    return machine.run("work", "--until-empty", "--", sys.executable, "-c", COMMAND, str(folder))


def ledger(folder):
    return path.read_text().split() if (path := folder / "ledger").exists() else []


def test_a_released_node_is_named_stays_in_sync_and_ignores_the_setting(tmp_path):
    with mixed_mesh(tmp_path, "0.6.0") as (new, old):
        converge(new, old)
        assert "ignore when_apart: old;" in new.run(*SWARM).stderr
        tasks = [new.ok("create", f"Job {n}", "--under", "/Batch")["id"] for n in range(3)]
        converge(new, old)
        new.ok("down")
        (tmp_path / "go").touch()
        assert work(old, tmp_path).returncode == 0
        assert len(ledger(tmp_path)) == len(tasks)
        new.ok("up", *LOOPBACK_ONLY, "--peer", old.ok("status")["listen"][0])
        converge(new, old)


def test_in_a_pruned_mesh_a_worker_leaves_a_lost_machines_tasks_until_it_is_forgotten(tmp_path):
    kept, lost = Machine(tmp_path / "kept"), Machine(tmp_path / "lost")
    with ThreadPoolExecutor() as pool, ExitStack() as stack:
        for end in (kept.end, lost.end, (tmp_path / "go").touch):
            stack.callback(end)
        kept.ok("init", "--name", "acme", "--node-name", "kept")
        kept.ok("up", *LOOPBACK_ONLY)
        lost.ok("join", kept.ok("invite")["ticket"], "--name", "lost", *LOOPBACK_ONLY)
        kept.ok("done", kept.ok("create", "Old")["id"])
        assert "when_apart" not in kept.run(*SWARM).stderr
        for n in range(4):
            kept.ok("create", f"Job {n}", "--under", "/Batch")
        converge(kept, lost)
        program = [sys.executable, "-m", "cli", "--home", str(lost.home), "work"]
        command = ["--", sys.executable, "-c", COMMAND, str(tmp_path)]
        with subprocess.Popen([*program, *command], cwd=ROOT) as worker, ExitStack() as killing:
            killing.callback(worker.kill)
            wait_until(lambda: ledger(tmp_path), "it works")
            converge(kept, lost)
            assert kept.ok("prune", "--older-than", "0s", "--yes")["done"]
            converge(kept, lost)
            os.kill(lost.pid, signal.SIGKILL)
        wait_until(lambda: kept.ok("backlog")["later"] == 3, "all wait")
        (tmp_path / "go").touch()
        working = pool.submit(work, kept, tmp_path)
        assert "mesh forget lost --everywhere" in kept.run("report").stdout
        assert len(ledger(tmp_path)) == 1
        kept.ok("forget", "lost", "--everywhere")
        wait_until(lambda: len(set(ledger(tmp_path))) == 4, "all have run")
        kept.ok("release", "--force", ledger(tmp_path)[0])
        assert working.result().returncode == 0
