"""A Python run's log: its lines and its traceback, read on another machine."""

import threading
import traceback
from concurrent.futures import ThreadPoolExecutor

import pytest

import mesh
from mesh.testing import Cluster
from tests.mesh.api.sdk.serving import fill

pytestmark = pytest.mark.integration
SECRET = "correct-horse-battery-staple"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(["desk", "worker"], beat_s=10) as running:
        yield running


@pytest.fixture
def machines(cluster):
    with cluster.connect("desk") as desk, cluster.connect("worker") as worker:
        yield desk, worker, desk.create("Jobs", kind="swarm").id


def first_word_of(reply):
    raise ValueError(f"the key {SECRET} is wrong for {reply}")


def test_the_submitter_gets_the_masked_traceback(cluster, machines, monkeypatch):
    def handler(task):
        task.log(f"asking with {SECRET}")
        first_word_of("the reply")

    monkeypatch.setenv("MODEL_API_KEY", SECRET)
    desk, worker, jobs = machines
    [task] = fill(desk, jobs, 1)
    cluster.converge()
    worker.serve(handler, under=jobs, until_empty=True)
    with pytest.raises(mesh.TaskFailed) as caught:
        desk.result(task)
    printed, lines = "".join(traceback.format_exception(caught.value)), list(desk.logs(task))
    assert "in first_word_of" in caught.value.traceback and "in first_word_of" in printed
    assert "serving.py" not in caught.value.traceback
    assert lines[0].startswith("asking with ")
    assert SECRET not in f"{printed} {lines} {desk.show(task)}"


def test_a_log_is_followed_live_through_all_attempts(cluster, machines):
    def handler(task):
        task.log(f"attempt {task.attempt}\nwith two lines")
        assert was_read.wait(60)
        if task.attempt == 1:
            raise mesh.Snooze(1)

    desk, worker, jobs = machines
    was_read, [task] = threading.Event(), fill(desk, jobs, 1)
    cluster.converge()
    with ThreadPoolExecutor() as pool:
        pool.submit(worker.serve, handler, under=jobs, until_empty=True)
        lines = desk.logs(task, follow=True)
        assert next(lines) == "attempt 1"
        was_read.set()
        assert list(lines) == ["with two lines", "attempt 2", "with two lines"]


def test_a_quiet_success_has_no_log(node_home, m, jobs):
    [task] = fill(m, jobs, 1)
    m.serve(bool, under=jobs, until_empty=True)
    assert list(m.logs(task)) == []
    assert not (node_home / "attempts" / task.id).exists()


def test_the_traceback_of_an_earlier_failure_is_not_passed_off_as_the_last(m, jobs):
    [task] = fill(m, jobs, 1)
    m.serve(lambda _: 1 / 0, under=jobs, until_empty=True)
    m.ask("redrive", node=task.id)
    m.fail(m.claim(task), reason="by hand")
    with pytest.raises(mesh.TaskFailed) as caught:
        m.result(task)
    assert (caught.value.reason, caught.value.traceback) == ("by hand", None)


def test_the_programs_own_log_has_no_secret_in_a_traceback(m, jobs, monkeypatch, caplog):
    def handler(_):
        raise PermissionError(f"Incorrect API key provided: {secret}")

    monkeypatch.setenv("OPENAI_API_KEY", secret := "sk-wrong-" + "a1b2" * 5)
    m.create("x", under=jobs, retries=0)
    m.serve(handler, under=jobs, until_empty=True)
    assert "Traceback" in caplog.text and secret not in caplog.text
