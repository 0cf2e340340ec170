"""`Cluster.stop` ends a node's programs as SIGTERM would."""

import threading
import time

import anyio
import pytest

from mesh.core.errors import Conflict, Precondition
from mesh.testing import Cluster
from tests.mesh.testing.starting import start
from tests.waiting import wait_until

pytestmark = pytest.mark.full


def worker(kind, seen, **options):
    """Return a program whose step lasts as many seconds as its task's input says."""

    def pay(task):
        seen.append(f"{task.title} began")
        time.sleep(task.input)
        seen.append(f"{task.title} paid")

    async def pay_async(task):
        seen.append(f"{task.title} began")
        await anyio.sleep(task.input)
        seen.append(f"{task.title} paid")

    async def handle(task):
        await task.step("pay", lambda: pay_async(task))

    def program(m):
        try:
            m.serve(lambda task: task.step("pay", lambda: pay(task)), under="/", **options)
        except SystemExit as error:
            seen.append(f"exit {error.code}")
            raise

    async def async_program(m):
        try:
            await m.serve(handle, under="/", **options)
        except SystemExit as error:
            seen.append(f"exit {error.code}")
            raise

    return program if kind == "synchronous" else async_program


@pytest.mark.parametrize("kind", ["synchronous", "asyncio", "trio"])
def test_a_stop_gives_the_grace_takes_no_new_task_and_releases_the_rest(kind):
    seen = []
    with Cluster(["a"], virtual=True) as cluster, cluster.connect("a") as m:
        m.create("Short", input=10, priority=0)
        m.create("Long", input=100, priority=1, retries=0)
        m.create("Later", input=1, priority=2)
        start(cluster, "a", kind, worker(kind, seen, jobs=2))
        cluster.sleep(5)
        began_s = time.time()
        cluster.stop("a")
        assert time.time() - began_s == pytest.approx(25, abs=1)
        cluster.sleep("5m")
        assert sorted(seen) == ["Long began", "Short began", "Short paid", "exit 143"]
        cluster.restart("a")
        cluster.sleep("2m")
        verdict = cluster.verdict()
    assert (seen.count("Long began"), seen.count("Long paid")) == (2, 1)
    assert [it.cause for it in verdict.repeated.pop(("/test/Long", "pay"))] == [
        None,
        "interruption",
    ]
    assert (verdict.repeated, verdict.unfinished, verdict.real_s) == ({}, {}, 0)


def test_an_error_just_after_a_stop_uses_no_attempt_and_a_new_version_replaces_the_old():
    def old(task):
        time.sleep(5.5)
        raise ConnectionError("the client was closed")

    with Cluster(["a"], virtual=True) as cluster:
        with cluster.connect("a") as m:
            first = m.create("Order", retries=0)
            cluster.start("a", lambda m: m.serve(old, under="/", grace="25s"))
            cluster.sleep(5)
            cluster.stop("a")
            cluster.start("a", lambda m: m.serve(lambda task: "new", under="/"))
            assert m.result(first, timeout_s=60) == "new"
        cluster.kill("a")
        cluster.restart("a")
        with cluster.connect("a") as m:
            later = [m.create("Order", retries=0) for _ in range(4)]
            assert [m.result(it, timeout_s=60) for it in later] == ["new"] * 4


@pytest.mark.parametrize("kind", ["synchronous", "asyncio"])
def test_a_run_that_would_outlast_the_grace_is_released_between_its_steps(kind):
    def pay(number):
        paid.append(number)
        time.sleep(4)

    async def pay_async(number):
        paid.append(number)
        await anyio.sleep(4)

    def handle(task):
        for number in range(12):
            task.step(f"pay {number}", pay, number)

    async def handle_async(task):
        for number in range(12):
            await task.step(f"pay {number}", pay_async, number)

    def program(m):
        m.serve(handle if kind == "synchronous" else handle_async, under="/")

    paid = []
    with Cluster(["a"], virtual=True) as cluster, cluster.connect("a") as m:
        task = m.create("Order", retries=0)
        cluster.start("a", program)
        cluster.sleep(5)
        cluster.stop("a")
        assert m.show(task).stage == "ready"
        cluster.restart("a")
        m.result(task, timeout_s=120)
    assert paid == list(range(12))


def test_a_stop_spares_the_programs_of_other_nodes_and_the_claims_of_other_sessions():
    seen = []

    def loop(m):
        for task in m.work():
            with task:
                seen.append("began")
                time.sleep(100)
                seen.append("ended")

    with Cluster(["a", "b"], virtual=True) as cluster, cluster.connect("a") as m:
        mine = m.claim(m.create("Mine"))
        task = m.create("Order")
        cluster.start("a", loop)
        cluster.sleep(5)
        cluster.start("b", lambda m: m.serve(lambda task: "from b", under="/"))
        cluster.stop("a")
        assert m.result(task, timeout_s=60) == "from b"
        cluster.sleep("5m")
        assert seen == ["began"]
        assert m.show(mine.id)["stage"] == "running"
        assert [it.cause for it in cluster.verdict().repeated["/test/Order", "(handler)"]] == [
            None,
            "kill",
        ]


def test_a_program_that_ignores_its_exit_is_ended_at_the_limit():
    def stubborn(m):
        try:
            m.serve(lambda task: None, under="/")
        except SystemExit:
            time.sleep(3_600)

    with Cluster(["a"], virtual=True) as cluster:
        cluster.start("a", stubborn)
        cluster.sleep(1)
        began_s = time.time()
        cluster.stop("a")
        assert 30 <= time.time() - began_s < 32
        cluster.restart("a")
        with pytest.raises(Conflict, match="is running"):
            cluster.restart("a")
        cluster.kill("a")
        with pytest.raises(Precondition, match="was killed"):
            cluster.stop("a")


def test_a_stop_works_in_real_time():
    began, is_polling, has_ended = threading.Event(), threading.Event(), threading.Event()

    def handle(task):
        began.set()
        has_ended.wait(60)
        return "finished"

    def poll(m):
        try:
            while m.list(kind="task"):
                is_polling.set()
                time.sleep(0.05)
        finally:
            has_ended.set()

    with Cluster(["a"]) as cluster, cluster.connect("a") as m:
        task = m.create("Order")
        cluster.start("a", lambda m: m.serve(handle, under="/", grace="2m"))
        cluster.start("a", poll)
        wait_until(lambda: began.is_set() and is_polling.is_set())
        cluster.stop("a")
        assert has_ended.is_set()
        assert m.result(task, timeout_s=0) == "finished"
