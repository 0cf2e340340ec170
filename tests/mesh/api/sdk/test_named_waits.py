"""Waits with `name=`, and the warning for an unnamed sleep that has got another's deadline."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest

import mesh
from mesh.testing import Cluster
from tests.mesh.api.sdk.waiter import Waiter

pytestmark = pytest.mark.integration
FAR = datetime(2090, 1, 1, tzinfo=UTC)


@pytest.fixture(scope="module")
def cluster():
    with Cluster(["a"]) as running:
        yield running


@pytest.fixture(scope="module")
def node_home(cluster):
    return cluster.home("a")


@pytest.fixture
def waiter(cluster, m):
    return Waiter(cluster, m)


def test_a_named_sleep_keeps_its_deadline_when_an_earlier_one_is_removed(waiter):
    async def before(task):
        await task.sleep("1d", name="tips")
        await after(task)

    async def after(task):
        await task.sleep("30d", name="trial")

    waiter.run(before)
    waiter.wait(days=1)
    waiter.run(after)
    assert waiter.why == "sleeps for 30 days"


def test_a_named_receive_keeps_its_message_when_an_earlier_one_is_inserted(waiter):
    async def before(task):
        payment = await task.receive(name="payment")
        await task.sleep("1h")
        return payment

    async def after(task):
        return [await task.receive(0, name="coupon"), await before(task)]

    waiter.send("paid")
    waiter.run(before)
    waiter.wait(hours=1)
    waiter.run(after)
    assert waiter.outcome == ([None, "paid"], [])


def test_a_name_is_numbered_and_shown_like_that_of_a_step(m, waiter):
    def handler(task):
        for _ in range(2):
            task.sleep(0, name="month")
        task.receive(0, name="month")

    m.serve(handler, under=waiter.swarm, replay=True, until_empty=True)
    assert [it["name"] for it in waiter.shown["steps"]] == ["month", "month (2)", "month"]


@pytest.mark.parametrize(("name", "left"), [("sleep", "48 hours"), ("trial", "3 days")])
def test_a_new_name_is_a_new_wait(m, waiter, name, left):
    waiter.run(lambda task: task.sleep("3d"))
    waiter.wait(days=1)
    m.ask("defer", node=waiter.task.id, until="now")
    waiter.run(lambda task: task.sleep("3d", name=name))
    assert waiter.why == f"sleeps for {left}"


def test_parallel_branches_wait_under_their_own_names(waiter):
    async def handler(task):
        async def branch(hours):
            await task.sleep(f"{hours}h", name=f"for {hours}")
            await task.step(f"act on {hours}", calls.append, hours)

        await asyncio.gather(branch(6), branch(3))

    calls = []
    for _ in range(3):
        waiter.run(handler)
        waiter.wait(hours=3)
    assert (calls, waiter.outcome) == ([3, 6], (None, []))


@pytest.mark.parametrize("name", ["", " ", 7])
@pytest.mark.parametrize("kind", ["sleep", "receive"])
def test_an_invalid_name_is_refused(waiter, kind, name):
    waiter.run(lambda task: getattr(task, kind)(0, name=name))
    with pytest.raises(mesh.TaskFailed, match=f"invalid name for task.{kind}"):
        waiter.m.result(waiter.task)


@pytest.mark.parametrize(
    ("first", "second", "name", "is_warned"),
    [
        ("1d", "30d", None, True),
        (FAR, FAR + timedelta(days=1), None, True),
        ("1d", FAR, None, True),
        ("1d", "24h", None, False),
        (FAR, FAR, None, False),
        (timedelta(days=1), timedelta(hours=23), None, False),
        ("1d", 5, None, False),
        ("1d", "30d", "trial", False),
    ],
)
def test_only_an_unnamed_sleep_with_another_text_or_time_is_warned_of(
    waiter, caplog, first, second, *, name, is_warned
):
    waiter.run(lambda task: task.sleep(first, name=name))
    until = waiter.shown["fields"]["not_before"]
    waiter.m.ask("defer", node=waiter.task.id, until="now")
    waiter.run(lambda task: task.sleep(second, name=name))
    assert waiter.shown["fields"]["not_before"] == until
    assert ("stored for another duration" in caplog.text) == is_warned


def test_a_worker_warns_once_of_the_finished_sleeps_that_others_have_got(m, waiter, caplog):
    def handler(task):
        for duration in durations:
            task.sleep(duration)

    durations = ["1h", "2h"]
    for _ in durations:
        waiter.run(lambda task: asyncio.gather(*map(task.sleep, durations)))
        waiter.wait(hours=1)
    durations = ["3h", "4h"]
    m.serve(handler, under=waiter.swarm, replay=True, until_empty=True)
    assert caplog.text.count("stored for another duration") == 1
    assert waiter.outcome == (None, [])
