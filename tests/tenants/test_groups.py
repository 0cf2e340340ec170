import asyncio
import time

import pytest

from tests.tenants.service import NODES, Refused, service


def workers(app):
    return app.m.ask("worker_list")


def batches(app, **sizes):
    """Create a swarm for each name, with that many tasks whose input is the name."""
    tasks = {}
    for name, size in sizes.items():
        swarm = app.m.create(name, kind="swarm", under="/App")
        tasks[name] = [app.m.create("Job", under=swarm, input=name) for _ in range(size)]
    return tasks


@pytest.mark.parametrize(("status", "has_tenants"), [(401, True), (429, True), (401, False)])
@pytest.mark.full
def test_one_customers_failures_pause_only_that_customer(status, has_tenants):
    calls = []
    waits = []
    done = set()
    is_broken = True

    async def handler(task):
        name, value = task.input
        if name == "bad" and is_broken:
            calls.append(time.time())
            raise Refused(status)
        if name == "bad":
            done.add(value)
        else:
            waits.append(time.time() - value)

    with service(has_tenants=has_tenants) as app:
        for name in ("bad", "good"):
            app.m.create(name, kind="swarm", under="/App")
        for number in range(30):
            app.m.create("Job", under="/App/bad", input=["bad", number])
        app.serve(handler, jobs=4)
        for _ in range(9):
            app.sleep(10)
            app.m.create("Job", under="/App/good", input=["good", time.time()])
        app.sleep(2)
        assert len(waits) == 9 and max(waits) < 1
        assert sum(at > time.time() - 60 for at in calls) <= 3
        [worker] = workers(app)
        assert [it.split("/")[-1] for it in worker["paused_groups"]] == ["bad"]
        assert (worker["state"] == "paused") != has_tenants
        is_broken = False
        app.until(lambda: len(done) == 30, 120)
        app.sleep(11)
        assert (workers(app)[0]["state"], workers(app)[0]["paused_groups"]) == ("idle", [])


@pytest.mark.slow
def test_a_paused_group_without_tasks_is_forgotten_once_others_succeed():
    async def handler(task):
        if task.input == "bad":
            raise Refused(401)

    with service(has_tenants=False) as app:
        batch = app.m.create("Batch", kind="swarm", under="/App")
        for _ in range(25):
            app.m.create("Job", under=batch, input="bad")
        app.serve(handler, jobs=2)
        app.until(lambda: workers(app) and workers(app)[0]["state"] == "paused", 20)
        app.m.archive(batch)
        app.m.result(app.m.create("Job", under="/App", input="good"), 5)
        app.until(lambda: workers(app)[0]["state"] == "idle", 100)


@pytest.mark.slow
def test_five_broken_customers_delay_a_sound_one_only_once():
    waits = []

    async def handler(task):
        if task.input[0] != "good":
            raise Refused(401)
        waits.append(time.time() - task.input[1])

    with service(running=2) as app:
        for number in range(5):
            app.add(f"bad{number}", 8)
        app.serve(handler, jobs=4)
        for _ in range(6):
            app.sleep(20)
            app.m.create("Job", under="/App", tenant="good", input=["good", time.time()])
        app.until(lambda: len(waits) == 6, 31)
    assert max(waits) <= 31 and max(waits[2:]) <= 1


@pytest.mark.slow
def test_an_outage_pauses_the_whole_loop_and_fails_no_task():
    calls = []
    done = set()
    is_down = True

    async def handler(task):
        if is_down:
            calls.append(time.time())
            raise ConnectionError("the provider is down")
        done.add(task.id)

    with service() as app:
        for number in range(30):
            app.add(f"c{number}", 2)
        app.serve(handler, jobs=4)
        app.sleep(150)
        assert len(calls) <= 20
        assert workers(app)[0]["state"] == "paused"
        is_down = False
        app.until(lambda: len(done) == 60, 120)


@pytest.mark.slow
def test_the_holder_of_a_lock_waits_out_an_outage():
    calls = []
    is_down = True

    async def handler(task):
        calls.append(task.input[1])
        if is_down:
            raise ConnectionError("the provider is down")

    with service() as app:
        app.add("acme", 25, lock="doc")
        app.serve(handler, jobs=2)
        app.sleep(200)
        assert set(calls) == {0}
        is_down = False
        app.until(lambda: 24 in calls, 60)
    assert calls[-25:] == list(range(25))


@pytest.mark.slow
def test_a_broken_worker_leaves_all_tenants_to_the_sound_ones():
    calls = []
    done = set()

    async def sound(task):
        await asyncio.sleep(4)
        done.add(task.id)

    async def broken(task):
        calls.append(task.id)
        raise ImportError("no module named provider")

    with service(NODES[:2], running=2) as app:
        for number in range(25):
            app.add(f"c{number}", 2)
        app.serve(sound, jobs=4, nodes="a")
        app.serve(broken, jobs=4, nodes="b")
        app.until(lambda: len(done) == 50, 200)
    assert len(calls) <= 14


@pytest.mark.parametrize("broken_node", ["a", "b"])
@pytest.mark.full
def test_a_worker_that_has_paused_one_swarm_is_still_left_the_tasks_of_another(broken_node):
    done = set()

    async def sound(task):
        if task.input == "bad":
            raise Refused(401)
        await asyncio.sleep(20)
        done.add(task.input)

    async def broken(_task):
        raise ImportError("no module named provider")

    with service(NODES[:2], has_tenants=False) as app:
        batches(app, bad=30, good=0)
        app.serve(sound, jobs=1, nodes="a")
        app.until(lambda: workers(app) and workers(app)[0]["state"] == "paused", 20)
        app.sleep(10)
        for number in range(4):
            app.m.create("Job", under="/App/good", input=number, set={"max_retries": 2})
        app.serve(broken, jobs=4, under="/App/good", nodes=broken_node)
        app.until(lambda: len(done) == 4, 200)


@pytest.mark.full
def test_two_short_batches_outlast_an_outage_as_one_backlog():
    done = set()

    async def handler(task):
        if time.time() < over_s:
            raise Refused(401)
        done.add(task.id)

    with service(has_tenants=False) as app:
        batches(app, first=15, second=15)
        over_s = time.time() + 300
        app.serve(handler, jobs=4)
        app.until(lambda: len(done) == 30, 400)


@pytest.mark.full
def test_a_short_batch_of_bad_inputs_does_not_wait_for_a_long_sound_one():
    async def handler(task):
        if task.input == "bad":
            raise Refused(401)
        await asyncio.sleep(8)

    with service(has_tenants=False) as app:
        tasks = batches(app, bad=5, good=150)
        app.serve(handler, jobs=4)
        # The three retries of a task wait about 100 s in all.
        app.until(lambda: {app.m.show(it)["stage"] for it in tasks["bad"]} == {"failed"}, 150)
        assert sum(app.m.show(it)["stage"] == "ready" for it in tasks["good"]) > 50
