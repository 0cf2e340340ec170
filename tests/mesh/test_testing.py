"""`mesh.testing.Cluster`, as a user's tests use it."""

import os
import threading

import pytest

from mesh.core.errors import Conflict, NotFound, Precondition, Unavailable, UsageError
from mesh.testing import Cluster
from tests.acceptance.machine import wait_until

pytestmark = pytest.mark.integration


def create(cluster, name, title):
    with cluster.connect(name) as session:
        return session.create(title)


def titles(cluster, name):
    with cluster.connect(name) as session:
        return "".join(sorted(task.title for task in session.list(kind="task")))


@pytest.mark.full
def test_writes_stay_on_their_side_also_across_a_restart():
    with Cluster({"a": "eu", "b": "eu", "c": "us", "d": ""}) as cluster:
        cluster.partition("eu")
        for name in cluster.names:
            create(cluster, name, name)
        cluster.kill("c")
        cluster.restart("c")
        cluster.converge()
        assert [titles(cluster, name) for name in "abcd"] == ["ab", "ab", "cd", "cd"]
        cluster.partition("a", ["b", "us"])
        cluster.converge()
        assert [titles(cluster, name) for name in "abcd"] == ["ab", "abcd", "abcd", "cd"]
        cluster.heal()
        cluster.converge()
        assert {titles(cluster, name) for name in "abcd"} == {"abcd"}


@pytest.mark.full
def test_a_killed_nodes_task_is_taken_over():
    with Cluster(2, beat_s=0.2) as cluster, cluster.connect("node-2") as survivor:
        with cluster.connect("node-1") as victim:
            task = victim.claim(victim.create("job"))
            cluster.converge()
            cluster.kill("node-1")
            with pytest.raises(Unavailable):
                victim.done(task)
        assert survivor.show(task).status == "claimed"
        assert next(survivor.work()).attempt == 2


async def test_a_restart_releases_only_the_claims_of_unnamed_sessions():
    with Cluster(["a"]) as cluster:
        async with cluster.connect("a") as old:
            tasks = [await one.claim(await old.create("job")) for one in (old, old.agent("named"))]
            cluster.kill("a")
        cluster.restart("a")
        async with cluster.connect("a") as new:
            assert [(await new.show(task)).status for task in tasks] == ["pending", "claimed"]


def test_mistakes_are_refused():
    for nodes in (0, [], ["a", "a"]):
        with pytest.raises(UsageError):
            Cluster(nodes)
    with pytest.raises(UsageError), Cluster(1, beat_s=0):
        pass
    with Cluster({"a": "eu"}) as cluster:
        with pytest.raises(NotFound):
            cluster.partition("us")
        with pytest.raises(UsageError):
            cluster.partition("a", "eu")
        with pytest.raises(Conflict):
            cluster.restart("a")
    with pytest.raises(Precondition):
        cluster.connect("a")


@pytest.mark.full
def test_two_clusters_stay_apart_and_leave_nothing_behind():
    descriptors = len(os.listdir("/dev/fd"))  # noqa: PTH208
    with Cluster(["a", "b"]) as one, Cluster(["a", "b"]) as other:
        create(one, "a", "x")
        one.converge()
        assert (titles(one, "b"), titles(other, "b")) == ("x", "")
        home = one.home("a")
    assert not home.exists() and len(os.listdir("/dev/fd")) <= descriptors  # noqa: PTH208
    threads = threading.enumerate
    wait_until("no node", lambda: all(it.name != "mesh node" for it in threads()), within_s=60)
