"""What a task costs in entries, calls and connections, and what happens when a call goes wrong."""

import os
import threading
from collections import Counter

import pytest

from mesh.api.socket import client
from mesh.core import sessions
from mesh.core.errors import Unknown
from mesh.observe.process_tree import WORKER_MARKER
from mesh.observe.processes import identity
from mesh.runs.breaker import Breaker
from mesh.runs.outcomes import Outcome, Report
from mesh.storage import Home, spool
from mesh.storage.worker_registry import Registration
from mesh.worker.connection import Connection
from mesh.worker.execution import Execution, Toolkit
from mesh.worker.plain import PlainDriver
from mesh.worker.runner import Worker
from mesh.worker.workspaces import SharedFolder
from tests.cli.machine import LOOPBACK_ONLY
from tests.mesh.worker.background import wait_for, worker
from tests.mesh.worker.git.projects import running_nodes

pytestmark = pytest.mark.integration


def worker_on(home, folder):
    process = identity(os.getpid())
    session = sessions.of_process("worker", process)
    connection = Connection(home, process, session, threading.Event(), print, print)
    toolkit = Toolkit(PlainDriver(("true",)), SharedFolder(folder))
    return Worker(toolkit, connection, {}, True, Breaker())


@pytest.mark.full
def test_a_task_takes_one_entry_three_calls_and_no_connection(running, tmp_path, monkeypatch):
    calls, real_call, real_connect = Counter(), client.call, client.connect

    def call(path, name, *arguments, **options):
        calls[name] += 1
        return real_call(path, name, *arguments, **options)

    def connect(*arguments):
        calls["connect"] += 1
        return real_connect(*arguments)

    def cost(tasks):
        for number in range(tasks):
            running.ok("create", f"task {number}")
        before = running.ok("status")["entries"]
        with monkeypatch.context() as patched:
            patched.setattr(client, "call", call)
            patched.setattr(client, "connect", connect)
            job = under_test.job_connections(1)[0]
            calls.clear()
            under_test._work(job)
        return Counter({**calls, "entries": running.ok("status")["entries"] - before})

    monkeypatch.setattr("mesh.worker.execution.STATUS_S", 600)
    under_test = worker_on(Home.open(running.home), tmp_path)
    try:
        cost(1)
        few, more = cost(1), cost(4)
    finally:
        under_test.toolkit.watchdog.close()
    assert more - few == {"entries": 3, "brief": 3, "worker_status": 3, "worker_finish": 3}
    assert not more["connect"]


@pytest.mark.parametrize(
    ("trouble", "stages", "claims"),
    [
        ("signal before", ["done", "ready"], 0),
        ("drain", ["done", "ready"], 0),
        ("signal during", ["done", "ready"], 1),
        ("lost response", ["done", "done"], 1),
        ("lost response and drain", ["done", "ready"], 1),
    ],
)
def test_no_task_is_lost_repeated_or_left_claimed(tmp_path, monkeypatch, trouble, stages, claims):
    runs, lost = [], []

    def run(execution):
        runs.append(execution.assignment.task["id"])
        if trouble == "signal before":
            under_test.connection.stopping.set()
        if trouble == "drain":
            drain()
        return Report(Outcome.DONE, "fine")

    def drain():
        monkeypatch.setattr(Registration, "is_draining", lambda _: True)

    def call_once(connection, operation, arguments, **_):
        answer = nodes.client(connection.session).call(operation, arguments)
        if operation == "worker_finish" and not lost:
            lost.append(answer)
            if trouble == "signal during":
                connection.stopping.set()
            if trouble == "lost response and drain":
                drain()
            if trouble.startswith("lost"):
                raise Unknown("no response")
        return answer

    monkeypatch.setenv(WORKER_MARKER, "")
    monkeypatch.setattr(Execution, "run", run)
    monkeypatch.setattr(Connection, "_call_once", call_once)
    with running_nodes(tmp_path) as nodes:
        anna, home = nodes.client(), nodes.by_name["anna"].node.home
        tasks = [anna.new("first", priority="0"), anna.new("second")]
        under_test = worker_on(home, tmp_path)
        under_test.run(1)
        assert under_test.failure is None and not list(spool.files(home.path))
        assert [anna.stage(task) for task in tasks] == stages
        assert runs == tasks[: stages.count("done")]
        assert len(anna.call("brief", {"node": tasks[1]})["attempts"]) == claims


@pytest.mark.full
def test_a_worker_outlasts_a_restart_of_its_node_and_still_hears_of_a_cancellation(running):
    script = 'test "$MESH_TASK_TITLE" != long || exec sleep 600'
    with worker(running, "--", "sh", "-c", script) as process:
        running.ok("create", "long")
        wait_for(running, "long", "claimed")
        running.ok("create", "short")
        running.ok("down")
        running.ok("up", *LOOPBACK_ONLY)
        running.ok("cancel", "/acme/long")
        wait_for(running, "short", "completed")
        assert process.stdout.readline().startswith("cancelled")
