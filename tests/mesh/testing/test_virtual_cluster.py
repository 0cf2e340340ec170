"""`Cluster` with programs, sleeps and a verdict, in virtual and in real time."""

from __future__ import annotations

import asyncio
import gc
import os
import subprocess
import sys
import threading
import time
from collections import Counter
from contextlib import ExitStack
from datetime import UTC, datetime

import pytest
import trio

import mesh
from mesh.core.errors import NotFound, Precondition, UsageError
from mesh.testing import Cluster
from tests.mesh.testing.starting import start
from tests.tiers import tiered
from tests.waiting import wait_until

pytestmark = pytest.mark.full

REGIONS = {"paris": "eu", "ohio": "us"}


def programs(effects, seconds):
    """Return a worker of each kind, whose step writes its start, end and clean-up to *effects*."""

    def handle(task):
        def pay():
            effects.append("began")
            try:
                time.sleep(seconds)
                effects.append("paid")
            finally:
                effects.append("cleaned up")

        task.step("pay", pay)

    def handler_with(sleep):
        async def pay():
            effects.append("began")
            try:
                await sleep(seconds)
                effects.append("paid")
            finally:
                effects.append("cleaned up")

        async def handle(task):
            await task.step("pay", pay)

        return handle

    async def with_asyncio(m):
        await m.serve(handler_with(asyncio.sleep), under="/", replay=True)

    async def with_trio(m):
        await m.serve(handler_with(trio.sleep), under="/", replay=True)

    return {
        "synchronous": lambda m: m.serve(handle, under="/", replay=True),
        "asyncio": with_asyncio,
        "trio": with_trio,
    }


def leftovers():
    gc.collect()
    return set(threading.enumerate()), len(os.listdir("/dev/fd"))  # noqa: PTH208


@pytest.mark.parametrize("kind", ["synchronous", "asyncio", "trio"])
def test_a_kill_freezes_a_program_a_restart_reruns_it_and_the_block_leaves_nothing(kind):
    effects = []
    threads, descriptors = leftovers()
    with Cluster(["a"], virtual=True) as cluster:
        with cluster.connect("a") as m:
            m.create("Order")
        start(cluster, "a", kind, programs(effects, seconds=10)[kind])
        cluster.sleep(5)
        cluster.kill("a")
        cluster.sleep("1h")
        assert effects == ["began"]
        cluster.restart("a")
        cluster.sleep(15)
        assert effects == ["began", "began", "paid", "cleaned up"]
        verdict = cluster.verdict()
    assert effects.count("paid") == 1
    assert [it.cause for it in verdict.repeated["/test/Order", "pay"]] == [None, "kill"]
    assert [it.ending for it in verdict.runs] == ["killed", "returned"]
    assert (verdict.unfinished, verdict.real_s) == ({}, 0)
    assert "idempotency key" in str(verdict)
    wait_until(lambda: leftovers()[0] <= threads and leftovers()[1] <= descriptors)


def split(*, seed=1, fields=None, tasks=6):
    """Split two regions in a batch. Return the verdict, and the calls that the handlers saw."""
    calls = []

    def ship(order):
        calls.append((order, time.time(), os.urandom(4)))
        time.sleep(12)
        return len(calls)

    def serve(m):
        m.serve(lambda task: task.step("ship", ship, task.title), under="/Orders", replay=True)

    with Cluster(REGIONS, virtual=True, seed=seed) as cluster, cluster.connect("paris") as m:
        m.create("Orders", kind="swarm", set=fields or {})
        cluster.link("eu", "us", delay="75ms")
        cluster.converge()
        cluster.start(["eu", "us"], serve)
        cluster.sleep(10)
        for number in range(tasks):
            m.create(f"Order {number}", under="/Orders")
        cluster.sleep(10)
        cluster.link("eu", "us", silent=True)
        cluster.sleep("10m", leap=True)
        cluster.heal()
        cluster.sleep("30s")
        return cluster.verdict(), calls


