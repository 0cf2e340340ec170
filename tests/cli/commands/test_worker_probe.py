"""`mesh health --workers` judges the workers of its own container, without a node."""

import os
import subprocess
import time

import pytest

from cli.worker_probe import check_workers
from mesh.core.sessions import Process
from mesh.observe.processes import identity
from mesh.storage.loop_registry import LoopRegistration, Trouble
from mesh.storage.worker_status import FROZEN_S, StatusWriter, WorkerStatus


def listed(home, process, *, held=0, silent_s=0):
    loop = LoopRegistration(home, process, 1)
    loop.create()
    StatusWriter(loop.write_status).write(WorkerStatus(jobs=2, busy=2, held=held), 0)
    written_s = time.time() - silent_s
    os.utime(loop._path(".status"), (written_s, written_s))
    return loop


def problems(home):
    return [problem["found"] for problem in check_workers(home)["problems"]]


def test_it_fails_only_if_a_restart_helps(tmp_path):
    process = identity(os.getpid())
    assert problems(tmp_path) == []
    listed(tmp_path, process, held=1).write(Trouble(pause="the provider is down"))
    assert problems(tmp_path) == []
    listed(tmp_path, process, held=2)
    assert "are held" in problems(tmp_path)[0]
    listed(tmp_path, process, silent_s=FROZEN_S + 1)
    assert "is frozen" in problems(tmp_path)[0]


def test_a_worker_that_is_dead_or_in_another_container_does_not_count(tmp_path):
    listed(tmp_path, Process(os.getpid(), "1"), silent_s=FROZEN_S + 1)
    assert problems(tmp_path) == []


@pytest.mark.netns
def test_in_a_pod_a_visible_worker_of_another_container_does_not_count(tmp_path, monkeypatch):
    argv = ["unshare", "--mount", "sh", "-c", "echo; exec cat"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
        other.stdout.readline()
        for pid in (other.pid, os.getpid()):
            listed(tmp_path, identity(pid), silent_s=FROZEN_S + 1)
        monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
        assert len(problems(tmp_path)) == 2
        monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "dummy")
        [own] = problems(tmp_path)
        assert str(os.getpid()) in own


def test_the_command_needs_no_node(founded):
    assert [check["ok"] for check in founded.ok("health", "--workers")] == [True]
    listed(founded.home, identity(os.getpid()), silent_s=FROZEN_S + 1)
    assert founded.run("health", "--workers").returncode == 1


def test_a_wrong_home_is_an_error(founded, tmp_path):
    assert founded.run("--home", str(tmp_path / "other"), "health", "--workers").returncode == 5
