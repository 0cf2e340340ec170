"""Progress between two setbacks keeps them from adding up."""

import time
from collections import Counter

import pytest

import mesh
from mesh.testing import Cluster, RehearsalFailed, rehearsals
from tests.mesh.api.sdk.waiter import Waiter

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def cluster():
    with Cluster(["a"]) as running:
        yield running


@pytest.fixture(scope="module")
def node_home(cluster):
    return cluster.home("a")


@pytest.fixture
def waiter(cluster, m):
    return Waiter(cluster, m, retries=1)


def flaky(calls):
    """Return a function whose first call with each argument fails."""

    def call(period):
        calls.append(period)
        if calls.count(period) == 1:
            raise ConnectionError("reset by peer")

    return call


def subscription(calls, periods=4):
    async def handler(task):
        for period in range(periods):
            await task.step(f"charge {period}", flaky(calls), period)
            await task.sleep("1h", name="period")

    return handler


def run_to_the_end(waiter, handler, **options):
    for _ in range(20):
        waiter.run(handler, patience=0, **options)
        if waiter.shown.stage != "waiting":
            break
        waiter.wait(hours=1)
    return waiter.shown.stage


def test_errors_with_progress_between_them_do_not_add_up(waiter):
    calls = []
    assert run_to_the_end(waiter, subscription(calls)) == "done"
    assert (calls, waiter.outcome) == ([0, 0, 1, 1, 2, 2, 3, 3], (None, []))


def test_a_renewal_does_not_wake_the_task(waiter):
    handler = subscription([])
    waiter.run(handler)
    waiter.wait(minutes=1)
    waiter.run(handler)
    assert (waiter.why, len(waiter.shown["attempts"])) == ("sleeps for 60 minutes", 2)


def test_they_add_up_on_request(waiter):
    assert run_to_the_end(waiter, subscription([]), renew_retries=False) == "failed"


def test_a_message_is_progress(waiter):
    async def handler(task):
        if is_down and is_down.pop():
            raise ConnectionError
        while True:
            await task.receive()

    is_down = []
    for _ in range(3):
        is_down.append(True)
        waiter.send("hello")
        waiter.run(handler)
        waiter.wait(minutes=1)
        waiter.run(handler)
        assert waiter.why == "waits for a message"


@pytest.mark.parametrize("renews", [True, False])
def test_a_backoff_after_each_failure_is_no_progress(waiter, renews):
    async def handler(task):
        for _ in calls:
            await task.sleep("1h", name="backoff")
        calls.append("pay")
        raise ConnectionError

    calls = []
    assert run_to_the_end(waiter, handler, renew_retries=renews) == "failed"
    assert len(calls) == 2


def test_a_step_that_keeps_failing_fails_the_task(waiter):
    async def handler(task):
        await task.step("welcome", int)
        await task.sleep("1h")
        await task.step("charge", int, "x")

    assert run_to_the_end(waiter, handler) == "failed"


@pytest.mark.parametrize(("sound", "requeues"), [([0, 1, 2], 0), ([0, 2], 1)])
def test_only_a_setback_leads_to_a_requeue(cluster, m, sound, requeues):
    def times_pending(**options):
        waiter = Waiter(cluster, m, retries=1)
        assert run_to_the_end(waiter, subscription(list(sound), 3), **options) == "done"
        return sum(it.get("value") == "pending" for it in m.ask("history", node=waiter.task.id))

    assert times_pending() == times_pending(renew_retries=False) + requeues


def test_an_invalid_option_is_refused(m):
    with pytest.raises(mesh.UsageError, match="invalid renew_retries: 'yes'"):
        m.work(renew_retries="yes")


@pytest.mark.full
def test_a_rehearsal_renews_the_retries_as_serve_does():
    next(rehearsals(subscription([], 5))).run()
    with pytest.raises(RehearsalFailed, match="reset by peer"):
        next(rehearsals(subscription([], 5), renew_retries=False)).run()


@pytest.mark.full
@pytest.mark.parametrize(("renews", "stage"), [(True, "done"), (False, "failed")])
def test_kills_with_progress_between_them_do_not_add_up(renews, stage):
    def charge(period):
        begun[period] += 1
        time.sleep(60 if begun[period] == 1 else 0)

    def handler(task):
        for period in range(6):
            task.step(f"charge {period}", charge, period)
            task.sleep(20, name="period")

    begun = Counter()
    with Cluster(["a"], virtual=True, seed=1) as cluster:
        with cluster.connect("a") as m:
            task = m.create("Customer", retries=1).id
        cluster.start("a", lambda m: m.serve(handler, under="/", replay=True, renew_retries=renews))
        for _ in range(7):
            cluster.sleep(50)
            cluster.kill("a")
            cluster.restart("a")
        with cluster.connect("a") as m:
            assert m.show(task).stage == stage


@pytest.mark.full
def test_a_renewal_across_a_partition_does_not_lift_a_cancellation():
    calls = []
    with (
        Cluster(["a", "b"], virtual=True, seed=1) as cluster,
        cluster.connect("a") as a,
        cluster.connect("b") as b,
    ):
        task = a.create("Customer").id
        cluster.converge()
        cluster.partition("a", "b")
        b.cancel(task)
        cluster.sleep(1)
        cluster.start("a", lambda m: m.serve(subscription(calls), under="/"))
        cluster.sleep("2m")
        assert calls == [0, 0]
        cluster.heal()
        cluster.sleep("2h", leap=True)
        assert (a.show(task).stage, b.show(task).stage) == ("cancelled", "cancelled")
        assert calls == [0, 0]


@pytest.mark.full
def test_an_exclusive_task_is_renewed():
    calls = []
    with Cluster(["a"], virtual=True, seed=1) as cluster, cluster.connect("a") as m:
        m.ask("voters_add", who="a")
        swarm = m.create("Payments", kind="swarm", set={"exclusive": "always"})
        task = m.create("Customer", under=swarm, retries=1).id
        cluster.start("a", lambda m: m.serve(subscription(calls, 3), under="/"))
        cluster.sleep("4h", leap=True)
        assert (m.show(task).stage, calls) == ("done", [0, 0, 1, 1, 2, 2])