def test_the_verdict_names_what_the_handlers_saw_repeated_and_the_setting_against_it(tmp_path):
    verdict, calls = split()
    twice = {order for order, count in Counter(it[0] for it in calls).items() if count > 1}
    assert len(twice) >= 4
    assert set(verdict.repeated) == {(f"/test/Orders/{it}", "ship") for it in twice}
    assert all({it.node for it in same} == set(REGIONS) for same in verdict.repeated.values())
    assert set(verdict.differed) == {task for task, _ in verdict.repeated}
    assert (verdict.unfinished, verdict.real_s) == ({}, 0)
    assert "set when_apart=share" in str(verdict)
    (cut,) = (it for it in verdict.faults if it.kind == "cut")
    assert cut.ended_s - cut.began_s == pytest.approx(600, abs=1)

    picture = verdict.save(tmp_path / "out").read_text()
    assert all(it in picture for it in ("paris", "ohio", "partition", "run that repeats a step"))
    assert (tmp_path / "out" / "verdict.txt").read_text() == f"{verdict}\n"


def test_the_setting_that_the_verdict_names_avoids_the_repeats():
    verdict, calls = split(fields={"when_apart": "share"})
    assert len(calls) == 6
    assert (verdict.repeated, verdict.differed, verdict.unfinished) == ({}, {}, {})


@pytest.mark.parametrize("runs", tiered([2, 20], quick=0, full=1))
@pytest.mark.timeout(1_800)
def test_a_seed_gives_one_ledger_within_one_process_and_on_a_busy_machine(runs):
    first = split(tasks=4)
    command = [sys.executable, "-c", "while True: pass"]
    for number in range(1, runs):
        with ExitStack() as stack:
            for _ in range(os.cpu_count() if number % 4 == 2 else 0):
                stack.callback(stack.enter_context(subprocess.Popen(command)).kill)
            assert split(tasks=4) == first
    assert runs == 2 or split(tasks=4, seed=2) != first


def test_a_task_that_fails_on_one_side_only_is_named_and_its_retries_are_no_repeats():
    def publish(region):
        def call():
            time.sleep(1)
            if region == "us":
                raise mesh.Fail("no file")
            return "published"

        return lambda m: m.serve(lambda task: task.step("publish", call), under="/", replay=True)

    with Cluster(REGIONS, virtual=True) as cluster, cluster.connect("paris") as m:
        m.create("Document")
        cluster.converge()
        cluster.partition("eu", "us")
        cluster.start("us", publish("us"))
        cluster.sleep(20)
        cluster.start("eu", publish("eu"))
        cluster.sleep(20)
        cluster.heal()
        verdict = cluster.verdict()
    ends = verdict.differed["/test/Document"]
    assert (ends["ohio"], ends["paris"]) == ("failed: no file", "done: published")
    assert (len(verdict.calls), verdict.repeated) == (2, {})


def test_a_wait_between_two_runs_is_listed_with_its_reason_and_a_sleep_is_not():
    def handle(task):
        task.sleep("2d")
        return task.confirm("Publish it?")

    with Cluster(1, virtual=True) as cluster, cluster.connect("node-1") as m:
        task = m.create("Document")
        cluster.start("node-1", lambda m: m.serve(handle, under="/", replay=True))
        cluster.sleep("51h", leap=True)
        assert cluster.verdict().unfinished == {"/test/Document": "needs_answer"}
        m.answer(task, "yes")
        m.result(task)
        verdict = cluster.verdict()
    wait = verdict.waited["/test/Document"]
    assert wait.seconds == pytest.approx(3 * 3_600, abs=30)
    assert "Publish it?" in wait.reason
    assert (verdict.repeated, len(verdict.runs)) == ({}, 3)


