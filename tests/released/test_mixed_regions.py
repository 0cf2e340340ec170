"""`share_by=region` and the published workers, beside a node of 0.9.0."""

import json
import os
import signal
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack, contextmanager

import pytest

from tests.cli.machine import LOOPBACK_ONLY, ROOT
from tests.released.mixed import converge, mixed_mesh
from tests.released.release import release_environment
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(300)]
TASKS = 24


@contextmanager
def working(machine, ledger, environment):
    command = f'echo "$MESH_TASK_ID {machine.home.name}" >> {ledger}'
    words = ["--home", str(machine.home), "work", "--under", "/Docs", "--", "sh", "-c", command]
    variables = {**os.environ, "PYTHONPATH": str(ROOT), **environment}
    program = [sys.executable, "-m", "cli", *words]
    with subprocess.Popen(program, cwd=ledger.parent, env=variables) as worker:
        try:
            yield
        finally:
            worker.kill()


def sharing_machines(machine):
    """Return how many machines' shares the other machine is sure to know."""
    path = machine.home / "contacts.json"
    contacts = json.loads(path.read_text()).values() if path.exists() else ()
    return len({share[0] for known, *_ in contacts for share in known})


def is_stored(machine, field):
    return any(field.encode() in path.read_bytes() for path in machine.home.glob("*.db*"))


def test_a_released_node_is_named_stays_in_sync_and_repeats_no_task_in_a_split(tmp_path):
    def starts():
        return [line.split() for line in ledger.read_text().splitlines()]

    (ledger := tmp_path / "ledger").touch()
    with mixed_mesh(tmp_path, "0.9.0") as (new, old), ExitStack() as stack:
        for machine, region in ((new, "eu"), (old, "us")):
            machine.ok("down")
            machine.ok("up", *LOOPBACK_ONLY, "--region", region, *peers(new, machine))
        converge(new, old)
        fields = ("--set", "when_apart=share", "--set", "share_by=region", "--set", "region=eu")
        assert (
            "ignore share_by: old;" in new.run("create", "Docs", "--kind", "swarm", *fields).stderr
        )
        new.ok("pause", "/Docs")
        for number in range(TASKS):
            new.ok("create", f"Page {number}", "--under", "/Docs")
        converge(new, old)
        stack.enter_context(working(new, ledger, {}))
        stack.enter_context(working(old, ledger, release_environment("0.9.0")))
        wait_until(lambda: sharing_machines(new) == sharing_machines(old) == 2, "shares are known")
        converge(new, old)
        # So the equal state hashes cover the published list of workers, and the posts.
        assert [it["node"] for it in new.ok("agents", "--workers")] == ["new"]
        assert all(is_stored(old, field) for field in ("_loops", "_posts"))

        # Each node comes back on a port that the other does not know.
        for machine in (new, old):
            os.kill(machine.pid, signal.SIGKILL)
        for machine in (new, old):
            machine.ok("up", *LOOPBACK_ONLY)
            machine.ok("resume", "/Docs")
        wait_until(lambda: len({task for task, _ in starts()}) == TASKS, "all run while apart")
        for machine in (new, old):
            assert machine.ok("backlog")["later"], "it leaves the other side's tasks alone"
        new.ok("down")
        new.ok("up", *LOOPBACK_ONLY, *peers(old, new))
        wait_until(lambda: not any(old.ok("backlog").values()), "all are done")
        converge(new, old)
    assert set(Counter(task for task, _ in starts()).values()) == {1}


def peers(running, starting):
    return () if running is starting else ("--peer", running.ok("status")["listen"][0])
