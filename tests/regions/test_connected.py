"""While regions are connected, each runs its own tasks, and the others help with what is left."""

import time

import pytest

from tests.regions.scene import THREE, regional

pytestmark = pytest.mark.full


@pytest.mark.parametrize("under", ["/Docs", "/"])
def test_a_region_with_idle_workers_runs_its_own_tasks_and_a_burst_is_shared(under):
    with regional(THREE) as scene:
        scene.serve(*THREE, under=under)
        scene.cluster.sleep(3)
        scene.create("first", 5, "eu", on="ohio", every_s=1.5)
        # By now the other regions have been idle for over three heartbeats.
        scene.cluster.sleep(45)
        scene.create("later", 10, "eu", on="ohio", every_s=1.5)
        assert (scene.ran("first"), scene.ran("later")) == ({"paris": 5}, {"paris": 10})
        scene.create("burst", 18, "eu", input=5)
        scene.cluster.sleep(20)
        assert scene.ran("burst") == dict.fromkeys(THREE, 6)


def test_a_worker_takes_its_own_regions_tasks_before_older_ones_of_another():
    with regional() as scene:
        scene.create("eu", 8, "eu")
        scene.create("us", 4, "us")
        scene.cluster.converge()
        scene.serve("paris", under="/Docs/eu", skills=[], jobs=1)
        scene.serve("ohio", jobs=1)
        scene.cluster.sleep(3.9)
        assert (scene.ran("us"), scene.ran("eu")["ohio"]) == ({"ohio": 4}, 0)


def test_no_task_is_left_to_a_worker_that_would_not_take_it_now():
    def starts_at_once(title, **fields):
        scene.create(title, 1, "eu", **fields)
        scene.cluster.sleep(2)
        return scene.ran(title) == {"ohio": 1}

    with regional() as scene:
        scene.m.create("Other", kind="swarm")
        scene.serve("paris", under="/Other")
        scene.serve("ohio", skills=None)
        scene.cluster.sleep(3)
        assert starts_at_once("serves another swarm")
        scene.serve("paris", skills=["ocr"], jobs=1)
        scene.cluster.sleep(3)
        assert starts_at_once("lacks the skill", skills="gpu")
        scene.create("long", 1, "eu", input=5, skills="ocr", every_s=1)
        assert scene.ran("long") == {"paris": 1}
        assert starts_at_once("is busy")
        scene.cluster.sleep(5)
        scene.cluster.partition("eu", "us")
        scene.cluster.sleep(5)
        assert starts_at_once("is cut off", on="ohio")


def test_no_task_is_left_to_a_worker_that_has_paused_itself():
    def fail(m, task):
        raise ConnectionError("the scanner is down")

    with regional() as scene:
        scene.serve("paris", handler=fail)
        scene.serve("ohio")
        scene.cluster.sleep(3)
        scene.create("first", 6, "eu", input=0, every_s=1)
        scene.cluster.sleep(20)
        states = {it["node"]: it["state"] for it in scene.on["ohio"].ask("worker_list")}
        assert states == {"paris": "paused", "ohio": "idle"}
        scene.create("second", 3, "eu", input=0, every_s=1)
        assert scene.ran("second") == {"ohio": 3}


def test_a_task_that_an_idle_worker_passes_over_is_taken_after_three_heartbeats():
    with regional() as scene:
        # This loop never asks for its second task.
        scene.cluster.start("paris", lambda m: stand_still(m, scene))
        scene.serve("ohio")
        scene.cluster.sleep(3)
        scene.create("first", 1, "eu", every_s=2)
        scene.create("second", 1, "eu", every_s=40)
        assert (scene.ran("first"), scene.ran("second")) == ({"paris": 1}, {})
        scene.cluster.sleep(8)
        assert scene.ran("second") == {"ohio": 1}


def stand_still(m, scene):
    for task in m.work(under="/Docs"):
        with task:
            scene.note("paris", task)
        time.sleep(1_000)


def test_a_claim_by_hand_does_not_wait_for_the_tasks_region():
    with regional() as scene:
        scene.cluster.start("paris", lambda m: stand_still(m, scene))
        scene.create("first", 1, "eu", every_s=3)
        (task,) = scene.create("second", 1, "eu", every_s=1)
        assert scene.on["ohio"].ask("ready", claim=True, under="/Docs")["id"] == task.id