def test_leaps_stop_at_each_schedule_and_expiry_also_beside_a_task_that_no_worker_takes():
    fired = []
    with Cluster(1, virtual=True) as cluster, cluster.connect("node-1") as m:
        swarm = m.create("Reports", kind="swarm")
        m.schedule("0 */6 * * *", "Report", key="report", under=swarm, timezone="UTC")
        expiring = m.create("Offer", set={"expires_after": "2h"})
        cluster.start("node-1", lambda m: m.serve(lambda _: fired.append(now()), under=swarm))
        cluster.sleep("25h", leap=True)
        assert m.show(expiring).stage == "failed"
    assert [f"{it:%d %H:%M}" for it in fired] == ["06 06:00", "06 12:00", "06 18:00", "07 00:00"]


def test_a_task_that_no_worker_takes_holds_the_clock_only_once():
    with Cluster(1, virtual=True) as cluster, cluster.connect("node-1") as m:
        m.create("A to-do")
        swarm = m.create("Orders", kind="swarm")
        cluster.start("node-1", lambda m: m.serve(lambda _: None, under=swarm))
        cluster.sleep("6h", leap=True)
        began_s = time.monotonic()
        order = m.create("Order", under=swarm)
        cluster.sleep("6h", leap=True)
        assert time.monotonic() - began_s < 10
        assert m.show(order).stage == "done"


def now():
    return datetime.now(UTC)


@pytest.mark.parametrize("virtual", [True, False])
def test_an_error_of_a_program_fails_the_block(virtual):
    def broken(m):
        m.show("/Missing")

    with pytest.raises(NotFound) as caught, Cluster(1, virtual=virtual) as cluster:
        cluster.start("node-1", broken)
        cluster.sleep("1m")
        pytest.fail("the sleep has not been cut short")
    assert caught.value.__notes__[-1] == "In the program that was started on node-1."


def test_an_error_that_no_call_has_raised_comes_at_the_end_of_the_block():
    with pytest.raises(ZeroDivisionError), Cluster(1, virtual=True) as cluster:
        cluster.start("node-1", lambda _: 1 / 0)
        time.sleep(1)


@pytest.mark.parametrize("kind", ["synchronous", "asyncio"])
def test_programs_and_the_verdict_work_in_real_time(kind):
    effects = []
    with Cluster(["a"]) as cluster:
        cluster.start("a", programs(effects, seconds=0)[kind])
        cluster.kill("a")
        cluster.restart("a")
        with cluster.connect("a") as m:
            m.result(m.create("Order"), timeout_s=60)
        cluster.sleep("10ms")
        verdict = cluster.verdict()
    assert [(it.task, it.step, it.node) for it in verdict.calls] == [("/test/Order", "pay", "a")]
    assert verdict.real_s == verdict.elapsed_s > 0


def test_a_leap_in_real_time_moves_the_clocks_of_the_nodes():
    with Cluster(1) as cluster, cluster.connect("node-1") as m:
        task = m.create("Reminder")
        cluster.start(
            "node-1", lambda m: m.serve(lambda it: it.sleep("1d"), under="/", replay=True)
        )
        cluster.sleep("25h", leap=True)
        assert m.show(task).stage == "done"


async def test_a_trio_test_may_run_its_own_handlers_in_a_virtual_block():
    async def handle(task):
        await trio.sleep(50)
        return "late"

    with Cluster(1, virtual=True) as cluster:
        async with cluster.connect("node-1") as m:
            task = await m.create("Order")
            began_s = trio.current_time()
            await m.serve(handle, under="/", until_empty=True)
            assert await m.result(task) == "late"
            assert trio.current_time() - began_s == pytest.approx(50, abs=2)
            verdict = await trio.to_thread.run_sync(cluster.verdict)
    assert ([it.step for it in verdict.calls], verdict.real_s) == (["(handler)"], 0)
    await trio.sleep(0.01)


def test_a_skewed_clock_and_an_unlinked_pair_work_in_virtual_time():
    with Cluster(["a", "hub", "b"], virtual=True) as cluster:
        cluster.unlink("a", "b")
        cluster.skew("a", "5m")
        with cluster.connect("a") as a, cluster.connect("b") as b:
            task = a.create("From the future")
            cluster.sleep(10)
            with pytest.raises(NotFound):
                b.show(task)
            cluster.sleep("80s")
            cluster.sleep("5m", leap=True)
            cluster.converge()
            assert b.show(task).title == "From the future"


