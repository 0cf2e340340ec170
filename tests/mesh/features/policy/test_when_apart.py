"""`when_apart=share` on real nodes, judged by what the handlers saw."""

import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest

from mesh.testing import Cluster
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.full]


def ask(cluster, name, operation, **arguments):
    with cluster.connect(name) as session:
        return session.ask(operation, **arguments)


def swarm_of(session):
    return session.ask("create", title="Batch", kind="swarm", set=[["when_apart", "share"]])["id"]


def serve(cluster, name, handler, jobs=8):
    with cluster.connect(name) as session:
        session.serve(handler, under="/", jobs=jobs, until_empty=True)


@pytest.mark.slow
@pytest.mark.parametrize("silent", [False, True])
def test_loops_with_many_jobs_repeat_only_what_began_at_the_cut(silent, record_property):
    ledger, tasks = [], 250

    def handle(task):
        ledger.append((task.input, time.monotonic()))
        time.sleep(0.6)

    with Cluster(["a", "b"]) as cluster, ThreadPoolExecutor() as pool:
        with cluster.connect("a") as m:
            swarm = swarm_of(m)
            for number in range(tasks):
                m.create("job", under=swarm, input=number)
        cluster.converge()
        loops = [pool.submit(serve, cluster, name, handle) for name in "ab"]
        try:
            wait_until(lambda: len(ledger) > 70, "work has begun")
            cluster.link("a", "b", silent=True) if silent else cluster.partition("a")
            cut_s = time.monotonic()

            def has_run_out(name):
                counts = ask(cluster, name, "backlog")
                return counts["later"] and not counts["ready"] and not counts["claimed"]

            wait_until(lambda: all(map(has_run_out, "ab")), "both have run out", within_s=90)
            assert not any(loop.done() for loop in loops)
        finally:
            cluster.heal()
        for loop in loops:
            loop.result(timeout=90)
    starts = Counter(number for number, _ in ledger)
    assert len(starts) == tasks
    elsewhen = Counter(number for number, at_s in ledger if abs(at_s - cut_s) > 8)
    assert max(elsewhen.values(), default=0) <= 1
    record_property("summary", f"{len(ledger) - tasks} of {tasks} tasks were started twice")


def test_a_lost_machines_tasks_say_how_to_free_them_and_then_finish():
    ledger, may_end = [], threading.Event()

    def hang(task):
        ledger.append(task.id)
        may_end.wait()

    with Cluster(["a", "old box"], beat_s=0.3) as cluster, ThreadPoolExecutor() as pool:
        with cluster.connect("a") as m:
            swarm = swarm_of(m)
            tasks = [m.create("job", under=swarm).id for _ in range(12)]
        cluster.converge()
        pool.submit(serve, cluster, "old box", hang, jobs=1)
        wait_until(lambda: ledger, "it works", within_s=30)
        cluster.converge()
        cluster.kill("old box")
        may_end.set()
        cluster.kill("a")
        cluster.restart("a")
        loop = pool.submit(serve, cluster, "a", lambda task: ledger.append(task.id))
        remedy = "mesh forget 'old box' --everywhere"
        try:
            wait_until(lambda: ask(cluster, "a", "backlog")["later"] == 12, "all wait", within_s=30)
            for task in (ledger[0], next(it for it in tasks if it != ledger[0])):
                wait = ask(cluster, "a", "show", node=task)["wait"]
                assert wait["code"] == "apart" and remedy in wait["hint"]
                assert remedy in str(ask(cluster, "a", "why", node=task))
                assert remedy in ask(cluster, "a", "values_waits", nodes=[task])[0]["hint"]
            assert remedy in str(ask(cluster, "a", "report"))
            assert {it["reason"] for it in ask(cluster, "a", "ready", explain=True)} == {"apart"}
            assert len(ledger) == 1
        finally:
            ask(cluster, "a", "forget", peer="old box", everywhere=True)
        loop.result(timeout=60)
    assert Counter(ledger) == Counter([*tasks, ledger[0]])


def test_without_a_share_a_cut_off_machine_starts_only_its_own_new_tasks():
    with Cluster(["a", "b"]) as cluster, cluster.connect("b") as m:
        swarm = swarm_of(m)
        old, outside = m.create("old", under=swarm), m.create("outside")
        cluster.converge()
        assert len(m.ask("ready")) == 2
        cluster.partition("a")
        wait_until(lambda: len(m.ask("ready")) == 1, "it notices", within_s=30)
        new = m.create("new", under=swarm)
        assert {it["id"] for it in m.ask("ready")} == {new.id, outside.id}
        m.ask("update", node=swarm, set=[["when_apart", "continue"]])
        assert old.id in {it["id"] for it in m.ask("ready")}


def test_a_run_that_outlasts_its_lease_beyond_a_cut_is_not_repeated():
    """DolphinScheduler 8110 and Dask 5103: the worker was only out of reach, and came back."""
    ledger, may_end = [], threading.Event()

    def slow(task):
        ledger.append(task.id)
        may_end.wait(60)
        return "once"

    cluster = Cluster(["a", "hub", "b"], beat_s=0.3)
    with ThreadPoolExecutor() as pool, cluster, cluster.connect("a") as m:
        task = m.create("job", under=swarm_of(m)).id
        cluster.converge()
        loops = [pool.submit(serve, cluster, "b", slow)]
        wait_until(lambda: ledger, "it runs", within_s=30)
        cluster.converge()
        loops.append(pool.submit(serve, cluster, "a", slow))
        cluster.link("b", ["a", "hub"], silent=True)
        wait_until(lambda: m.ask("backlog")["later"] == 1, "it waits", within_s=30)
        may_end.set()
        loops[0].result(timeout=60)
        cluster.heal()
        assert m.result(task, timeout_s=60) == "once"
        loops[1].result(timeout=60)
    assert ledger == [task]


@pytest.mark.parametrize("notes", [None, b"[1", b'{"00": 7}'])
def test_lost_notes_free_no_share_but_a_revocation_does(notes):
    with Cluster(["a", "b"]) as cluster:
        with cluster.connect("b") as m:
            swarm = swarm_of(m)
            m.create("first", under=swarm)
            next(work := m.work())
            m.create("second", under=swarm)
            cluster.converge()
            for name in "ba":
                cluster.kill(name)
            del work
        path = cluster.home("a") / "contacts.json"
        path.unlink(missing_ok=True) if notes is None else path.write_bytes(notes)
        cluster.restart("a")
        assert not ask(cluster, "a", "ready")
        ask(cluster, "a", "revoke", who="b", yes=True)
        assert "second" in [it["title"] for it in ask(cluster, "a", "ready")]


def test_a_program_that_has_ended_holds_up_nothing():
    with Cluster(["a", "hub", "b"]) as cluster, cluster.connect("a") as m:
        swarm = swarm_of(m)
        cluster.converge()
        serve(cluster, "b", print)
        tasks = [m.create("job", under=swarm) for _ in range(10)]
        cluster.converge()
        cluster.kill("b")
        serve(cluster, "a", lambda task: "done")
        assert {m.result(task, timeout_s=0) for task in tasks} == {"done"}
