"""A step costs its node one request on an open connection, and no search for work."""

import pytest

import mesh
from mesh.api.sdk.connection import Request
from mesh.api.sdk.runs.run import Run
from mesh.features.runs import steps, worker_queue
from mesh.testing import Cluster
from mesh.worknode.resumption.steps import continued_line

pytestmark = pytest.mark.integration
STEPS = 40


def test_steps_share_a_connection_and_wake_no_idle_job(m, jobs, monkeypatch):
    def counted(owner, name):
        def count(*arguments, **options):
            calls.append(name)
            return original(*arguments, **options)

        original = getattr(owner, name)
        monkeypatch.setattr(owner, name, count)

    def handler(task):
        task.step("first", int)
        counted(Request, "open")
        counted(worker_queue, "until_turn")  # An idle job calls it when an event has woken it.
        for number in range(STEPS):
            task.step("count", int, number)
        return {name: calls.count(name) for name in ("open", "until_turn")}

    calls = []
    task = m.create("Agent", under=jobs)
    m.serve(handler, under=jobs, jobs=2, until_empty=True)
    counts = m.result(task)
    assert counts["open"] < STEPS / 2
    assert counts["until_turn"] <= 3


@pytest.mark.full
def test_a_step_is_stored_after_its_node_has_restarted():
    def handler(task):
        task.step("pay A", paid.append, "A")
        if task.attempt == 1:
            cluster.kill("a")
            cluster.restart("a")
        task.step("pay B", paid.append, "B")

    paid = []
    with Cluster(["a"]) as cluster, mesh.connect(home=cluster.home("a")) as m:
        task = m.create("Agent", retries=0)
        m.serve(handler, under="/", until_empty=True)
        assert (m.show(task).stage, m.show(task)["step_count"], paid) == ("done", 2, ["A", "B"])


def test_a_run_that_loads_its_steps_after_a_cancellation_repeats_none(m, jobs, monkeypatch):
    def handler(task):
        if task.attempt == 2:
            is_loaded.clear()
            m.cancel(task.id)
        task.step("pay", payments.append, "paid")
        raise RuntimeError("the first run fails after its step")

    def noting_load(*arguments):
        is_loaded.append(True)
        return continued_line(*arguments)

    payments = []
    is_loaded = []
    note_state = Run.note_news
    # The loop's own news of the cancellation comes late.
    monkeypatch.setattr(
        Run, "note_news", lambda run, *news: note_state(run, *news) if is_loaded else None
    )
    monkeypatch.setattr(steps, "continued_line", noting_load)
    task = m.create("Order", under=jobs)
    m.serve(handler, under=jobs, until_empty=True)
    assert m.show(task).stage == "cancelled"
    assert payments == ["paid"]
