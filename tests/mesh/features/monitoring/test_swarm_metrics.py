"""The metrics of swarms, workers, runs and steps, as Prometheus's own parser reads them."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import anyio
import pytest
from prometheus_client.parser import text_string_to_metric_families

import mesh
from mesh.features.runs import run_times, swarm_labels
from mesh.testing import Cluster
from tests.mesh.api.sdk.stepping import serve
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.full]


@pytest.fixture
def cluster():
    with Cluster(["a"]) as running:
        yield running


@pytest.fixture
def m(cluster):
    with cluster.connect("a") as session:
        yield session


def text(m):
    return m.ask("stats", format="prometheus")["lines"]


def series(m, name):
    """Return the values of a metric by the values of their labels, the swarm's title first."""
    samples = [it for family in text_string_to_metric_families(text(m)) for it in family.samples]
    found = {}
    for sample in (it for it in samples if it.name == name):
        swarm = sample.labels.pop("swarm").rpartition("/")[2]
        key = (swarm, *sample.labels.values())
        assert key not in found
        found[key] = sample.value
    return found


def counted(m, name):
    return {key: value for key, value in series(m, name).items() if value}


def swarm(m, title, **options):
    return m.create(title, kind="swarm", set={"alert_after": "2m"}, **options).id


@contextmanager
def serving(cluster, handler, **options):
    with ThreadPoolExecutor() as pool, cluster.connect("a") as worker:
        pool.submit(worker.serve, handler, **options)
        yield


def fetch(value):
    return value


def handle(task):
    task.step(f"fetch {task.input}", fetch, task.input)
    match task.title:
        case "fail":
            raise KeyError(task.input)
        case "ask":
            task.confirm(f"Send {task.input}?")
        case "receive":
            task.receive()
        case "sleep":
            task.sleep("1h")
        case "snooze":
            raise mesh.Snooze(3600)
    return task.input


def test_runs_and_steps_are_counted_without_a_planted_secret(cluster, m):
    jobs = swarm(m, "Jobs")
    assert set(series(m, "mesh_run_seconds_count").values()) == {0}
    for title in ("plum-7731", "done", "fail", "ask", "receive", "sleep", "snooze"):
        m.create(title, under=jobs, input="plum-7731", retries=0)
    expected = {"done": 2, "failed": 1, "waiting": 3, "deferred": 1}
    with serving(cluster, handle, under=jobs):
        wait_until(lambda: sum(series(m, "mesh_run_seconds_count").values()) == 7)
        assert "plum" not in text(m)
    assert counted(m, "mesh_run_seconds_count") == {("Jobs", k): n for k, n in expected.items()}
    assert counted(m, "mesh_step_seconds_count") == {("Jobs", "fetch"): 7}


def test_failures_that_use_no_attempt_are_failures(cluster, m):
    def broken(task):
        raise ConnectionError("the provider is down")

    jobs = swarm(m, "Jobs")
    text(m)
    m.create("Task", under=jobs)
    with serving(cluster, broken, under=jobs, patience="1h"):
        wait_until(lambda: sum(series(m, "mesh_run_seconds_count").values()) >= 3)
        wait_until(lambda: ("Jobs", "paused", "") in series(m, "mesh_workers"))
        assert set(counted(m, "mesh_run_seconds_count")) == {("Jobs", "failed")}
        assert not counted(m, "mesh_worker_jobs").get(("Jobs", "free"))


def test_a_cancelled_run_is_lost_and_an_interrupted_one_is_stopped(cluster, m):
    jobs = swarm(m, "Jobs")
    text(m)
    cancelled, interrupted = (m.create("Task", under=jobs) for _ in range(2))

    async def wait(task):
        await anyio.sleep_forever()

    with serving(cluster, wait, under=jobs, jobs=2):
        wait_until(lambda: counted(m, "mesh_worker_jobs") == {("Jobs", "busy"): 2})
        m.cancel(cancelled)
        wait_until(lambda: counted(m, "mesh_run_seconds_count") == {("Jobs", "lost"): 1})
    wait_until(lambda: counted(m, "mesh_run_seconds_count").get(("Jobs", "stopped")) == 1)
    assert m.show(interrupted).stage != "done"