def test_a_production_program_with_a_grace_gets_no_warning(caplog):
    with Cluster(1, virtual=True) as cluster:
        cluster.start("node-1", lambda m: m.serve(print, under="/", grace=30))
        cluster.sleep(15)
    assert not caplog.records


def test_an_idle_serve_has_no_timer():
    with Cluster(1, virtual=True) as cluster:
        wakes = []

        async def program(m):
            loop = asyncio.get_running_loop()
            call_at = loop.call_at
            loop.call_at = lambda *it, **more: wakes.append(time.time()) or call_at(*it, **more)
            await m.serve(print, under="/")

        cluster.start("node-1", program)
        cluster.sleep(5)
        wakes.clear()
        cluster.sleep(30)
        # Only the loop's signs of life remain.
        assert len(wakes) <= 10


def test_mistakes_get_clear_errors():
    async def program(m):
        pass

    with pytest.raises(UsageError, match="invalid seed: 'one'"):
        Cluster(1, virtual=True, seed="one")
    with pytest.raises(Precondition, match="not running"):
        Cluster(1, virtual=True).sleep(1)
    with pytest.raises(Precondition, match="not running"):
        Cluster(1, virtual=True).verdict()
    with Cluster(1, virtual=True) as cluster:
        with pytest.raises(NotFound, match="no node 'mars'"):
            cluster.start("mars", program)
        with pytest.raises(UsageError, match="invalid program"):
            cluster.start("node-1", lambda: None)
        with pytest.raises(UsageError, match="negative"):
            cluster.sleep(-1)
        cluster.start("node-1", lambda m: program(m))  # noqa: PLW0108 - that is the mistake
        with pytest.raises(UsageError, match="coroutine"):
            cluster.sleep(1)


def test_a_message_that_a_split_keeps_from_its_task_is_a_wait():
    def handle(task):
        task.step("ask", time.sleep, 10)
        return task.receive()

    with Cluster(REGIONS, virtual=True) as cluster, cluster.connect("paris") as m:
        task = m.create("Claim")
        cluster.converge()
        cluster.start("ohio", lambda m: m.serve(handle, under="/", replay=True))
        cluster.sleep("5s")
        cluster.partition("eu", "us")
        cluster.sleep("40s")
        m.send(task, "paid")
        cluster.sleep("70s")
        cluster.heal()
        cluster.sleep("5s")
        wait = cluster.verdict().waited["/test/Claim"]
    assert wait.reason == "its message is on paris, and has not reached ohio"
    assert 45 <= wait.began_s <= 62 and 50 <= wait.seconds <= 75


def test_a_task_that_fails_alike_on_both_sides_has_not_ended_differently():
    def handle(_):
        time.sleep(2)
        raise mesh.Fail("no such customer")

    with Cluster(REGIONS, virtual=True) as cluster, cluster.connect("paris") as m:
        m.create("Claim")
        cluster.converge()
        cluster.partition("eu", "us")
        cluster.start(["eu", "us"], lambda m: m.serve(handle, under="/"))
        cluster.sleep("2m", leap=True)
        cluster.heal()
        verdict = cluster.verdict()
    assert {run.node for run in verdict.runs} == set(REGIONS)
    assert verdict.differed == {}
    assert "no such customer" in verdict.unfinished["/test/Claim"]


def test_a_message_that_is_read_at_once_on_another_node_is_no_wait():
    def read(task):
        while True:
            task.step("use", time.sleep, task.receive())

    with Cluster(REGIONS, virtual=True) as cluster, cluster.connect("paris") as m:
        task = m.create("Chat", under=m.create("Chats", kind="swarm"))
        cluster.converge()
        cluster.start("ohio", lambda m: m.serve(read, under="/Chats", replay=True))
        cluster.sleep(20)
        for _ in range(3):
            m.send(task, 2)
            cluster.sleep("5m", leap=True)
        assert cluster.verdict().waited == {}
