"""Under default settings, a short split repeats only what was running, and delays little else."""

import time

import pytest

from tests.regions.scene import TWO, regional

FOUR = {"paris": "eu", "rome": "eu", "ohio": "us", "utah": "us"}
#: A task outlasts the time in which a cut is noticed.
TASK_S = 10


def cut_while_busy(scene, count=16, region=None, *, nodes=TWO, **fields):
    scene.serve(*nodes, jobs=1)
    scene.cluster.sleep("10s")
    tasks = scene.create("old", count, region, input=TASK_S, **fields)
    scene.cluster.sleep("3s")
    scene.cluster.partition("eu", "us")
    return tasks


def open_tasks(scene, tasks):
    return [task for task in tasks if scene.m.show(task)["stage"] != "done"]


def test_a_short_split_repeats_nothing_and_why_names_the_wait():
    with regional() as scene:
        tasks = cut_while_busy(scene)
        scene.cluster.sleep("2m")
        assert scene.ran("old").keys() == {"paris", "ohio"}
        assert scene.ran("old").total() == len(tasks)
        ready = [it for it in open_tasks(scene, tasks) if scene.m.show(it)["stage"] == "ready"]
        assert "is left to ohio" in str(scene.m.ask("why", node=ready[0].id))
        assert not scene.m.show(ready[0])["wait"]["needs_person"]
        assert scene.m.claim(ready[0]), "a claim by a command does not wait"


@pytest.mark.full
def test_with_peers_a_short_split_repeats_only_what_was_running():
    with regional(FOUR) as scene:
        cut_while_busy(scene, 20, nodes=FOUR)
        running = set(scene.starts["old"])
        scene.cluster.sleep("90s")
        assert {task for task, nodes in scene.starts["old"].items() if nodes[1:]} == running


@pytest.mark.full
def test_a_machine_that_stays_alone_finishes_everything_and_no_loop_ends_before():
    with regional() as scene:
        tasks = cut_while_busy(scene, 8)
        began_s = time.time()
        scene.m.serve(lambda _: None, under="/Docs", until_empty=True)
        assert not open_tasks(scene, tasks)
        assert 340 < time.time() - began_s < 420
        waits = scene.cluster.verdict().waited.values()
        assert all(("is left to" in it.reason) == (it.seconds > 300) for it in waits)


@pytest.mark.full
@pytest.mark.parametrize("fields", [{"priority": 1}, {"expires_after": "5m"}], ids=str)
def test_a_task_that_cannot_afford_the_wait_starts_on_both_sides(fields):
    with regional() as scene:
        cut_while_busy(scene, 6, **fields)
        scene.cluster.sleep("70s")
        assert scene.ran("old")["ohio+paris"] + scene.ran("old")["paris+ohio"] == 4


@pytest.mark.full
def test_tasks_that_are_created_once_the_cut_is_noticed_do_not_wait():
    with regional() as scene:
        cut_while_busy(scene, 2)
        scene.cluster.sleep("6s")
        scene.create("new", 8)
        scene.cluster.sleep("20s")
        assert scene.ran("new") == {"paris": 8}


@pytest.mark.full
def test_a_region_runs_its_own_tasks_and_the_other_leaves_them():
    with regional() as scene:
        tasks = cut_while_busy(scene, 8, "eu")
        helped = scene.ran("old")["ohio"]
        scene.cluster.sleep("100s")
        assert scene.ran("old") == {"paris": len(tasks) - helped, "ohio": helped}


@pytest.mark.full
def test_nothing_is_left_to_a_machine_whose_workers_would_not_take_it():
    with regional() as scene:
        scene.serve("ohio", under="/Docs/us")
        scene.create("theirs", 2, "us", input=60)
        scene.cluster.sleep("2s")
        tasks = cut_while_busy(scene, 8, nodes=["paris"])
        scene.cluster.sleep("90s")
        assert not open_tasks(scene, tasks)


@pytest.mark.full
def test_the_share_of_a_killed_machine_waits_only_as_long_as_its_claims():
    with regional({"paris": "", "ohio": ""}) as scene:
        scene.serve("paris", "ohio", jobs=1)
        scene.cluster.sleep("10s")
        tasks = scene.create("old", 8, input=5)
        scene.cluster.sleep("3s")
        scene.cluster.kill("ohio")
        scene.cluster.sleep("110s")
        assert not open_tasks(scene, tasks)


@pytest.mark.full
def test_a_task_that_has_failed_since_the_cut_is_tried_again_without_the_wait():
    failed = set()

    def fail_once(_, task):
        if task.id not in failed:
            failed.add(task.id)
            time.sleep(TASK_S)
            raise RuntimeError("the provider is busy")

    with regional() as scene:
        scene.serve("paris", handler=fail_once, jobs=6)
        scene.cluster.sleep("10s")
        tasks = scene.create("old", 6, max_retries=2)
        scene.cluster.sleep("1s")
        scene.serve("ohio")
        scene.cluster.sleep("3s")
        scene.cluster.partition("eu", "us")
        scene.cluster.sleep("2m")
        assert not open_tasks(scene, tasks)


@pytest.mark.full
def test_a_partition_is_no_hang_up_for_either_side():
    with regional() as scene:
        scene.serve("paris", "ohio")
        scene.cluster.sleep("10s")
        scene.create("long", 4, input=60)
        scene.cluster.sleep("5s")
        scene.cluster.partition("eu", "us")
        scene.cluster.sleep("3m")
        assert scene.ran("long") == {"paris": 2, "ohio": 2}


@pytest.mark.full
@pytest.mark.parametrize("link", ["child", "dependency"])
def test_the_verdict_counts_a_task_that_waits_for_what_has_ended_beyond_the_cut(link):
    def wait_for_child(task):
        task.map("parts", [TASK_S], under="/Docs/us")

    with regional(fields={"when_apart": "share"}) as scene:
        scene.serve("ohio", under="/Docs/us")
        scene.cluster.start("paris", lambda m: m.serve(wait_for_child, under="/Docs/eu"))
        scene.cluster.sleep("15s")
        after = scene.create("first", 1, "us", input=TASK_S) if link == "dependency" else []
        scene.m.create("Tides", under="/Docs/eu", after=after)
        scene.cluster.sleep("5s")
        scene.cluster.partition("eu", "us")
        scene.cluster.sleep("2m", leap=True)
        scene.cluster.heal()
        wait = scene.cluster.verdict().waited["/test/Docs/eu/Tides"]
        assert wait.seconds > 80
        assert link == "dependency" or "has ended on ohio" in wait.reason
