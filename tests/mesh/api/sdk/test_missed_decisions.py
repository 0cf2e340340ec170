"""Decisions and limits that a run has missed, in virtual time. Each must stop it or be flagged."""

import time

import pytest

from mesh.integrations.agent_run import AgentRun
from mesh.testing import Cluster

pytestmark = [pytest.mark.full, pytest.mark.integration]


@pytest.fixture
def cluster():
    with Cluster(["a", "b"], virtual=True) as running:
        yield running


@pytest.fixture
def a(cluster):
    with cluster.connect("a") as session:
        yield session


@pytest.fixture
def b(cluster):
    with cluster.connect("b") as session:
        yield session


def serve(m, handler):
    m.serve(handler, under="/", replay=True, until_empty=True)


def split(cluster):
    cluster.converge()
    cluster.partition("a", "b")


def heal(cluster):
    cluster.heal()
    cluster.converge()
    cluster.sleep("5s")


def flags(m):
    return [flag["code"] for task in m.ask("report")["flagged"] for flag in task["flags"]]


@pytest.mark.parametrize("is_informed", [False, True])
def test_a_result_that_has_missed_a_cancellation_and_reopening_is_flagged(
    cluster, a, b, is_informed
):
    task = a.create("Order")
    split(cluster)
    a.cancel(task)
    a.reopen(task, reason="Start again, with the new address")
    cluster.sleep("5s")
    if is_informed:
        heal(cluster)
    serve(b, lambda task: "shipped")
    heal(cluster)

    assert a.show(task).stage == "done"
    assert flags(a) == ([] if is_informed else ["despite_reopening"])


def test_a_takeover_does_not_start_an_expired_task(cluster, b):
    starts = []
    cluster.start("a", lambda m: m.serve(lambda task: time.sleep(600), under="/"))
    task = b.create("Send the login code", set={"expires_after": "30s"})
    cluster.sleep("20s")
    cluster.kill("a")
    cluster.start("b", lambda m: m.serve(starts.append, under="/"))
    cluster.sleep("3m")

    shown = b.show(task)
    assert starts == []
    assert shown.stage == "failed"
    assert "has expired" in shown["wait"]["message"]
    assert [run["cause"] for run in shown["attempts"]] == [None, "expired"]


def test_the_children_of_a_map_end_with_the_swarm_of_their_task(cluster, a):
    paid = []

    def review(task):
        paid.append(task.input)
        time.sleep(60)

    digests = a.create("Digests", kind="swarm")
    a.create("Reviews", kind="swarm")
    digest = lambda task: task.map("reviews", range(10), under="/Reviews")  # noqa: E731
    cluster.start("a", lambda m: m.serve(digest, under="/Digests", replay=True))
    cluster.start("a", lambda m: m.serve(review, under="/Reviews"))
    a.create("Digest", under=digests)
    cluster.sleep("90s")
    a.cancel(digests)
    cluster.sleep("3m")

    assert len(paid) == 2
    assert a.list(under="/Reviews", status="pending") == []


def order(is_in_stock, restarts_before):
    def handle(task):
        turn = task.input or 0
        if turn < restarts_before:
            task.restart(turn + 1)
        if turn == restarts_before:
            if not task.step("check", lambda: is_in_stock):
                return task.step("refund", lambda: "refunded")
            task.restart(turn + 1)
        return task.step("ship", lambda: "shipped")

    return handle


@pytest.mark.parametrize(("in_stock", "restarts_before"), [("b", 0), ("a", 0), ("b", 1), ("ab", 0)])
def test_an_end_on_one_side_and_a_restart_on_the_other_are_flagged(
    cluster, a, b, in_stock, restarts_before
):
    a.create("Order")
    split(cluster)
    serve(a, order("a" in in_stock, restarts_before))
    serve(b, order("b" in in_stock, restarts_before))
    heal(cluster)

    assert flags(a) == ([] if in_stock == "ab" else ["runs_diverged"])


def test_two_runs_of_an_agent_that_differ_only_in_their_tags_are_not_flagged(cluster, a, b):
    task = a.create("Complaint")
    split(cluster)
    for m in (a, b):
        serve(m, lambda _: AgentRun.begin_blocking("support", "Help").step_blocking("refund", str))
    heal(cluster)

    assert a.show(task)["discarded_steps"]
    assert flags(a) == []


def test_steps_whose_names_differ_in_an_id_that_looks_like_a_tag_are_flagged(cluster, a, b):
    a.create("Complaint")
    split(cluster)
    serve(a, lambda task: task.step("order 10000017: refund", str))
    serve(b, lambda task: task.step("order 10000018: refund", str))
    heal(cluster)

    assert flags(a) == ["runs_diverged"]
