"""`mesh.testing.Cluster`, as a user's tests use it."""

import os
import threading
import time
from datetime import datetime, timedelta

import pytest

from mesh.core.errors import Conflict, NotFound, Precondition, Unavailable, UsageError
from mesh.testing import Cluster
from tests.waiting import wait_until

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
    wait_until(lambda: all(it.name != "mesh node" for it in threads()), "no node")


def peers_of(cluster, name):
    with cluster.connect(name) as session:
        return sorted(it["name"] for it in session.ask("peers") if it["state"] == "connected")


def arrival_s(cluster, source, target, title):
    began_s = time.monotonic()
    create(cluster, source, title)
    wait_until(lambda: title in titles(cluster, target), f"{title} arrives")
    return time.monotonic() - began_s


@pytest.mark.full
def test_nodes_behind_nat_meet_only_through_their_hub_and_with_its_delay():
    with Cluster({"hub": "", "a": "homes", "b": "homes"}) as cluster:
        cluster.unlink("homes", "homes")
        cluster.unlink("hub", "homes", one_way=True)
        cluster.link("homes", "hub", delay="200ms", one_way=True)
        cluster.link("hub", "b", delay=0.1, one_way=True)
        cluster.kill("a")
        cluster.restart("a")
        cluster.converge()
        assert arrival_s(cluster, "a", "b", "x") >= 0.3
        assert [peers_of(cluster, name) for name in "ab"] == [["hub"], ["hub"]]
        cluster.link("a", "b")
        wait_until(lambda: peers_of(cluster, "a") == ["b", "hub"], "a direct link")


@pytest.mark.full
def test_a_silent_cut_is_noticed_only_by_a_timeout_and_loses_nothing():
    with Cluster(["a", "b"]) as cluster:
        cluster.link("a", "b", silent=True, one_way=True)
        assert peers_of(cluster, "a") == ["b"]
        create(cluster, "a", "x")
        arrival_s(cluster, "b", "a", "y")
        wait_until(lambda: not peers_of(cluster, "b"), "the link times out")
        assert titles(cluster, "b") == "y"
        cluster.heal()
        cluster.converge()
        assert titles(cluster, "b") == "xy"


@pytest.mark.full
def test_a_skewed_clock_dates_only_its_own_nodes_writes_also_after_a_restart():
    def offset_s(name):
        with cluster.connect(name) as session:
            created = session.ask("show", node=session.create("x").id)["created"]["at"]
        return datetime.fromisoformat(created).timestamp() - time.time()

    with Cluster({"a": "eu", "b": "us"}) as cluster:
        cluster.partition("eu")
        cluster.skew("eu", "10m")
        assert offset_s("a") == pytest.approx(600, abs=20)
        cluster.skew("a", timedelta(minutes=20))
        cluster.kill("a")
        cluster.restart("a")
        assert offset_s("a") == pytest.approx(1_200, abs=20)
        assert offset_s("b") == pytest.approx(0, abs=20)


@pytest.mark.full
def test_mistaken_links_are_refused_and_change_nothing():
    with Cluster(["a", "b"]) as cluster:
        for delay in (-1, "-5ms", "soon", True, float("nan"), 1e18, [1]):
            with pytest.raises(UsageError):
                cluster.link("a", "b", delay=delay, silent=True)
        with pytest.raises(UsageError):
            cluster.unlink("a", "a")
        with pytest.raises(NotFound):
            cluster.skew("c", 1)
        arrival_s(cluster, "a", "b", "x")


@pytest.mark.full
def test_nodes_can_be_killed_restarted_and_left_during_a_silent_cut():
    with Cluster(["a", "b"]) as cluster:
        cluster.link("a", "b", delay="1h", silent=True)
        create(cluster, "a", "x")
        for name in "ab":
            cluster.kill(name)
            cluster.restart(name)
        cluster.converge()
        assert titles(cluster, "b") == ""
        cluster.link("a", "b", delay=0)
        cluster.converge()
        assert titles(cluster, "b") == "x"
        cluster.link("a", "b", silent=True)
