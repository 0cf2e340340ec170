"""`share_by=region`: who starts which task while machines are apart, by the handlers' ledger."""

import logging
import time
from datetime import UTC, datetime
from random import Random

import pytest

from tests.regions.scene import BY_REGION, THREE, TWO, regional
from tests.tiers import tiered

pytestmark = pytest.mark.full


def after(seconds):
    return datetime.fromtimestamp(time.time() + seconds, UTC)


def wait_as_told(m, task):
    match task.input:
        case "sleep":
            task.sleep(30)
        case "receive":
            task.receive()
        case "confirm":
            task.confirm("Go?")


def settle(scene):
    """Let the workers' shares become known, and leave no write on its way."""
    scene.cluster.sleep(7)
    scene.cluster.converge()


def test_each_kind_of_task_in_a_split_of_two_regions():
    with regional(TWO, BY_REGION) as scene:
        cluster = scene.cluster
        scene.serve("paris", handler=wait_as_told, skills=[], jobs=4)
        scene.serve("ohio", handler=wait_as_told, skills=["gpu"], jobs=4)
        settle(scene)
        scene.create("sleeping", 3, "eu", input="sleep")
        near = scene.create("sent in eu", 2, "eu", input="receive")
        far = scene.create("sent in us", 2, "eu", input="receive")
        asked = scene.create("answered on both sides", 2, "eu", input="confirm")
        scene.create("no region", 8, not_before=after(30))
        scene.create("gpu", 3, "eu", not_before=after(30), skills="gpu")
        (moved,) = scene.create("moved", 1, "eu", not_before=after(30))
        cluster.sleep(3)
        running = scene.create("running", 6, "eu", input=20, every_s=0.5)
        for title, under in (("cron", "/Docs"), ("cron of eu", "/Docs/eu")):
            scene.on["ohio"].schedule("* * * * *", title, key=title, under=under, overlap=False)
        cluster.sleep(1)
        cluster.link("eu", "us", silent=True)
        cluster.sleep(10)
        for m, tasks in ((scene.on["paris"], near), (scene.on["ohio"], far)):
            for task in tasks:
                m.send(task, 1)
            for task in asked:
                m.answer(task, "yes")
            m.create("same key", under="/Docs/eu", key="order 1")
        scene.on["ohio"].update(moved, set={"region": "us"})
        scene.create("created in us", 2, "eu", on="ohio")
        cluster.sleep("5m", leap=True)

        assert scene.ran("running") == {"paris": 4, "ohio": 2}
        assert scene.ran("sleeping") == {"paris": 3}
        assert scene.ran("sent in eu") == scene.ran("answered on both sides") == {"paris": 2}
        assert not scene.ran("sent in us")
        assert set(scene.ran("no region")) == set(TWO) and scene.ran("no region").total() == 8
        assert scene.ran("gpu") == {"ohio": 3}
        assert scene.ran("created in us") == {"ohio": 2}
        assert scene.ran("cron") in ({"paris": 5}, {"ohio": 5})
        assert scene.ran("cron of eu") == {"paris": 5}
        cluster.heal()
        cluster.sleep(20)
        assert scene.ran("sent in us").total() == 2
        assert {scene.m.show(task).stage for task in running} == {"done"}
        twice = {title for title in scene.starts if any("+" in it for it in scene.ran(title))}
        assert twice == {"same key", "moved"}
        verdict = cluster.verdict()
        causes = [calls[-1].cause for calls in verdict.repeated.values()]
        assert causes == 2 * ["partition_with_share_by_region"]
        assert "2 in spite of share_by=region" in str(verdict)


@pytest.mark.parametrize("skew", tiered(["20s", "-20s"], quick=0, full=1))
def test_a_schedule_runs_once_although_the_sides_clocks_differ(skew):
    with regional(TWO, BY_REGION) as scene:
        scene.cluster.skew("ohio", skew)
        scene.serve(*TWO)
        scene.m.schedule("* * * * *", "cron", key="cron", under="/Docs")
        settle(scene)
        scene.cluster.partition("eu", "us")
        scene.cluster.sleep(140)
        assert scene.ran("cron") in ({"paris": 2}, {"ohio": 2})


