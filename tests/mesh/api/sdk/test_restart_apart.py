"""`task.restart` on several nodes in virtual time: splits, prunings, triggers and shares."""

import time
from functools import partial

import pytest

import mesh
from mesh.testing import Cluster

pytestmark = [pytest.mark.full, pytest.mark.integration]


def chat(task, each=2):
    got = list(task.input)
    for _ in range(each):
        if (message := task.receive()) == "bye":
            return got
        got.append(message)
    return task.restart(got)


def serve(m, handler=chat):
    m.serve(handler, under="/Chats", skills=["chat"], replay=True, until_empty=True)


def send(m, task, *values):
    return [m.send(task, value, key=value) for value in values]


def prune(cluster, m):
    cluster.converge()
    cluster.sleep("20s")
    m.ask("prune", older_than="10s", yes=True)
    cluster.converge()


def parts(m, task):
    return len(m.list(under=task, kind="subtask"))


@pytest.fixture
def cluster(request):
    with Cluster(getattr(request, "param", ["a", "b"]), virtual=True) as running:
        yield running


@pytest.fixture
def a(cluster):
    with cluster.connect("a") as session:
        yield session


@pytest.fixture
def b(cluster):
    with cluster.connect("b") as session:
        yield session


@pytest.fixture
def task(cluster, a):
    """A chat in its first part, which both nodes know."""
    task = a.create("Ana", under=a.create("Chats", kind="swarm"), input=[])
    send(a, task, "0", "1")
    serve(a)
    cluster.converge()
    return task


def finish(cluster, m, task):
    cluster.heal()
    cluster.converge()
    cluster.sleep("5s")
    send(m, task, "bye")
    serve(m)
    return m.result(task, timeout_s=0)


@pytest.mark.parametrize("runs_on_b", [False, True])
def test_messages_from_both_sides_of_a_split_arrive_once(cluster, a, b, task, runs_on_b):
    cluster.partition("a", "b")
    send(a, task, "a1", "both", "a2", "a3", "a4", "a5")
    serve(a)
    send(b, task, "b1", "both", "b2")
    if runs_on_b:
        serve(b)

    got = finish(cluster, a, task)

    assert got == ["0", "1", "a1", "both", "a2", "a3", "a4", "a5", "b1", "b2"]


def test_the_line_that_wins_a_part_brings_its_own_input_and_messages(cluster, a, b, task):
    cluster.partition("a", "b")
    send(a, task, "a1", "a2")
    send(b, task, "b1", "b2", "b3")
    serve(a)
    serve(b)

    assert finish(cluster, a, task) == ["0", "1", "b1", "b2", "b3", "a1", "a2"]


@pytest.mark.parametrize("cluster", [["a", "b", "witness"]], indirect=True)
def test_a_late_message_wakes_a_later_part_even_after_a_pruning(cluster, a, b, task):
    cluster.partition("b")
    send(a, task, *"23456789")
    serve(a)
    send(b, task, "late")
    prune(cluster, a)
    # The first part stays too, since b does not know that its messages were read.
    assert parts(a, task) == 3

    cluster.heal()
    cluster.converge()
    cluster.sleep("5s")

    assert a.show(task).stage == "ready"
    prune(cluster, a)
    assert finish(cluster, b, task) == [*"0123456789", "late"]


def test_a_pruning_keeps_the_parts_with_unread_messages(cluster, a, b, task):
    def counting(task):
        return chat(task) if len(task.input) == 7 else task.restart([*task.input, "-"])

    send(b, task, "unread")
    cluster.converge()
    for _ in range(4):
        with next(iter(a.work(under="/Chats"))) as claimed:
            counting(claimed)
    prune(cluster, a)

    assert parts(a, task) == 3
    assert finish(cluster, a, task) == ["0", "1", *"----", "unread"]
    prune(cluster, a)
    with pytest.raises(mesh.NotFound):
        a.result(task, timeout_s=0)


def test_a_cancellation_across_a_split_ends_the_parts_that_had_not_seen_it(cluster, a, b, task):
    cluster.partition("a", "b")
    b.cancel(task)
    send(a, task, "2", "3", "4", "5", "6")
    serve(a)
    cluster.heal()
    cluster.converge()
    cluster.sleep("5s")

    for m in (a, b):
        shown = m.show(task)
        assert (shown.stage, m.show(shown["part"]["id"]).status) == ("cancelled", "cancelled")
    assert not cluster.verdict().waited


def test_a_result_across_a_split_ends_the_parts_that_went_on(cluster, a, b, task):
    cluster.partition("a", "b")
    send(b, task, "bye")
    serve(b)
    send(a, task, "2", "3", "unread")
    serve(a, partial(chat, each=1))
    cluster.heal()
    cluster.converge()
    cluster.sleep("5s")

    assert a.result(task, timeout_s=0) == ["0", "1"]
    assert sum(a.ask("backlog", under="/Chats").values()) == 0