def test_nothing_is_measured_before_the_first_scrape(m):
    jobs = swarm(m, "Jobs")
    m.create("done", under=jobs)
    serve(m, handle, jobs)
    assert not counted(m, "mesh_run_seconds_count") and not series(m, "mesh_step_seconds_count")


def test_a_worker_and_its_hung_step_are_shown_and_its_swarm_outlasts_it(cluster, m, monkeypatch):
    monkeypatch.setenv("MESH_WORKER_VERSION", "v7")
    jobs = m.create("Jobs", kind="swarm")
    m.create("Task", under=jobs)
    released = threading.Event()
    with serving(cluster, lambda it: it.step("plum-7731", released.wait), under=jobs, jobs=3):
        try:
            wait_until(lambda: counted(m, "mesh_worker_oldest_step_seconds"))
            assert series(m, "mesh_workers") == {("Jobs", "busy", "v7"): 1}
            assert series(m, "mesh_worker_jobs") == {("Jobs", "busy"): 1, ("Jobs", "free"): 2}
            assert [it["version"] for it in m.ask("stats")["workers"]] == ["v7"]
            assert "plum" not in text(m)
        finally:
            released.set()
        wait_until(lambda: not counted(m, "mesh_swarm_tasks"))
    m.create("Next", under=jobs)
    assert not series(m, "mesh_workers")
    assert counted(m, "mesh_swarm_tasks") == {("Jobs", "ready"): 1}


def test_a_task_counts_for_each_swarm_above_it(m):
    outer = swarm(m, "Outer")
    m.create("Deep", under=m.create("Folder", kind="project", under=swarm(m, "Inner", under=outer)))
    m.claim(m.create("Shallow", under=outer))
    m.create("Elsewhere")
    assert counted(m, "mesh_swarm_tasks") == {
        ("Inner", "ready"): 1,
        ("Outer", "ready"): 1,
        ("Outer", "claimed"): 1,
    }


def test_an_old_task_is_ready_only_since_its_wait_has_ended(cluster, m):
    first = m.create("First", under=swarm(m, "Early"))
    m.create("Second", under=swarm(m, "Late"), after=[first])
    cluster.skew("a", "1h")
    ages = series(m, "mesh_swarm_oldest_ready_seconds")
    assert ages[("Early",)] >= 3_600 and ages[("Late",)] == 0
    m.done(first)
    ages = series(m, "mesh_swarm_oldest_ready_seconds")
    assert ages[("Early",)] == 0 and ages[("Late",)] < 600
    cluster.skew("a", "2h")
    assert 3_600 <= series(m, "mesh_swarm_oldest_ready_seconds")[("Late",)] < 4_200


def test_labels_of_swarms_are_bounded_and_unused_ones_make_room(m, monkeypatch):
    monkeypatch.setattr(swarm_labels, "SWARMS_MAX", 2)
    swarms = {}
    for title in "ABCD":
        swarms[title] = swarm(m, title)
        m.create("Task", under=swarms[title])
        text(m)
    ready = {("A", "ready"): 1, ("B", "ready"): 1, ("other", "ready"): 2}
    assert counted(m, "mesh_swarm_tasks") == ready
    m.archive(swarms["A"])
    m.update(swarms["B"], set={"alert_after": None})
    assert {key[0] for key in series(m, "mesh_run_seconds_count")} - {"other"} == {"C", "D"}


def test_swarms_of_one_path_share_their_series_and_a_tasks_title_is_no_label(cluster, m):
    for _ in range(2):
        m.create("Task", under=swarm(m, "Twin"))
    with serving(cluster, handle, under=m.create("plum-7731", set={"status": "blocked"})):
        wait_until(lambda: series(m, "mesh_workers") == {("other", "idle", ""): 1})
        assert "plum" not in text(m)
    assert counted(m, "mesh_swarm_tasks") == {("Twin", "ready"): 2}


def test_labels_of_steps_are_bounded(m, monkeypatch):
    monkeypatch.setattr(run_times, "STEPS_MAX", 1)
    jobs = swarm(m, "Jobs")
    text(m)
    m.create("Task", under=jobs)
    serve(m, lambda task: [task.step("call", it, 1) for it in (fetch, str, abs, fetch)], jobs)
    assert counted(m, "mesh_step_seconds_count") == {("Jobs", "fetch"): 2, ("Jobs", "other"): 2}