def test_a_side_takes_its_oldest_tasks_first():
    with regional(TWO, BY_REGION) as scene:
        scene.serve(*TWO, jobs=1)
        settle(scene)
        # A machine that has claimed a task also has a share of the whole backlog, by hash.
        for region in TWO.values():
            scene.create("first", 1, region, every_s=2)
        tasks = scene.create("backlog", 12, "eu", not_before=after(70))
        scene.cluster.converge()
        scene.cluster.partition("eu", "us")
        scene.cluster.sleep(90)
        assert list(scene.starts["backlog"]) == [task.id for task in tasks]


@pytest.mark.parametrize("cut", ["silent", "closed"])
@pytest.mark.parametrize("nodes", [TWO, THREE], ids=["two", "three"])
def test_a_claim_that_the_owner_cannot_have_heard_of_is_given_back(nodes, cut):
    with regional(nodes, BY_REGION) as scene:
        scene.serve(*nodes, jobs=1)
        settle(scene)
        scene.create("long", 1, "eu", input=12, every_s=1)
        # These fall due in the first second of the cut, before any node can have noticed it.
        scene.create("at the cut", 3, "eu", not_before=after(3))
        scene.cluster.sleep(2.5)
        others = [name for name in nodes if name != "paris"]
        if cut == "silent":
            scene.cluster.link("eu", others, silent=True)
        else:
            scene.cluster.partition("eu", others)
        scene.cluster.sleep(25)
        assert scene.ran("at the cut") == {"paris": 3}


@pytest.mark.parametrize("busy_s", [4.5, 10], ids=["before it is noticed", "afterwards"])
def test_a_run_that_began_in_a_cut_outlasts_a_claim_that_was_given_back(busy_s):
    with regional(TWO, BY_REGION) as scene:
        cluster = scene.cluster
        scene.serve(*TWO, jobs=1)
        settle(scene)
        # Europe's only job is busy, so America claims the task first.
        scene.create("busy", 1, "eu", input=busy_s, every_s=1)
        (task,) = scene.create("at the cut", 1, "eu", input=30, not_before=after(3))
        cluster.sleep(2.9)
        cluster.link("eu", "us", silent=True)
        cluster.sleep(20)
        assert scene.ran("at the cut") == {"paris": 1}
        cluster.heal()
        cluster.sleep(30)
        shown = scene.m.show(task)
        assert shown["attempts"][0]["by"].endswith("ohio")
        assert {(it["outcome"], it["cause"]) for it in shown["attempts"][:-1]} == {
            ("released", "split")
        }
        assert not scene.m.ask("report")["duplicates"]
        assert (scene.ran("at the cut"), shown.stage) == ({"paris": 1}, "done")
        assert not cluster.verdict().repeated


@pytest.mark.parametrize("cut", tiered(["silent", "closed"], quick=0, full=1))
def test_a_link_that_keeps_failing_repeats_no_task_and_uses_no_retry(cut):
    random = Random(5)
    with regional(TWO, BY_REGION) as scene:
        cluster = scene.cluster
        scene.serve(*TWO)
        settle(scene)
        tasks = scene.create("backlog", 30, "eu", input=9, max_retries=0)
        for _ in range(8):
            cluster.sleep(random.uniform(2, 9))
            if cut == "silent":
                cluster.link("eu", "us", silent=True)
            else:
                cluster.partition("eu", "us")
            cluster.sleep(random.uniform(1, 9))
            cluster.heal()
        cluster.sleep(70)
        assert set(scene.ran("backlog")) == set(TWO)
        assert {scene.m.show(task).stage for task in tasks} == {"done"}