@pytest.mark.parametrize("is_first_part", [True, False])
def test_a_question_that_has_crossed_a_restart_is_not_left_open(cluster, a, b, task, is_first_part):
    if is_first_part:
        a.cancel(task)
        task = a.create("Ben", under="/Chats", input=[])
        cluster.converge()
    send(a, task, "2")
    cluster.converge()
    cluster.partition("a", "b")
    send(a, task, "3")
    serve(a)
    cluster.sleep("1s")
    serve(b, lambda task: task.receive() and task.confirm("Go on?"))
    assert b.questions()
    cluster.heal()
    cluster.converge()
    cluster.sleep("10s")

    assert (a.questions(), a.show(task).stage) == ([], "waiting")
    assert a.list(kind="alert", status="raised") == []
    assert finish(cluster, b, task)[-2:] == ["2", "3"]


def test_a_claim_that_has_crossed_a_restart_takes_no_slot(cluster, a, b):
    swarm = a.create("Chats", kind="swarm", set={"agents_max": 1})
    task = a.create("Ana", under=swarm, input=[])
    cluster.converge()
    cluster.partition("a", "b")
    send(a, task, "0", "1")
    serve(a)
    for operation in ("claim", "release", "claim"):
        b.ask(operation, node=task.id, session="holder")
    cluster.heal()
    cluster.converge()
    cluster.kill("b")

    assert finish(cluster, a, task) == ["0", "1"]


def test_a_part_is_taken_over_from_a_killed_node(cluster, a, b, task):
    calls = []

    def slow(task):
        task.step("think", lambda: calls.append(task.id) or time.sleep(60))
        return task.input

    send(a, task, "2", "3")
    with next(iter(a.work(under="/Chats"))) as claimed:
        chat(claimed)
    cluster.start("b", partial(serve, handler=slow))
    cluster.sleep("20s")
    cluster.kill("b")
    serve(a, slow)

    assert a.result(task, timeout_s=0) == ["0", "1", "2", "3"]
    assert len(calls) == 2


def test_a_limit_per_task_counts_pruned_parts(cluster, a, task):
    def paying(task):
        task.receive()
        task.step("ask", task.spend, 1)
        task.restart()

    a.set_budget("/Chats", cost=100, hard=True, per_task=6)
    send(a, task, *"abcde")
    serve(a, paying)
    prune(cluster, a)
    send(a, task, *"fg")
    serve(a, paying)

    assert a.show(task)["wait"]["code"] == "whole_budget"
    assert a.ask("budget_show", node="/Chats")[0]["used"]["cost_usd"] == 6


def test_triggers_fire_once_for_the_task_and_never_for_a_part(cluster, a, task):
    def failing(task):
        if task.receive() == "break":
            raise mesh.Fail("refused")
        task.restart(task.input)

    for status in ("completed", "failed"):
        a.ask(
            "trigger_add", type="event", when=f"status = {status}", under="/Chats",
            create=f"Saw {status} {{title}}", set=[["skills", "person"]],
        )  # fmt: skip

    def seen():
        cluster.sleep("1m")
        return sorted(it.title for it in a.list(under="/Chats", kind="task") if it.id != task.id)

    send(a, task, "2", "3")
    serve(a, failing)
    assert seen() == []
    send(a, task, "break")
    serve(a, failing)
    assert seen() == ["Saw failed Ana"]
    a.ask("redrive", node=task.id)
    serve(a, lambda task: task.receive())
    assert seen() == ["Saw completed Ana", "Saw failed Ana"]


@pytest.mark.parametrize(("count", "sends_after_s"), [(3, 60), (5, 0), (5, 4), (5, 7)])
def test_a_chat_reads_all_messages_again_after_a_revocation_has_voided_its_parts(
    count, sends_after_s
):
    def collect(task):
        got = [*task.input, task.receive()]
        time.sleep(3)
        return got if len(got) > count else task.restart(got)

    with (
        Cluster(["admin", "sender", "guest"], virtual=True, seed=1) as cluster,
        cluster.connect("admin") as admin,
        cluster.connect("sender") as sender,
    ):
        swarm = admin.create("Chats", kind="swarm").id
        task = admin.create("chat", under=swarm, input=[]).id
        cluster.converge()
        cluster.partition("admin", ["sender", "guest"])
        cluster.start("guest", lambda m: m.serve(collect, under=swarm))
        for number in range(count):
            sender.send(task, number)
            cluster.sleep(5)
        assert parts(sender, task) == count
        cluster.kill("guest")
        admin.ask("revoke", who="guest", yes=True)
        cluster.heal()
        cluster.sleep(20)
        assert parts(sender, task) == 0
        cluster.start("admin", lambda m: m.serve(collect, under=swarm))
        cluster.sleep(sends_after_s)
        sender.send(task, count)
        assert admin.result(task, timeout_s=120) == list(range(count + 1))
