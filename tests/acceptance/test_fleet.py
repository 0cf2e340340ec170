"""The example's runner script: many machines share a ticket while its inviter is off."""

import os
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.cli.machine import LOOPBACK_ONLY, ROOT
from tests.killing import kill
from tests.reader import Reader
from tests.released.mixed import converge
from tests.tiers import tiered

pytestmark = [pytest.mark.integration, pytest.mark.timeout(1_800)]

WAIT_S_MAX = 300
#: A runner that is to be stopped waits in its task.
COMMAND = """
echo "log of $MESH_TASK_TITLE" >&2
[ -z "$STOPPED" ] || { touch started; exec sleep 600; }
echo "result of $MESH_TASK_TITLE"
"""


class Fleet:
    """A founder that has invited and stopped, and a default member that keeps running."""

    def __init__(self, folder, stack):
        reader, self.folder = Reader(folder), folder
        self.inviter, self.keeper = reader.first, reader.second
        stack.callback(self.inviter.end)
        stack.callback(self.keeper.end)
        self.inviter.ok("init", "--name", "acme")
        self.inviter.ok("up", *LOOPBACK_ONLY)
        self.keeper.ok("join", self.inviter.ok("invite")["ticket"], *LOOPBACK_ONLY)
        self.ticket = self.inviter.run(
            "invite", "--reusable", "--ephemeral", "--role", "worker"
        ).stdout
        converge(self.inviter, self.keeper)
        self.inviter.ok("down")
        script = (ROOT / "examples/fleet/runner.sh").read_text()
        (folder / "runner.sh").write_text(script.replace("--listen :0", " ".join(LOOPBACK_ONLY)))

    def add(self, name):
        self.keeper.ok("create", name, "--kind", "project")
        return self.keeper.ok("create", name, "--under", f"/{name}")["id"]

    def run(self, name, *options, stop=None, task=COMMAND):
        """Run the script, and return its exit code. *stop* gets its pid and its node's."""
        (folder := self.folder / name).mkdir()
        variables = {k: v for k, v in os.environ.items() if not k.startswith("MESH_")} | {
            "PATH": f"{self.folder / 'bin'}:{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "TMPDIR": str(folder),
            "MESH_TICKET": self.ticket,
            "STOPPED": "yes" if stop else "",
        }
        command = ["sh", "../runner.sh", *options, "--", "sh", "-c", task]
        with subprocess.Popen(command, cwd=folder, env=variables, start_new_session=True) as script:
            try:
                deadline_s = time.monotonic() + WAIT_S_MAX
                while stop and not (folder / "started").exists():
                    assert script.poll() is None and time.monotonic() < deadline_s
                    time.sleep(0.1)
                if stop:
                    stop(script.pid, int(next(folder.glob("*/node.lock")).read_text()))
                return script.wait(WAIT_S_MAX)
            finally:
                script.terminate()


@pytest.fixture
def fleet(tmp_path):
    with ExitStack() as stack:
        yield Fleet(tmp_path, stack)


def power_off(script, node):
    kill(node)
    os.killpg(script, signal.SIGKILL)


def as_kubernetes(script, _node):
    os.kill(script, signal.SIGTERM)


def as_slurm(script, node):
    os.kill(node, signal.SIGTERM)
    os.killpg(script, signal.SIGTERM)


@pytest.mark.parametrize(
    "count", [pytest.param(5, marks=pytest.mark.full), pytest.param(100, marks=pytest.mark.slow)]
)
def test_no_result_or_log_of_a_runner_that_exited_is_lost(fleet, count):
    names = [f"job-{number}" for number in range(count)]
    tasks, killed = {name: fleet.add(name) for name in names}, names[::5]

    def run(name):
        return fleet.run(name, "--under", f"/{name}", stop=power_off if name in killed else None)

    with ThreadPoolExecutor(10) as pool:
        codes = list(pool.map(run, names))
    assert codes == [-signal.SIGKILL if name in killed else 0 for name in names]
    done = {task["title"] for task in fleet.keeper.ok("list", "--stage", "done", "--limit", "999")}
    assert done == set(names) - set(killed)
    assert fleet.run("last") == 0
    fleet.inviter.ok("up")
    converge(fleet.inviter, fleet.keeper)
    for name, task in tasks.items():
        assert f"result of {name}" in fleet.inviter.run("show", task).stdout
        assert f"log of {name}" in fleet.keeper.run("logs", task).stdout
    status = fleet.inviter.ok("status")
    assert (status["forks"], status["members"]) == ([], 2)


@pytest.mark.parametrize("stop", tiered([as_kubernetes, as_slurm], quick=0, full=1))
def test_a_terminated_runner_hands_over_its_log_and_its_task(fleet, stop):
    task = fleet.add("job")
    assert fleet.run("runner", stop=stop) == 128 + signal.SIGTERM
    assert not any(fleet.folder.glob("runner/*/identity.key"))
    assert fleet.keeper.ok("show", task)["status"] == "pending"
    assert "log of job" in fleet.keeper.run("logs", task).stdout


@pytest.mark.full
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_a_task_inherits_no_ignored_signal_and_no_process_keeps_the_ticket(fleet):
    def inspect(script, node):
        for pid in (script, node):
            assert fleet.ticket.strip().encode() not in Path(f"/proc/{pid}/environ").read_bytes()
        os.kill(script, signal.SIGTERM)

    fleet.add("job")
    fleet.run("runner", stop=inspect, task="grep SigIgn /proc/self/status > ignored" + COMMAND)
    ignored = int((fleet.folder / "runner/ignored").read_text().split()[1], 16)
    assert not ignored & (1 << signal.SIGINT - 1 | 1 << signal.SIGQUIT - 1)
