"""A busy node of a large mesh writes fewer entries, and no promise notices."""

import threading
import time
from collections import Counter
from random import Random

import pytest

from capability.entry import LANE_DATA
from mesh.core.errors import Unknown
from mesh.core.limits import HOLD_MS
from mesh.features.runs import loops
from mesh.node import holding
from mesh.testing import Cluster

COST = 0.25


@pytest.fixture(autouse=True)
def _forced(monkeypatch):
    monkeypatch.setattr(holding, "IS_FORCED", True)


class Handlers:
    """Handlers that spend just before they return, and what they have seen."""

    def __init__(self, jobs):
        self.jobs = jobs
        self.starts = Counter()
        self.paid = 0
        self.most_at_once = 0

    def __call__(self, m):
        running = set()

        def handle(task):
            self.starts[task.id] += 1
            running.add(threading.get_ident())
            self.most_at_once = max(self.most_at_once, len(running))
            time.sleep(task.input)
            running.remove(threading.get_ident())
            task.spend(cost=COST, last=True)
            self.paid += 1
            return task.input

        m.serve(handle, under="/", jobs=self.jobs)


def durations(count):
    random = Random(count)
    return [random.uniform(2, 4) for _ in range(count)]


def entries_of(cluster, name):
    node = cluster._nodes[name]
    return len(node.replica.entry_store.ledger.lane(node.node_key, LANE_DATA))


def spent(m):
    return m.show("/")["usage"]["cost_usd"]


def entries_per_task(tasks):
    """Two workers without a link ask arbiters, as in a large mesh."""
    handlers = Handlers(jobs=2)
    with Cluster(["a", "b", "c"], virtual=True) as cluster, cluster.connect("a") as m:
        cluster.unlink("b", "c")
        m.set_budget("/", cost=1_000)
        cluster.start(["b", "c"], handlers)
        cluster.sleep(20)
        assert cluster._nodes["b"].arbiters.has_unlinked_asker()
        before = entries_of(cluster, "b") + entries_of(cluster, "c")
        inputs = durations(tasks)
        assert sorted(it.result for it in m.map(inputs)) == sorted(inputs)
        entries = entries_of(cluster, "b") + entries_of(cluster, "c") - before
        assert spent(m) == COST * tasks
    assert set(handlers.starts.values()) == {1}
    assert handlers.most_at_once == handlers.jobs
    return entries / tasks


@pytest.mark.full
def test_a_cost_a_result_and_the_next_claim_share_an_entry():
    assert entries_per_task(40) < 1.4


@pytest.mark.full
def test_a_small_mesh_holds_nothing(monkeypatch):
    monkeypatch.setattr(holding, "IS_FORCED", False)
    assert entries_per_task(20) > 2.7


def test_a_held_cost_shows_here_at_once_and_soon_elsewhere():
    seen = []

    def program(m):
        def handle(task):
            before = entries_of(cluster, "b")
            task.spend(cost=COST)
            seen.extend([entries_of(cluster, "b") - before, spent(m)])
            time.sleep(2 * HOLD_MS / 1_000)
            with cluster.connect("a") as other:
                seen.append(spent(other))

        m.serve(handle, under="/")

    with Cluster(["a", "b"], virtual=True) as cluster, cluster.connect("a") as m:
        cluster.start("b", program)
        m.result(m.create("Task", input=1))
    assert seen == [0, COST, COST]


@pytest.mark.full
def test_a_held_cost_outlasts_a_kill():
    has_paid = threading.Event()

    def program(m):
        def handle(task):
            if not has_paid.is_set():
                task.spend(cost=COST)
                has_paid.set()
                time.sleep(60)

        m.serve(handle, under="/")

    with Cluster(["a", "b"], virtual=True) as cluster, cluster.connect("a") as m:
        cluster.start("b", program)
        task = m.create("Task", input=1)
        assert has_paid.wait(60)
        assert cluster._nodes["b"].replica.pending.held
        cluster.kill("b")
        cluster.restart("b")
        m.result(task)
        assert spent(m) == COST


@pytest.mark.full
@pytest.mark.parametrize("is_written", [False, True])
def test_a_request_without_a_response_loses_no_result(monkeypatch, is_written):
    end_and_claim = loops._end_and_claim
    failures = []

    async def fail_once(*arguments):
        if failures:
            return await end_and_claim(*arguments)
        failures.append(await end_and_claim(*arguments) if is_written else None)
        raise Unknown("no response")

    monkeypatch.setattr(loops, "_end_and_claim", fail_once)
    handlers = Handlers(jobs=1)
    with Cluster(["a"], virtual=True) as cluster, cluster.connect("a") as m:
        cluster.start("a", handlers)
        inputs = durations(4)
        assert sorted(it.result for it in m.map(inputs)) == sorted(inputs)
    assert failures and set(handlers.starts.values()) == {1}


@pytest.mark.full
def test_the_next_task_is_chosen_after_the_result_has_freed_its_dependants():
    order = []
    with Cluster(["a"], virtual=True) as cluster, cluster.connect("a") as m:
        first = m.create("First", priority=0)
        m.create("Urgent", priority=0, after=[first["id"]])
        m.create("Other", priority=3)
        m.serve(lambda task: order.append(task["title"]), under="/", until_empty=True)
    assert order == ["First", "Urgent", "Other"]
