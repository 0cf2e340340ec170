"""Messages and waits on several real nodes, judged by what the handlers have seen."""

import subprocess
import sys
from contextlib import ExitStack
from itertools import takewhile

import pytest

import mesh
from mesh.testing import Cluster
from tests import manual
from tests.mesh.api.sdk.waiting_tasks import flags, run_ready, why
from tests.ports import free_address
from tests.transcripts import follow

pytestmark = [pytest.mark.integration, pytest.mark.timeout(300)]

#: Books each event in a step, and hangs after the second.
HANGING = """
import sys, time, mesh
def handler(task):
    for number in range(2):
        event = task.receive()
        task.step(f"book {number}", lambda: print(event, flush=True))
    print("hanging", flush=True)
    time.sleep(600)
with mesh.connect(home=sys.argv[1]) as m:
    m.serve(handler, under="/")
"""


@pytest.fixture
def cluster():
    with Cluster(["a", "b"], beat_s=0.2) as running:
        yield running


@pytest.fixture
def sessions(cluster):
    with cluster.connect("a") as a, cluster.connect("b") as b:
        yield a, b


def booking(ledger, count):
    def handler(task):
        events = []
        for number in range(count):
            events.append(task.receive())
            task.step(f"book {number}", ledger.append, events[-1])
        return events

    return handler


def new_task(cluster, m):
    task = m.create("Order", under=m.create("Orders", kind="swarm"))
    cluster.converge()
    return task


def test_a_webhooks_messages_are_read_once_through_a_partition_and_a_kill():
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster(["a", "b", "worker"], beat_s=0.2))
        a, b = (stack.enter_context(cluster.connect(name)) for name in "ab")
        task = new_task(cluster, a)
        for m in (a, a, b):
            m.send(task, "early", key="1")
        cluster.converge()
        cluster.partition(["a", "worker"], "b")
        b.send(task, "only on b", key="2")
        assert b.send(task, "on both", key="3") and a.send(task, "on both", key="3")

        command = [sys.executable, "-c", HANGING, cluster.home("worker")]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as worker:
            try:
                ledger = list(takewhile("hanging".__ne__, map(str.strip, worker.stdout)))
                cluster.converge()
                cluster.kill("worker")
            finally:
                worker.kill()
        a.send(task, "while it is dead", key="4")
        cluster.heal()
        cluster.converge()
        b.serve(booking(ledger, 4), under="/", replay=True, until_empty=True)

        events = ["early", "on both", "only on b", "while it is dead"]
        assert (a.result(task), ledger, flags(a, task)) == (events, events, [])
        assert not a.send(task, "only on b", key="2")


def test_what_only_a_discarded_line_has_taken_is_read_again(cluster, sessions):
    a, b = sessions
    task = new_task(cluster, a)
    cluster.partition("a", "b")
    for m, events in ((a, ["a1", "a2"]), (b, ["b1"])):
        for event in events:
            m.send(task, event)
        run_ready(m, booking([], 3), task)
    cluster.heal()
    cluster.converge()
    run_ready(b, booking(ledger := [], 3), task)
    assert (b.result(task), ledger) == (["a1", "a2", "b1"], ["b1"])
    # The discarded line has booked b1 too.
    assert flags(b, task) == ["runs_diverged"]


def test_the_wait_of_a_discarded_line_holds_no_task(cluster, sessions):
    def handler(side):
        def handle(task):
            if task.step("choose", lambda: side) == "b":
                return task.sleep("30d")
            task.step("prepare", int)
            return task.receive()

        return handle

    a, b = sessions
    task = new_task(cluster, a)
    cluster.partition("a", "b")
    run_ready(a, handler("a"), task)
    run_ready(b, handler("b"), task)
    cluster.heal()
    cluster.converge()
    run_ready(b, handler("b"), task)
    cluster.converge()
    assert why(a, task) == why(b, task) == "waits for a message"


@pytest.mark.parametrize("has_waited", [False, True], ids=["first wait", "later wait"])
def test_a_deferral_from_across_a_partition_outlasts_waits_and_messages(
    cluster, sessions, has_waited
):
    a, b = sessions
    task = new_task(cluster, a)
    if has_waited:
        run_ready(a, booking([], 3), task)
        cluster.converge()
    cluster.partition("a", "b")
    b.ask("defer", node=task.id, until="in 3 days")
    for event in ("first", "second"):
        a.send(task, event)
        run_ready(a, booking([], 3), task)
    cluster.heal()
    cluster.converge()
    a.send(task, "third")
    assert why(a, task).startswith("is deferred")


def test_a_message_from_across_a_partition_flags_a_finished_task(cluster, sessions):
    a, b = sessions
    task = new_task(cluster, a)
    cluster.partition("a", "b")
    b.send(task, "refunded")
    run_ready(a, lambda task: task.receive(timeout=0), task)
    assert a.ask("report")["causes"] == []
    cluster.heal()
    cluster.converge()
    assert [it["code"] for it in a.ask("report")["causes"]] == ["unread_message"]


def test_waits_outlast_a_pruning_and_a_restart(cluster):
    def handler(task):
        return task.sleep("3d") if task.input else [task.receive(), task.receive()]

    with cluster.connect("a") as a:
        receiver = new_task(cluster, a)
        a.send(receiver, "first", key="1")
        run_ready(a, handler, receiver)
        sleeper = a.create("Reminder", under=receiver["parent"], input=True)
        run_ready(a, handler, sleeper)
        old = a.create("Old", under=receiver["parent"])
        a.send(old, 1, key="1")
        run_ready(a, lambda task: task.receive(), old)
        cluster.converge()
        assert a.ask("prune", older_than="0s", yes=True)["done"]
        with pytest.raises(mesh.NotFound, match="pruning"):
            a.send(old, 1, key="1")
    cluster.converge()
    cluster.kill("b")
    cluster.restart("b")
    with cluster.connect("b") as b:
        assert (why(b, receiver), why(b, sleeper)) == ("waits for a message", "sleeps for 3 days")
        assert not b.send(receiver, "first", key="1")
        b.send(receiver, "second")
        run_ready(b, handler, receiver)
        assert b.result(receiver) == ["first", "second"]


def test_the_guide_prints_what_it_shows(tmp_path):
    page = manual.page("guides/wait-for-a-webhook.md")
    follow(page.replace("127.0.0.1:7380", free_address()), tmp_path)
