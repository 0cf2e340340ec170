"""A lander waits for changes, keeps its predictions, and works no more for a longer queue."""

from __future__ import annotations

import threading
from collections import Counter
from contextlib import contextmanager

import pytest

from mesh.core.errors import NotFound, Unavailable
from mesh.worker.git.clones.process import Git
from mesh.worker.git.remotes.server import ServerRemote
from mesh.worker.landing import job, sweeper, turn_runner, watch
from mesh.worker.landing.merge import Merger
from tests.mesh.features.reporting.deliveries import commit_of
from tests.mesh.worker.git.origins import push_as_person
from tests.mesh.worker.git.projects import Client, landed_titles, sh
from tests.mesh.worker.landing.observing import counting
from tests.waiting import wait_until

pytestmark = pytest.mark.full


@pytest.fixture
def counts(monkeypatch):
    """Count the calls of the node by operation, and git processes, fetches, merges and steps."""
    counted = Counter()

    def count(owner, name, key=None):
        real = getattr(owner, name)

        def call(self, *arguments, **options):
            counted[key or arguments[0]] += 1
            return real(self, *arguments, **options)

        monkeypatch.setattr(owner, name, call)

    count(Client, "call")
    count(Git, "run", "git")
    count(ServerRemote, "fetch", "fetch")
    count(Merger, "merge", "merge")
    count(job.LandingJob, "step", "step")
    return counted


class Connection:
    def __init__(self, client):
        self.stopping, self.note, self._client = threading.Event(), client.echo, client

    def __getattr__(self, name):
        return getattr(self._client, name)


@contextmanager
def running(member):
    connection = Connection(member.client)
    thread = threading.Thread(target=lambda: member.landing.run(connection, watch=True))
    thread.start()
    try:
        yield
    finally:
        connection.stopping.set()
        thread.join()


def deliver(member, *names):
    tasks = [member.client.new(name, set=[["max_retries", 0]]) for name in names]
    for task, name in zip(tasks, names, strict=True):
        member.do(task, f"touch {name}")
    return tasks


def gated(worker, tmp_path, jobs, **options):
    check, runs = counting(tmp_path, f"until test -e {tmp_path}/go; do sleep 0.05; done")
    return worker(branch="main", check=check, check_jobs=jobs, **options), runs


def test_an_idle_lander_neither_calls_its_node_nor_starts_git(worker, counts, monkeypatch):
    monkeypatch.setattr(job, "POLL_S", 0.01)
    member = worker(branch="main")
    with running(member):
        wait_until(lambda: member.lander.watch.is_live, within_s=90)
        steps = counts["step"]
        wait_until(lambda: counts["step"] > steps + 3, within_s=90)
        counts.clear()
        wait_until(lambda: counts["step"] > 20, within_s=90)
        assert set(counts) == {"step"}


def test_a_delivery_wakes_an_idle_lander(worker, origin, monkeypatch):
    monkeypatch.setattr(job, "POLL_S", 3_600)
    member = worker(branch="main")
    with running(member):
        wait_until(lambda: member.lander.watch.is_live, within_s=90)
        (task,) = deliver(worker("two", branch="main"), "a")
        wait_until(lambda: member.client.stage(task) == "done", within_s=90)
    assert landed_titles(origin) == ["a"]


@pytest.mark.parametrize("fault", ["released node", "node away", "lost notices"])
def test_deliveries_land_without_notices(worker, monkeypatch, fault):
    real = Client.stream

    def stream(self, operation, arguments, on_item, *, until):
        if fault != "lost notices":
            raise (NotFound if fault == "released node" else Unavailable)("no stream")
        real(self, operation, arguments, lambda it: it["changes"] or on_item(it), until=until)

    monkeypatch.setattr(Client, "stream", stream)
    monkeypatch.setattr(watch, "STREAM_S", 0.5)
    member = worker(branch="main")
    with running(member):
        (task,) = deliver(worker("two", branch="main"), "a")
        wait_until(lambda: member.client.stage(task) == "done", within_s=90)


@pytest.mark.parametrize("squash", [False, True])
def test_predictions_outlast_the_landings_ahead(worker, tmp_path, counts, monkeypatch, squash):
    monkeypatch.setattr(turn_runner, "FRESH_S", 3_600)
    monkeypatch.setattr(sweeper, "PAUSE_S", 3_600)
    member, runs = gated(worker, tmp_path, 6, squash=squash)
    tasks = deliver(worker("two", branch="main"), *"abcdef")
    counts.clear()
    with running(member):
        wait_until(lambda: len(runs()) == 6, within_s=90)
        (tmp_path / "go").touch()
        wait_until(lambda: member.client.stage(tasks[-1]) == "done", within_s=90)
    # One predicted and one real merge each, and one fetch before each claim.
    assert (len(runs()), counts["merge"], counts["fetch"]) == (6, 12, 6)


@pytest.mark.parametrize("event", ["push", "cancel"])
def test_a_spoilt_prediction_is_made_and_checked_again(worker, origin, tmp_path, event):
    member, runs = gated(worker, tmp_path, 3)
    tasks = deliver(member, *"abc")
    with running(member):
        wait_until(lambda: len(runs()) == 3, within_s=90)
        if event == "push":
            push_as_person(origin, "touch pushed")
        else:
            member.client.call("cancel", {"node": tasks[1]})
        (tmp_path / "go").touch()
        wait_until(lambda: member.client.stage(tasks[2]) == "done", within_s=90)
    files = "a b c pushed shared" if event == "push" else "a c shared"
    assert (
        files in runs() and sh(origin, "git ls-tree --name-only main").split()[1:] == files.split()
    )


def test_a_delivery_behind_many_blocked_ones_lands(worker, origin):
    member = worker(branch="main")
    client = member.client
    for _ in range(2 * watch.HEAD):
        task = client.new("Never pushed")
        client.call("claim", {"node": task})
        client.call("change_begin", {"node": task, "target": "main", "via": "origin"})
        client.call("done", {"node": task, "commit": commit_of(task)})
    deliver(member, "a")
    assert len(member.lander.land_all(client)) == 2 * watch.HEAD
    assert landed_titles(origin) == ["a"]


def test_a_landing_starts_no_more_processes_for_branches_that_wait(
    worker, origin, counts, monkeypatch
):
    monkeypatch.setattr(sweeper, "PAUSE_S", 0)
    member, costs = worker(branch="main"), []
    for number, waiting in enumerate((1, 1, 5)):
        for task in deliver(member, *(f"waits-{number}-{n}" for n in range(waiting))):
            member.client.call("pause", {"node": task})
        deliver(member, f"lands-{number}")
        push_as_person(origin, f"touch pushed-{number}")
        counts.clear()
        member.landing.step(member.client)
        costs.append(counts["git"])
    # The first landing also reads what the others remember.
    assert costs[2] <= costs[1]
    assert len(sh(member.clone, "git branch --list 'mesh/*'").split()) == 7
