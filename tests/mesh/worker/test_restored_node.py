"""`mesh work` waits while its restored node waits for its peers."""

import os
import shutil
import subprocess
import sys
import threading

import pytest

from mesh.core.errors import Precondition
from mesh.core.status_texts import RECOVERING
from mesh.node.clock import wall_ms
from mesh.node.restore import restore_home
from mesh.observe.processes import identity
from mesh.storage import Home
from mesh.testing import Cluster
from mesh.worker.connection import Connection
from tests.waiting import WAIT_S_MAX, wait_until


class Stopwatch:
    elapsed_s = 0.0

    def now(self):
        return self.elapsed_s

    def sleep(self, seconds):
        self.elapsed_s += seconds


@pytest.mark.parametrize(
    ("message", "outlasts", "waits"),
    [(RECOVERING, False, False), (RECOVERING, True, True), ("another refusal", True, False)],
)
def test_only_a_worker_waits_and_only_for_a_recovery(tmp_path, message, outlasts, waits):
    def refused():
        raise Precondition(message)

    clock = Stopwatch()
    who = (Home(tmp_path), identity(os.getpid()), "s")
    connection = Connection(
        *who, threading.Event(), print, print, clock=clock, outlasts_recovery=outlasts
    )
    with pytest.raises(Precondition, match=message):
        connection.retry(refused, until=lambda: clock.elapsed_s > 3_600)
    assert (clock.elapsed_s > 0) == waits


@pytest.mark.full
@pytest.mark.integration
def test_a_worker_runs_its_task_once_the_peers_have_reported(tmp_path):
    with Cluster(["a", "b"]) as cluster:
        with cluster.connect("b") as b:
            task = b.create("x")
            b.ask("backup", file=str(tmp_path / "backup"))
        cluster.converge()
        cluster.partition("a", "b")
        cluster.kill("b")
        shutil.rmtree(cluster.home("b"))
        restore_home(tmp_path / "backup", cluster.home("b"), wall_ms())
        cluster.restart("b")
        command = (sys.executable, "-m", "cli", "work", "--until-empty", "--", "printf", "ran")
        environment = {**os.environ, "MESH_HOME": str(cluster.home("b"))}
        said = tmp_path / "stderr"
        with said.open("w") as stderr:
            work = subprocess.Popen(command, env=environment, stderr=stderr)
        try:
            wait_until(lambda: f"waiting for the node: {RECOVERING}" in said.read_text())
            cluster.heal()
            work.wait(WAIT_S_MAX)
        finally:
            work.kill()
        assert work.returncode == 0
        with cluster.connect("b") as b:
            assert b.result(task) == "ran"
