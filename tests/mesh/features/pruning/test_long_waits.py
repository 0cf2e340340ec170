"""Tasks that wait for long outlast the daily prunings of a mesh whose day is half a minute."""

import asyncio
import time
from contextlib import contextmanager
from functools import partial
from unittest.mock import patch

import pytest

import mesh
from mesh.features.pruning import service
from mesh.testing import Cluster

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(300)]

DAY_S = 30
#: A pruning waits for the members that are away.
WAIT_S_MAX = 10 * DAY_S
SLEEP_S = 15
#: An order runs twice for each event on each side of a split, and a few times after timeouts.
RUNS_MAX = 20
FOUND = ["one", "three", "two", "four", "last"]


class Research:
    """The coordinator `open` snoozes and `failed` fails, until they are released."""

    def __init__(self):
        self.is_released = False
        self.waiting = set()
        self.losses = []

    async def serve(self, m):
        await asyncio.gather(
            m.serve(partial(self.coordinate, m), under="/Reports", jobs=2),
            m.serve(self.look_up, under="/Lookups", jobs=2),
        )

    async def look_up(self, task):
        name, what = task.input
        await asyncio.sleep(1)
        if (name, what) == ("failed", "last") and not self.is_released:
            self.waiting.add(name)
            raise mesh.Fail("not yet")
        return what

    async def coordinate(self, m, task):
        name = task.input
        try:
            single = await m.create("one", key=f"one {name}", input=[name, "one"], under="/Lookups")
            found = [await m.result(single)]
            batch = m.map([[name, "two"], [name, "three"]], key=name, under="/Lookups")
            found += sorted([done.result async for done in batch])
            found += await task.map("rest", [[name, "four"], [name, "last"]], under="/Lookups")
        except (mesh.Pruned, mesh.NotFound) as error:
            self.losses.append(f"{name} meets {error!r}")
            raise mesh.Fail(str(error)) from error
        except mesh.TaskFailed as error:
            raise mesh.Fail(str(error)) from error
        if not self.is_released:
            self.waiting.add(name)
            raise mesh.Snooze(40)
        return found


def no_fault(_):
    pass


def split(cluster):
    cluster.partition("b")
    cluster.sleep(2 * DAY_S)
    cluster.heal()


def restarts(cluster):
    for host in cluster.names:
        cluster.kill(host)
        cluster.sleep(DAY_S)
        cluster.restart(host)


def until(cluster, condition, failure):
    for _ in range(0, WAIT_S_MAX, 5):
        if condition():
            return
        cluster.sleep(5)
    pytest.fail(failure)


def outlast_a_pruning(cluster, m):
    m.cancel(m.create("Chore", under="/Chores"))
    assert m.list(under="/Chores", kind="task")
    until(cluster, lambda: not m.list(under="/Chores", kind="task"), "a finished task stays")


@contextmanager
def daily_prunings():
    day_ms = 1_000 * DAY_S
    with (
        patch.multiple(service, DAY_MS=day_ms, RETRY_MS=day_ms),
        Cluster(["a", "b"], virtual=True) as cluster,
    ):
        with cluster.connect("a") as m:
            for title in ("Reports", "Lookups", "Orders", "Chores"):
                m.create(title, kind="swarm")
            m.ask("prune", older_than="10s", daily=True, yes=True)
        yield cluster


@pytest.mark.parametrize("fault", [no_fault, split, restarts])
def test_an_open_or_failed_task_keeps_what_it_has_created(fault):
    research = Research()
    with daily_prunings() as cluster:
        with cluster.connect("a") as m:
            tasks = {it: m.create(it, under="/Reports", input=it).id for it in ("open", "failed")}
            cluster.converge()
        cluster.start(cluster.names, research.serve)
        cluster.sleep(2)
        fault(cluster)
        until(cluster, lambda: research.waiting == {*tasks}, "a coordinator has not begun")

        with cluster.connect("a") as m:
            outlast_a_pruning(cluster, m)
            outlast_a_pruning(cluster, m)
            research.is_released = True
            m.redrive(tasks["failed"])

            def have_ended():
                return all(m.show(it).stage in {"done", "failed"} for it in tasks.values())

            until(cluster, have_ended, "a coordinator has not finished")
            assert not research.losses, f"a pruning has removed results: {research.losses}"
            assert [m.result(it) for it in tasks.values()] == [FOUND, FOUND]


@pytest.mark.parametrize(("fault", "timeout_s"), [(split, None), (restarts, 45)])
def test_an_order_reads_each_event_once_and_sleeps_its_time(fault, timeout_s):
    events = ["paid", "packed", "sent"]
    runs = []
    sleeps_s = []

    async def handle(task):
        runs.append(task.attempt)
        read = []
        while len(read) < len(events):
            if event := await task.receive(timeout=timeout_s):
                read.append(event)
                began_s = await task.step(f"book {event}", time.time)
                await task.sleep(SLEEP_S)
                sleeps_s.append(time.time() - began_s)
        return read

    async def serve(m):
        await m.serve(handle, under="/Orders", replay=True)

    def deliver(*delivered):
        """A webhook's sender repeats its events, to each machine."""
        for host in cluster.names:
            with cluster.connect(host) as m:
                for event in delivered:
                    m.send(order, event, key=event)

    with daily_prunings() as cluster:
        with cluster.connect("a") as m:
            order = m.create("Order", under="/Orders").id
        cluster.converge()
        deliver("paid")
        cluster.start(cluster.names, serve)
        cluster.sleep(2)
        deliver("packed")
        fault(cluster)
        with cluster.connect("a") as m:
            outlast_a_pruning(cluster, m)
            outlast_a_pruning(cluster, m)
            deliver(*events)
            assert m.result(order, timeout_s=WAIT_S_MAX) == events
    assert min(sleeps_s) > SLEEP_S - 0.01
    assert len(runs) <= RUNS_MAX
