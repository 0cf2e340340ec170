"""A worker whose machine is in trouble uses no attempt, and loses no evidence."""

from __future__ import annotations

import base64
import errno
import os
import threading
from types import SimpleNamespace

import pytest

from mesh.core import sessions
from mesh.core.errors import Denied, StorageError
from mesh.features.files.storage import FileStorage
from mesh.observe.process_tree import WORKER_MARKER
from mesh.observe.processes import identity
from mesh.runs.breaker import Breaker
from mesh.runs.outcomes import Call, Outcome, Report
from mesh.storage import spool
from mesh.storage.attempt_logs import LogWriter
from mesh.worker import machine, uploads
from mesh.worker.connection import Connection
from mesh.worker.execution import Toolkit
from mesh.worker.git.branches import evidence
from mesh.worker.outcome_sender import OutcomeSender
from mesh.worker.plain import PlainDriver
from mesh.worker.protocols import Assignment
from mesh.worker.runner import Worker
from mesh.worker.workspaces import SharedFolder
from tests.mesh.worker.git.projects import running_nodes

pytestmark = pytest.mark.integration


@pytest.fixture
def nodes(tmp_path):
    with running_nodes(tmp_path / "homes") as running:
        yield running


@pytest.fixture
def connect(nodes, monkeypatch):
    def send(self, operation, arguments, *_):
        return nodes.client(self.session, self.home.path.name).call(operation, arguments)

    def connect(name="anna"):
        process, home = identity(os.getpid()), nodes.by_name[name].node.home
        session = sessions.of_process("worker", process)
        return Connection(home, process, session, threading.Event(), print, print)

    monkeypatch.setenv(WORKER_MARKER, "")
    monkeypatch.setattr(Connection, "_send", send)
    return connect


def work(connection, folder, *argv, until_empty=True):
    toolkit = Toolkit(PlainDriver(argv), SharedFolder(folder))
    worker = Worker(toolkit, connection, {}, until_empty, Breaker(pause_s_max=0))
    worker.run(1)
    return worker.failure


def upload(task, size):
    content = base64.b64encode(b"x" * size).decode()
    return {"node": task, "name": "check.log", "role": "check", "content": content}


def sizes(client, task):
    return [file["size"] for file in client.call("file_list", {"node": task})]


def test_a_vanished_program_ends_a_batch_and_fails_no_task(nodes, connect, tmp_path):
    task = nodes.client().new("Good", set=[["max_retries", 0]])
    for _ in range(2):
        failure = work(connect(), tmp_path, "/missing/program")
        assert failure.exit_code == 7 and "/missing/program" in failure.message
        assert nodes.client().stage(task) == "ready"
    assert work(connect(), tmp_path, "true") is None
    assert nodes.client().stage(task) == "done"


@pytest.mark.parametrize(("free", "stage"), [(0, "ready"), (10**9, "failed")])
def test_a_command_that_lacks_space_is_believed_if_the_disk_is_full(
    nodes, connect, tmp_path, monkeypatch, *, free, stage
):
    task = nodes.client().new("Big", set=[["max_retries", 0]])
    disk = SimpleNamespace(disk_usage=lambda _: SimpleNamespace(free=free, total=10**10))
    monkeypatch.setattr(machine, "shutil", disk)
    work(connect(), tmp_path, "sh", "-c", "echo No space left on device; exit 1")
    assert nodes.client().stage(task) == stage


def test_errors_that_a_task_can_cause_are_not_excused_for_ever():
    assert machine.could_be_the_tasks(OSError(errno.E2BIG, "too long", "/bin/agent"))
    assert machine.could_be_the_tasks(OSError(errno.ENOENT, "missing", "./run.sh"))
    assert not machine.could_be_the_tasks(OSError(errno.ENOMEM, "no memory", "./run.sh"))


def test_a_revoked_worker_says_so_and_exits(nodes, connect, tmp_path):
    ben = nodes.client(node="ben")
    nodes.agree()
    nodes.client().call("revoke", {"who": "ben", "yes": True})
    while not ben.call("status", {})["revoked"]:
        threading.Event().wait(0.05)
    failure = work(connect("ben"), tmp_path, "true", until_empty=False)
    assert isinstance(failure, Denied) and "read and write access" in failure.message


@pytest.mark.parametrize("size", [200, 300_000])
def test_evidence_over_the_quota_is_stored_by_a_later_worker(nodes, connect, tmp_path, size):
    anna, storage = nodes.client(), FileStorage.of(nodes.by_name["anna"].node)
    task, storage.quota = anna.new("Checked"), lambda: 100
    evidence.send(connect(), [Call("file_upload", upload(task, size))])
    connect().send_uploads()
    assert sizes(anna, task) == []
    storage.quota = lambda: 10**6
    work(connect(), tmp_path, "true")
    assert sizes(anna, task) == [size] and not spool.upload_files(connect().home.path)


def test_a_patch_that_is_refused_with_its_result_is_stored_later(nodes, connect, tmp_path):
    anna, storage = nodes.client(), FileStorage.of(nodes.by_name["anna"].node)
    task, storage.quota, job = anna.new("Patched"), lambda: 100, connect()
    assignment = Assignment(job.call("claim", {"node": task}), 1, job)
    report = Report(Outcome.DONE, records=(Call("file_upload", upload(task, 200)),))
    assert OutcomeSender(job, assignment, report, tmp_path, has_run=True).run()
    storage.quota = lambda: 10**6
    job.send_uploads()
    assert (anna.stage(task), sizes(anna, task)) == ("done", [200])


def test_evidence_waits_in_memory_while_it_cannot_be_saved(tmp_path):
    def refuse(*_):
        raise StorageError("the disk is full")

    outbox, sent = uploads.Outbox(), []
    (tmp_path / spool.FOLDER).touch()
    outbox.keep(tmp_path, upload("task", 1))
    outbox.flush(tmp_path, refuse)
    for _ in range(2):
        outbox.flush(tmp_path, lambda _, arguments: sent.append(arguments))
    assert sent == [upload("task", 1)]


def test_a_log_that_could_not_be_opened_is_written_at_the_end(tmp_path):
    path = tmp_path / "attempts/task/1.log"
    (tmp_path / "attempts").touch()
    log = LogWriter(path)
    log.write("output")
    (tmp_path / "attempts").unlink()
    log.close()
    assert path.read_text() == "output"
