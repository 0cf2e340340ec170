"""The side with a majority of the hosts does all the work, and the other side starts nothing."""

import asyncio
import time
from collections import Counter

import pytest

import mesh
from tests.majority.service import SWARM, jobs, service

pytestmark = pytest.mark.full


@pytest.mark.parametrize("fault", ["kill", "silent", "closed", "one-way"])
def test_the_majority_takes_over_and_repeats_only_the_step_that_was_running(fault):
    with service() as app:

        def handler(task, node):
            for name in ("one", "two", "three"):
                app.step(task, node, f"{task.title} {name}", 2)

        app.serve("abc", handler)
        app.add("a", "old")
        lost = app.first_call().node
        app.until(lambda: "old two" in app.began(), 5)
        match fault:
            case "kill":
                app.cluster.kill(lost)
            case "closed":
                app.cluster.partition(lost)
            case _:
                app.cut(lost, one_way=fault == "one-way")
        for node in (app.other(lost), *([] if fault == "kill" else [lost])):
            app.add(node, "hook", key="hook")
        app.until(lambda: {"old three", "hook three"} <= set(app.began()), 40)
        app.cluster.restart(lost) if fault == "kill" else app.cluster.heal()
        app.sleep(10)
        assert app.began(on=lost) == ["old one", "old two"]
        assert [what for what, count in Counter(app.began()).items() if count > 1] == ["old two"]
        assert not app.cluster.verdict().unfinished


def test_a_dead_hosts_task_is_taken_over_as_soon_as_by_default():
    def takeover_s(hosts):
        with service(hosts=hosts, beat_s=15) as app:
            app.serve("abc", app.one_step(20), jobs=1)
            app.sleep(40)
            app.add("a", "job")
            app.cluster.kill(app.first_call().node)
            app.until(lambda: len(app.calls) == 2, 90)
            return app.calls[1].began_s - app.calls[0].began_s

    assert takeover_s("abc") <= takeover_s("") + 2


def test_an_async_step_is_cancelled_before_the_takeover_even_with_quick_heartbeats():
    with service(beat_s=1) as app:
        for node in "abc":

            async def program(m, node=node):
                async def effect():
                    with app.calling("long", node):
                        await asyncio.sleep(300)

                async def handler(task):
                    await task.step("long", effect)

                await m.serve(handler, under=SWARM, replay=True)

            app.cluster.start(node, program)
        app.sleep(20)
        app.add("a", "job")
        first = app.first_call()
        app.cut(first.node, one_way=True)
        app.until(lambda: len(app.calls) == 2, 30)
        assert first.ended_s < first.began_s + 14 < app.calls[1].began_s


def test_a_synchronous_step_may_outlast_the_takeover_but_no_further_step_follows_it():
    with service() as app:

        def handler(task, node):
            app.step(task, node, "long", 35)
            app.step(task, node, "next", 1)

        app.serve("abc", handler)
        app.add("a", "job")
        lost = app.first_call().node
        app.cut(lost)
        app.until(lambda: len(app.calls) == 2, 30)
        app.cluster.heal()
        app.until(lambda: "next" in app.began(), 45)
        assert (app.began(on=lost), app.began()) == (["long"], ["long", "long", "next"])


def test_a_run_outlasts_a_short_loss_of_the_majority():
    with service() as app:
        app.serve("a", lambda task, node: [app.step(task, node, it, 1) for it in "xy"])
        (task,) = app.add("a", "job")
        app.first_call()
        app.cluster.partition("a")
        app.sleep(2)
        assert app.began() == ["x"]
        app.cluster.heal()
        app.on("a").result(task, 10)
        assert app.began() == ["x", "y"]
        assert app.on("a").ask("show", node=task.id)["usage"]["runs"] == 1


@pytest.mark.parametrize(
    ("nodes", "hosts", "side", "working"),
    [
        pytest.param("ab", "ab", "a", "", id="two hosts"),
        pytest.param("ab", "a", "a", "a", id="a primary"),
        pytest.param("abcd", "abcd", "ab", "", id="an even split"),
        pytest.param("axybc", "abc", "axy", "c", id="other machines do not count"),
    ],
)
def test_only_a_side_with_more_than_half_of_the_hosts_works(nodes, hosts, side, working):
    with service(nodes, hosts) as app:
        app.serve(nodes, app.one_step(1))
        app.cluster.partition(list(side))
        ends = (nodes[0], nodes[-1])
        for node in ends:
            app.add(node, node)
        app.sleep(12)
        assert app.began() == list(working)
        app.cluster.heal()
        app.until(lambda: sorted(app.began()) == sorted(ends), 15)


def test_two_hosts_that_meet_only_at_the_third_work_while_it_lives():
    with service("hab") as app:
        app.cluster.unlink("a", "b")
        app.serve("ab", app.one_step(3))
        app.add("h", *jobs("job", 12))
        app.sleep(4)
        app.cluster.kill("h")
        app.sleep(1)
        before = app.began()
        app.sleep(40)
        assert app.began() == before
        app.cluster.restart("h")
        app.until(lambda: len(set(app.began())) == 12, 60)
        assert sorted(app.began()) == sorted(jobs("job", 12))


