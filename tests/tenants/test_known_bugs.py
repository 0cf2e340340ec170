"""Faults that users have reported of other queues' limits for each key. Each names its report."""

import asyncio
import time
from collections import defaultdict

import pytest

import mesh
from tests.tenants.service import peak, service

pytestmark = pytest.mark.slow


class Runs:
    """A handler that notes its starts and spans by tenant."""

    def __init__(self, seconds):
        self.seconds = seconds
        self.starts = defaultdict(list)
        self.spans = defaultdict(list)

    async def handle(self, task):
        began = time.time()
        self.starts[task.tenant].append((task.input[1], began))
        try:
            await asyncio.sleep(self.seconds)
        finally:
            self.spans[task.tenant].append((began, time.time()))

    def numbers(self, tenant):
        return [number for number, _ in self.starts[tenant]]


def test_tasks_that_sort_before_the_running_ones_get_no_further_slot():
    """Hatchet 4778."""
    runs = Runs(10)
    with service(running=2) as app:
        app.add("x", 2, priority=4)
        app.serve(runs.handle, jobs=8)
        app.sleep(2)
        app.add("x", 4, priority=0)
        app.until(lambda: len(runs.spans["x"]) == 6, 40)
    assert peak(runs.spans["x"]) == 2


def test_a_burst_keeps_its_order_and_uses_exactly_its_limit():
    """Hatchet 1164, and Solid Queue 694."""
    runs = Runs(1)
    with service(running=5) as app:
        app.add("small")
        app.add("x", 40)
        app.serve(runs.handle, jobs=20)
        app.until(lambda: len(runs.spans["x"]) == 40, 10)
    assert peak(runs.spans["x"]) == 5
    assert [sorted(runs.numbers("x")[at : at + 5]) for at in range(0, 40, 5)] == [
        list(range(at, at + 5)) for at in range(0, 40, 5)
    ]


def test_a_tenant_at_its_rate_goes_on_after_a_restart_of_the_node():
    """Hatchet 4804."""
    runs = Runs(0.1)
    with service(running=1) as app:
        app.m.set_rate("/App", "1/20s", each_tenant=True)
        app.add("x", 3)
        app.serve(runs.handle, jobs=2)
        app.sleep(5)
        app.cluster.kill("a")
        app.cluster.restart("a")
        app.until(lambda: len(runs.spans["x"]) == 3, 60)
    assert runs.starts["x"][1][1] - runs.starts["x"][0][1] >= 19.9


def test_failed_tasks_of_many_tenants_keep_no_slot_and_no_lock():
    """Hatchet 1622."""
    done = []

    async def handle(task):
        if task.input[1] == 0:
            raise mesh.Fail("bad input")
        done.append(task.tenant)

    with service(running=1) as app:
        for number in range(30):
            app.add(f"t{number}", 2, lock="doc")
        app.serve(handle, jobs=4)
        app.until(lambda: len(done) == 30, 10)


def test_a_killed_workers_slot_and_lock_go_on_elsewhere():
    """Solid Queue 546, and sidekiq-throttled 61."""
    runs = Runs(10)
    with service(("a", "b"), running=1) as app:
        app.add("x", 2, lock="doc")
        app.serve(runs.handle, jobs=2, nodes=["b"])
        app.until(lambda: runs.starts["x"], 5)
        app.serve(runs.handle, jobs=2, nodes=["a"])
        app.cluster.kill("b")
        app.until(lambda: len(runs.starts["x"]) == 3, 900)
    assert runs.numbers("x") == [0, 0, 1]


@pytest.mark.parametrize("operation", ["cancel", "archive"])
def test_removing_the_holders_frees_each_slot_and_lock_once(operation):
    """Kestra 13744, and Solid Queue 125 and 761."""
    runs = Runs(100)
    with service(running=2) as app:
        holders = [app.add("x", 3, lock=lock)[0] for lock in ("one", "two", "three")][:2]
        app.serve(runs.handle, jobs=8)
        app.sleep(5)
        for holder in holders:
            app.m.ask(operation, node=holder.id)
        app.sleep(30)
        # A lock passes on last, so the third lock's first task gets the first free slot.
        assert runs.numbers("x") == [0, 0, 0, 1]


def test_a_changed_limit_applies_at_once():
    """Solid Queue 794."""
    runs = Runs(100)
    with service(running=1) as app:
        app.add("x", 5)
        app.add("y", 5)
        app.serve(runs.handle, jobs=10)
        app.sleep(2)
        app.m.update("/App/x", set={"agents_max": 4})
        app.sleep(2)
        assert (len(runs.starts["x"]), len(runs.starts["y"])) == (4, 1)


def test_a_rate_keeps_its_pace_and_the_priorities_beside_a_deferred_task():
    """BullMQ 3325, 1322 and 214."""
    runs = Runs(0.1)
    with service() as app:
        app.m.set_rate("/App", "1/2s", each_tenant=True)
        app.add("x", set={"not_before": "2099-01-01T00:00:00Z"})
        for tenant in "xyz":
            app.add(tenant, 5)
        app.serve(runs.handle, jobs=10)
        app.sleep(1)
        app.m.create("Urgent", under="/App", tenant="x", input=["x", 9], priority=0)
        app.until(lambda: sum(map(len, runs.spans.values())) == 16, 12)
    assert runs.numbers("x") == [0, 9, 1, 2, 3, 4]
