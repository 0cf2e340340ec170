"""A lost machine's tasks run once more, by the count of the handlers that take them over."""

import os
import subprocess
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import anyio
import pytest

import mesh
from mesh.swarm.offers import Offers
from mesh.testing import Cluster
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.api.sdk.embedding import running
from tests.mesh.api.sdk.serving import MESH, note
from tests.waiting import wait_until

pytestmark = pytest.mark.integration
JOBS = 20
TITLES = [f"t{number}" for number in range(5)]


def serve_async(home, folder):
    async def handler(task):
        note(folder, task.title)

    with mesh.connect(home=home) as m:
        m.serve(handler, under="/", jobs=JOBS, until_empty=True)


def serve_plain(home, folder):
    with mesh.connect(home=home) as m:
        m.serve(lambda task: note(folder, task.title), under="/", jobs=JOBS, until_empty=True)


def loops_of_one_session(home, folder):
    async def loop(m):
        async for task in m.work(until_empty=True):
            async with task:
                note(folder, task.title)

    async def main():
        async with mesh.connect(home=home) as m, anyio.create_task_group() as group:
            for _ in range(JOBS):
                group.start_soon(loop, m)

    anyio.run(main)


def command(home, folder):
    words = [MESH, "--home", home, "work", f"--jobs={JOBS}", "--until-empty", "--no-keep-awake"]
    subprocess.run(
        [*words, "--", "sh", "-c", 'echo "$MESH_TASK_TITLE" >> runs'], cwd=folder, timeout=90,
        env={**os.environ, "HOME": str(folder)}, capture_output=True, check=True,
    )  # fmt: skip


@contextmanager
def kill(cluster):
    cluster.kill("lost")
    yield


@contextmanager
def partition(cluster):
    cluster.partition("lost")
    yield


@contextmanager
def freeze(cluster):
    """Block the node's thread, so that its connections stay open and silent."""
    thaw = threading.Event()

    async def block(_):
        thaw.wait()

    with ThreadPoolExecutor() as pool:
        pool.submit(cluster._thread("lost").call, block)
        try:
            yield
        finally:
            thaw.set()


def hold_all(cluster, under=None):
    with cluster.connect("lost", session="agent") as lost:
        parent = under and lost.create(under, kind="swarm", set={"region": under})
        for title in TITLES:
            lost.claim(lost.create(title, under=parent))
    cluster.converge()


@pytest.mark.parametrize("loss", [kill, freeze, partition])
@pytest.mark.parametrize("worker", [serve_async, serve_plain, loops_of_one_session, command])
def test_each_task_of_a_lost_machine_is_run_once(tmp_path, loss, worker):
    with Cluster(["hub", "heir", "lost"], beat_s=0.5) as cluster:
        hold_all(cluster)
        with loss(cluster):
            serve_until_done(cluster, worker, tmp_path)
    assert sorted((tmp_path / "runs").read_text().split()) == TITLES


def serve_until_done(cluster, worker, folder):
    with cluster.connect("heir") as heir:
        while any(task.stage != "done" for task in heir.list(kind="task")):
            worker(cluster.home("heir"), folder)


@pytest.fixture
def regions(monkeypatch):
    """Two regions, in which no amount of waiting makes an agent take the other's tasks."""
    monkeypatch.setattr("mesh.swarm.offers.has_waited_enough", lambda *_: False)
    monkeypatch.setattr("mesh.swarm.regions.has_waited_enough", lambda *_: False)
    with Cluster({"hub": "eu", "heir": "eu", "lost": "us"}, beat_s=0.5) as cluster:
        yield cluster


def take_all(cluster):
    with cluster.connect("heir") as heir:
        loop = heir.work()
        return sorted(next(loop).title for _ in TITLES)


def test_a_lost_regions_claims_are_taken_over_without_a_pause(regions):
    hold_all(regions, under="us")
    regions.kill("lost")
    assert take_all(regions) == TITLES


def test_no_task_is_left_to_the_idle_agents_of_a_lost_region(regions):
    with regions.connect("lost") as lost, regions.connect("heir") as heir:

        def are_seen_idle():
            for title in TITLES:
                lost.ask("ready", claim=True, waits=True, session=title)
            return {it["region"]: it["idle"] for it in heir.ask("regions")}["us"] == len(TITLES)

        wait_until(are_seen_idle)
        regions.kill("lost")
        swarm = heir.create("us", kind="swarm", set={"region": "us"})
        for title in TITLES:
            heir.create(title, under=swarm)
    assert take_all(regions) == TITLES


async def test_no_selection_gives_one_attempt_to_two_jobs(tmp_path, monkeypatch):
    async def take():
        taken = await node.ask("loop_take", count=JOBS)
        attempts.update(view["claim"]["attempt"] for view in taken["tasks"])

    attempts = Counter()
    async with running(tmp_path) as node:
        task = id_bytes((await node.create("x")).id)
        monkeypatch.setattr(Offers, "best", lambda *_, **__: (task, 0.0))
        async with anyio.create_task_group() as group:
            for _ in range(3):
                group.start_soon(take)
        await take()
    assert attempts == {1: 1}