def test_the_last_host_goes_on_only_after_a_person_has_forgotten_the_others():
    with service(alert_after="10s") as app:
        app.serve("a", app.one_step(1))
        for node in "bc":
            app.cluster.kill(node)
        m = app.on("a")
        (task,) = app.add("a", "job")
        app.sleep(2)
        wait = m.ask("show", node=task.id)["wait"]
        assert (wait["code"], wait["needs_person"]) == ("apart", False)
        assert "1 of 3 hosts" in wait["message"]
        assert "no link to b, c" in wait["message"]
        app.sleep(12)
        wait = m.ask("show", node=task.id)["wait"]
        assert wait["needs_person"]
        for hosts in (["a"], []):
            with pytest.raises(mesh.Precondition, match="no link to b, c"):
                m.set_majority(SWARM, hosts)
        *forgetting, naming = wait["hint"].partition("runs: ")[2].split(" && ")
        for command in forgetting:
            m.ask("forget", peer=command.split()[2], everywhere=True)
        app.sleep(3)
        assert not app.calls
        m.set_majority(naming.split()[2], naming.split()[-1].split(","))
        app.until(lambda: app.calls, 5)


def test_with_when_apart_continue_every_side_works():
    with service() as app:
        app.on("a").update(SWARM, set={"when_apart": "continue"})
        app.serve("c", app.one_step(1))
        app.cluster.partition("c")
        app.sleep(8)
        app.add("c", "job")
        app.until(lambda: app.calls, 3)


def test_the_nearest_list_decides_and_a_move_changes_it():
    with service() as app:
        m = app.on("a")
        m.set_majority(m.create("Local", kind="swarm", under=SWARM), ["c"])
        m.create("Plain", kind="swarm", under=SWARM)
        app.serve("c", app.one_step(1))
        app.cluster.partition("c")
        app.add("c", "local", under=f"{SWARM}/Local")
        (plain,) = app.add("c", "plain", under=f"{SWARM}/Plain")
        app.sleep(8)
        assert app.began() == ["local"]
        app.on("c").ask("move", node=plain.id, under=f"{SWARM}/Local")
        app.until(lambda: app.began() == ["local", "plain"], 3)


def test_a_block_of_work_is_stopped_like_a_handler():
    with service() as app:

        def program(m):
            for claim in m.work(under=SWARM):
                with claim as task:
                    for name in "xy":
                        app.step(task, "c", name, 1)

        app.cluster.start("c", program)
        app.add("a", "job")
        app.first_call()
        app.cut("c")
        app.sleep(15)
        assert app.began() == ["x"]
        assert app.on("c").show(f"{SWARM}/job").stage == "ready"
        app.cluster.heal()
        app.until(lambda: app.began() == ["x", "y"], 15)


def test_a_command_worker_gets_no_claim_that_the_majority_has_not_stored():
    """The response to its first request is lost, so its second would return that claim."""
    with service() as app:
        app.add("c", "job")
        app.cluster.converge()
        app.cut("c")

        async def ask_twice():
            async with app.cluster.connect("c", session="job") as m:
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(m.ask("worker_claim", under=SWARM), 1)
                assert (await m.show(f"{SWARM}/job")).stage == "running"
                return await m.ask("worker_claim", under=SWARM, seconds=0)

        assert asyncio.run(ask_twice())["task"] is None


@pytest.mark.slow
def test_in_a_large_mesh_workers_keep_links_to_the_hosts():
    nodes = "abcdefghijklmnopqrstuvwx"
    with service(nodes, "abc", beat_s=15) as app:
        workers = nodes[-8:]
        app.serve(workers, app.one_step(5), jobs=1)
        app.sleep(90)
        app.cluster.kill("b")
        began_s = time.time()
        app.add("a", *jobs("job", 40))
        app.until(lambda: len(app.calls) == 40, 60)
        assert {call.node for call in app.calls if call.began_s > began_s} == set(workers)


def test_a_task_that_waits_for_a_job_does_not_begin_after_the_cut():
    """A run that has lingered takes back the job for which the next task is then claimed."""
    with service() as app:

        def handler(task, node):
            if task.title == "long":
                task.receive(timeout=2)
            app.step(task, node, task.title, 60 if task.title == "long" else 1)

        app.serve("a", handler, jobs=1, linger=10)
        app.add("a", "long")
        app.first_call()
        (waiting,) = app.add("a", "next")
        app.sleep(1)
        assert app.on("a").show(waiting)["stage"] == "running"
        app.cluster.partition("a")
        app.serve("b", handler)
        app.sleep(90)
        assert [call.node for call in app.calls if call.what == "next"] == ["b"]
