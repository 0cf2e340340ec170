"""
A leap only saves time: for each timer that can change what runs, the same steps run without it.

Heartbeats come every second, so that the timers which count them are short.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import Counter

import pytest
import trio

import mesh
from mesh.testing import Cluster
from mesh.testing.virtual import leaps
from mesh.worknode.lifecycle.obstacles import Obstacle, WaitReason

pytestmark = pytest.mark.full

SCENARIOS = {}


def scenario(nodes, *, calls, repeats=0, is_slow=False):
    """Register a scenario, with the calls of its step and the repeats that it has without leaps."""

    def register(play):
        marks = pytest.mark.slow if is_slow else ()
        SCENARIOS[play.__name__] = pytest.param(play, nodes, (calls, repeats), marks=marks)

    return register


class Scene:
    """A cluster with the swarm /Orders, and a session on its first node."""

    def __init__(self, cluster, m, leap):
        self.cluster = cluster
        self.m = m
        self.leap = leap
        self.charges = []
        self.swarm = m.create("Orders", kind="swarm")

    def sleep(self, seconds):
        self.cluster.sleep(seconds, leap=self.leap)

    def charge(self, task, seconds=0):
        def call():
            self.charges.append(task.title)
            time.sleep(seconds)

        task.step("charge", call)

    def serve(self, where, handler=None, **options):
        self.cluster.converge()
        handler = handler or self.charge
        self.cluster.start(
            where, lambda m: m.serve(handler, under="/Orders", replay=True, **options)
        )
        self.cluster.sleep(2)

    def order(self, count=1, **options):
        for number in range(count):
            self.m.create(f"Order {number}", under=self.swarm, **options)

    def split_during_a_charge(self):
        self.serve("a", lambda task: self.charge(task, seconds=4))
        self.order()
        self.cluster.sleep(0.5)
        self.serve("b")
        self.cluster.link("a", "b", silent=True)


@scenario(["a", "b"], calls=2, repeats=1)
def takeover_by_a_lone_machine(scene):
    scene.split_during_a_charge()
    scene.sleep(45)


@scenario(["a", "b"], calls=2, repeats=1)
def takeover_from_a_dead_machine(scene):
    scene.split_during_a_charge()
    scene.cluster.kill("a")
    scene.sleep(45)


def lose_the_hub_with_an_order(scene):
    """The order is due on both spokes just after the hub has gone."""
    order = scene.m.create(f"Order at {time.time()}", set={"not_before": "3s"})
    scene.m.move(order, under=scene.swarm)
    scene.cluster.converge()
    scene.cluster.partition("hub")


@scenario(["hub", "a", "b"], calls=2, repeats=1)
def absence_of_a_hub(scene):
    scene.cluster.unlink("a", "b")
    scene.serve(["a", "b"])
    lose_the_hub_with_an_order(scene)
    scene.sleep(380)


@scenario(["hub", "a", "b"], calls=1)
def allowance_for_a_second_absence_of_a_hub(scene):
    scene.cluster.unlink("a", "b")
    scene.serve(["a", "b"])
    scene.cluster.partition("hub")
    scene.sleep(6)
    scene.cluster.heal()
    scene.sleep(50)
    lose_the_hub_with_an_order(scene)
    scene.sleep(3.5)
    scene.cluster.heal()
    scene.sleep(15)


@scenario(["a"], calls=1)
def timeout_of_a_claim(scene):
    scene.order(timeout="30s", retries=1)
    scene.m.claim("/Orders/Order 0")
    scene.serve("a")
    scene.sleep(60)


@scenario(["a"], calls=2, repeats=1)
def timeout_of_a_handler(scene):
    def handler(task):
        scene.charges.append(task.title)
        time.sleep(40 if len(scene.charges) == 1 else 0)

    scene.order(timeout="10s", retries=1)
    scene.serve("a", handler, jobs=1)
    scene.sleep(60)


@scenario(["a"], calls=4)
def period_of_a_budget(scene):
    scene.m.ask("budget_set", node="/Orders", runs=1, per="40s", hard=False)
    scene.order(6)
    scene.serve("a")
    scene.sleep(140)


@scenario(["a"], calls=4)
def period_of_a_hard_budget(scene):
    scene.m.ask("budget_set", node="/Orders", runs=1, per="40s", hard=True)
    scene.order(6)
    scene.serve("a")
    scene.sleep(140)


@scenario(["a"], calls=4)
def period_of_a_rate(scene):
    scene.m.ask("budget_rate", node="/Orders", rate="1/40s")
    scene.order(6)
    scene.serve("a")
    scene.sleep(130)


@scenario(["a"], calls=1)
def deadline_of_a_question(scene):
    def handler(task):
        task.confirm("Charge?", timeout="20s")
        task.sleep("20s")
        scene.charge(task)

    scene.order()
    scene.serve("a", handler)
    scene.sleep(60)


@scenario(["a"], calls=1)
def deferral_of_a_swarm(scene):
    scene.m.ask("defer", node="/Orders", until="20s")
    scene.order(set={"expires_after": "40s"})
    scene.serve("a")
    scene.sleep(60)


@scenario(["a"], calls=1)
def expiry_by_a_swarms_default(scene):
    scene.m.update(scene.swarm, set={"expires_after": "20s"})
    scene.m.create("Stuck", under=scene.swarm, lock="stock", set={"not_before": "1h"})
    scene.m.create("Order", under=scene.swarm, lock="stock", set={"expires_after": "40s"})
    scene.serve("a")
    scene.sleep(60)


@scenario(["a"], calls=3)
def delay_of_a_retry(scene):
    def handler(task):
        scene.charges.append(task.title)
        if len(scene.charges) < 3:
            raise mesh.Retry(after="20s")

    scene.order(retries=3)
    scene.serve("a", handler)
    scene.sleep(60)


@scenario(["a"], calls=2)
def schedule(scene):
    scene.m.schedule("* * * * *", "Order", key="order", under=scene.swarm, timezone="UTC")
    scene.serve("a")
    scene.sleep(140)


@scenario(["a"], calls=24, is_slow=True)
def pause_of_a_loop_in_an_outage(scene):
    end_s = time.time() + 30

    def handler(task):
        if time.time() < end_s:
            raise ConnectionError("the bank is down")
        scene.charge(task)

    scene.order(24, retries=3)
    scene.serve("a", handler)
    scene.sleep(75)


@scenario(["a", "b"], calls=1, is_slow=True)
def write_of_a_clock_that_is_ahead(scene):
    scene.serve("b")
    scene.cluster.skew("a", "80s")
    scene.order()
    scene.sleep(40)


@scenario(["a", "b"], calls=1)
def write_on_a_slow_link(scene):
    scene.serve("b")
    scene.cluster.link("a", "b", delay="1.5s")
    scene.cluster.sleep(6)
    scene.order()
    scene.sleep(20)


def sleep_of_a_program(sleep):
    def synchronous(m):
        for number in range(3):
            time.sleep(20)
            m.create(f"Order {number}", under="/Orders")

    async def asynchronous(m):
        for number in range(3):
            await sleep.sleep(20)
            await m.create(f"Order {number}", under="/Orders")

    async def start_under_trio(cluster):
        cluster.start("a", asynchronous)

    def play(scene):
        scene.serve("a")
        if sleep is trio:
            trio.run(start_under_trio, scene.cluster)
        else:
            scene.cluster.start("a", synchronous if sleep is time else asynchronous)
        scene.sleep(50)

    play.__name__ = f"sleep_of_a_program_with_{sleep.__name__}"
    scenario(["a"], calls=2)(play)


for module in (time, asyncio, trio):
    sleep_of_a_program(module)


def outcome(play, nodes, *, leap):
    with Cluster(nodes, virtual=True, beat_s=1) as cluster, cluster.connect(nodes[0]) as m:
        scene = Scene(cluster, m, leap)
        play(scene)
        # The verdict lets time pass.
        charges = Counter(scene.charges)
        cluster.heal()
        return charges.total(), len(cluster.verdict().repeated)


@pytest.mark.parametrize(("play", "nodes", "expected"), SCENARIOS.values(), ids=SCENARIOS)
def test_as_many_steps_run_and_repeat_with_leaps_as_without(play, nodes, expected):
    assert outcome(play, nodes, leap=False) == expected
    assert outcome(play, nodes, leap=True) == expected


def test_a_wait_of_unknown_length_prevents_leaps():
    ends = {
        reason: leaps._end_of_wait(None, None, Obstacle(reason, ""))
        for reason in (WaitReason.CLOCK, WaitReason.PAUSED)
    }
    assert ends == {WaitReason.CLOCK: 0, WaitReason.PAUSED: math.inf}


def test_the_share_of_an_absent_machine_is_freed_after_a_day_of_leaps():
    """Without leaps, this day would take ten minutes."""
    with Cluster(["a", "b"], virtual=True, beat_s=1) as cluster, cluster.connect("a") as m:
        scene = Scene(cluster, m, leap=True)
        m.update(scene.swarm, set={"when_apart": "share"})
        scene.serve(["a", "b"])
        scene.cluster.sleep(45)
        scene.order(8, set={"not_before": "1m"})
        cluster.converge()
        cluster.partition("a")
        scene.sleep(86_400 - 60)
        assert len(scene.charges) == 8
        scene.sleep(120)
        assert len(scene.charges) == 16


def test_days_of_waiting_for_a_budget_a_person_or_a_program_stay_cheap():
    with Cluster(["a"], virtual=True, beat_s=1) as cluster, cluster.connect("a") as m:
        scene = Scene(cluster, m, leap=True)
        m.ask("budget_set", node="/Orders", runs=1, per="1d")
        m.claim(m.create("A person's task"))
        scene.order(9)
        scene.serve("a")
        cluster.start("a", lambda _: time.sleep(2.5 * 86_400))
        began_s = time.monotonic()
        scene.sleep(4.5 * 86_400)
        assert len(scene.charges) == 5
        assert time.monotonic() - began_s < 600