def test_a_cut_inside_a_region_divides_its_tasks_among_its_machines():
    with regional({**TWO, "lyon": "eu"}, BY_REGION) as scene:
        scene.serve(*scene.regions)
        settle(scene)
        scene.create("inside", 12, "eu", not_before=after(10))
        scene.cluster.converge()
        scene.cluster.partition("paris", "lyon", "ohio")
        scene.cluster.sleep(25)
        assert set(scene.ran("inside")) == {"paris", "lyon"} and scene.ran("inside").total() == 12


def test_a_machine_that_restarts_in_another_region_while_apart_keeps_its_old_tasks():
    with regional(TWO, BY_REGION) as scene:
        scene.serve(*TWO)
        settle(scene)
        for region in TWO.values():
            scene.create(region, 4, region, not_before=after(25))
        scene.cluster.converge()
        scene.cluster.partition("paris", "ohio")
        scene.cluster.sleep(10)
        scene.cluster.kill("ohio")
        scene.cluster._regions["ohio"] = "eu"
        scene.cluster.restart("ohio")
        scene.cluster.sleep(90)
        assert (scene.ran("eu"), scene.ran("us")) == ({"paris": 4}, {"ohio": 4})


def test_after_a_pruning_a_dead_regions_tasks_wait_until_a_person_forgets_it():
    with regional(TWO, BY_REGION) as scene:
        scene.serve(*TWO)
        scene.create("old", 2, "eu")
        settle(scene)
        assert scene.m.ask("prune", older_than="0s", yes=True)["done"]
        settle(scene)
        task, *_ = scene.create("us", 6, "us", not_before=after(10))
        scene.create("eu", 6, "eu", not_before=after(10))
        scene.cluster.converge()
        scene.cluster.kill("ohio")
        scene.cluster.sleep(20)
        assert not scene.m.show(task)["wait"]["needs_person"]
        scene.cluster.skew("paris", "31m")
        scene.cluster.sleep(1)
        wait = scene.m.show(task)["wait"]
        assert wait["needs_person"] and "mesh forget ohio --everywhere" in wait["hint"]
        assert (scene.ran("eu"), scene.ran("us")) == ({"paris": 6}, {})
        scene.m.ask("forget", peer="ohio", everywhere=True)
        scene.cluster.sleep(55)
        assert scene.ran("us") == {"paris": 6}


@pytest.mark.parametrize("lost", tiered(["paris", "hub"], quick=0, full=1))
def test_around_a_hub_each_region_keeps_its_tasks(lost):
    with regional({"hub": "", **TWO}, BY_REGION) as scene:
        scene.cluster.unlink("paris", "ohio")
        scene.serve(*TWO)
        scene.cluster.sleep(35)
        scene.create("burst", 12, "eu", input=2)
        scene.cluster.sleep(15)
        assert set(scene.ran("burst")) == set(TWO) and scene.ran("burst").total() == 12
        for region in TWO.values():
            scene.create(region, 6, region, not_before=after(8))
        scene.cluster.sleep(2)
        scene.cluster.partition(lost)
        scene.cluster.sleep(45)
        assert (scene.ran("eu"), scene.ran("us")) == ({"paris": 6}, {"ohio": 6})


def test_setting_the_field_says_what_else_it_needs(caplog):
    def warnings_of(call, *arguments, **options):
        caplog.clear()
        with caplog.at_level(logging.WARNING, "mesh"):
            call(*arguments, **options)
        return caplog.text

    by_region = {"share_by": "region"}
    with regional() as scene:
        m = scene.m
        assert "--set when_apart=share" in warnings_of(m.update, "/Docs", set=by_region)
        assert not warnings_of(m.update, "/Docs", set={"when_apart": "share"})
        assert not warnings_of(m.create, "Part", kind="swarm", under="/Docs", set=by_region)
        assert not warnings_of(m.create, "Both", kind="swarm", set=BY_REGION)
        assert "machine, region" in warnings_of(m.update, "/Both", set={"share_by": "skills"})
