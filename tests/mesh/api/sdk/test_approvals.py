"""A yes pays for what its author has read, and for nothing else."""

import asyncio
import json
import time
from types import SimpleNamespace

import pytest

import mesh
from mesh.api.offline import perform
from mesh.api.sdk.replay.line import Record
from mesh.testing import Cluster
from tests.mesh.api.sdk.serving import stages
from tests.mesh.api.sdk.stepping import serve

pytestmark = pytest.mark.integration


@pytest.fixture
def task(m, jobs):
    return m.create("Agent", under=jobs, retries=0)


@pytest.fixture
def ana(node_home):
    with mesh.connect(home=node_home, session="ana") as session:
        yield session


def sending(sent, draft):
    def handler(task):
        text = task.step("draft", lambda: draft)
        if task.confirm("Send the draft?"):
            task.step("send", sent.append, text)

    return handler


def stale_run(m, task):
    """Return a claim of *task* that has loaded its steps, and has then been given up."""
    claimed = m.claim(task)
    claimed.step("plan", int)
    m.release(claimed)
    return claimed


def late_steps(m, claimed, *names):
    """Have the node store steps of an earlier run, as it does for one that returns late."""
    for name in names:
        key = claimed._steps.calls.make("step", name).key
        step = claimed._steps.line.add(Record(key=key, name=name, text='"unread"'))
        m.ask("loop_report", runs=[[claimed.id, {"attempt": claimed.attempt, "step": step}]])


@pytest.mark.parametrize("others", [[], ["other"]], ids=["shorter", "as long"])
def test_a_late_step_does_not_replace_the_draft_that_is_being_read(m, ana, task, others):
    def handler(task):
        task.step("plan", int)
        sending(sent, "read")(task)

    sent, stale = [], stale_run(m, task)
    serve(m, handler, task)
    late_steps(m, stale, "draft", *others)
    ana.answer(*m.questions(under=task), "yes")
    serve(m, handler, task)
    assert sent == ["read"]


def test_a_longer_line_asks_its_own_question_and_withdraws_the_other(m, ana, task):
    def handler(task):
        task.step("plan", int)
        sending(sent, "read")(task)

    sent, stale = [], stale_run(m, task)
    serve(m, handler, task)
    late_steps(m, stale, "draft", "second", "third")
    m.set_status(task, "pending")
    serve(m, handler, task)
    old, new = m.show(task)["questions"]
    assert (old["answer"]["withdrawn"], new["answer"]) == (True, None)
    assert [it["id"] for it in m.questions(under=task)] == [new["id"]]
    ana.answer(*m.questions(under=task), "yes")
    serve(m, handler, task)
    assert sent == ["unread"]


def test_another_line_does_not_get_the_yes(m, ana, task):
    def handler(task):
        task.step("plan", int)
        sending(sent, "read")(task)

    sent, stale = [], stale_run(m, task)
    serve(m, handler, task)
    ana.answer(task, "yes")
    late_steps(m, stale, "draft", "second", "third")
    serve(m, handler, task)
    assert (sent, stages(m, [task])) == ([], ["needs_answer"])


@pytest.mark.parametrize("other_side", ["works", "finishes"])
def test_the_line_that_has_read_a_yes_is_continued_or_else_flagged(other_side):
    def handler(side):
        def handle(task):
            plan = task.step("think", lambda: side)
            for _ in range(5 * (plan == "server")):
                task.step("look up", int)
            if plan == "server":
                if other_side == "works":
                    raise mesh.Fail("a bad moment")
                return plan
            if task.confirm("Refund $30?"):
                task.step("refund", paid.append, plan)
            return task.confirm("Close the ticket?") and plan

        return handle

    paid = []
    with (
        Cluster(["laptop", "server"]) as cluster,
        cluster.connect("laptop", session="ana") as laptop,
        cluster.connect("server") as server,
    ):
        task = laptop.create("Complaint")
        cluster.converge()
        cluster.partition("laptop")
        serve(server, handler("server"), "/")
        serve(laptop, handler("laptop"), "/")
        laptop.answer(task, "yes")
        serve(laptop, handler("laptop"), "/")
        cluster.heal()
        cluster.converge()
        if other_side == "works":
            laptop.answer(*laptop.questions(under=task), "yes")
            cluster.converge()
            serve(server, handler("server"), "/")
        shown = server.show(task)
        flags = ["discarded_yes"] if other_side == "finishes" else []
        assert [flag["code"] for flag in shown["flags"]] == (flags or ["runs_diverged"])
        assert (paid, server.result(task)) == (["laptop"], "server" if flags else "laptop")


@pytest.mark.parametrize("start", ["cancelled", "failed"])
def test_a_fresh_start_withdraws_the_earlier_question(m, ana, task, start):
    serve(m, sending(sent := [], "old"), task)
    if start == "cancelled":
        m.cancel(task)
        m.redrive(task, fresh=True)
    else:
        m.set_status(task, "failed")
        m.redrive(task, fresh=True)
    assert m.show(task)["questions"][0]["answer"]["withdrawn"]
    serve(m, sending(sent, "new"), task)
    ana.answer(*m.questions(under=task), "yes")
    serve(m, sending(sent, "new"), task)
    assert (sent, m.show(task)["flags"]) == (["new"], [])


@pytest.mark.parametrize("way", ["question", "its task", "its JSON"])
def test_a_second_yes_does_not_reach_the_next_question(m, ana, task, way):
    def handler(task):
        for amount in (5, 5000):
            if task.confirm(f"Refund ${amount}?"):
                task.step("refund", paid.append, amount)

    paid = []
    serve(m, handler, task)
    (read,) = m.questions(under=task)
    named = {"question": read, "its task": read["task"], "its JSON": json.loads(json.dumps(read))}
    assert ana.answer(named[way], "yes")["answered"] == [read["id"]]
    serve(m, handler, task)
    with pytest.raises(mesh.Precondition, match="no longer open"):
        ana.answer(named[way], "yes")
    with pytest.raises(mesh.Precondition, match=r"name the question.*Refund \$5000"):
        ana.answer(task, "yes")
    serve(m, handler, task)
    assert paid == [5]


@pytest.mark.parametrize("method", ["confirm", "ask"])
def test_a_question_cuts_off_no_step_beside_it(m, ana, task, method):
    async def refund(order):
        paid.append(order)
        await asyncio.sleep(0.3)

    async def small(task):
        await task.step("look up", asyncio.sleep, 0.1)
        await task.step("refund", refund, "small")

    async def handler(task):
        async with asyncio.TaskGroup() as group:
            group.create_task(small(task))
            group.create_task(getattr(task, method)("Refund the large order?"))

    paid = []
    serve(m, handler, task)
    ana.answer(task, "yes")
    serve(m, handler, task)
    assert (paid, stages(m, [task])) == (["small"], ["done"])


def test_a_deadline_holds_although_no_node_was_running(tmp_path, monkeypatch):
    def handler(task):
        return task.confirm("Refund at today's rate?", timeout=600)

    options = {"home": tmp_path / "desk", "listen": [], "mdns": False}
    with mesh.init(**options) as m:
        task = m.create("Complaint")
        serve(m, handler, "/")
        (question,) = m.show(task)["questions"]
    later = SimpleNamespace(time_ns=lambda: time.time_ns() + 601 * 10**9)
    monkeypatch.setattr("mesh.node.clock.time", later)
    assert not perform(options["home"], "questions", {})
    with pytest.raises(mesh.MeshError, match=r"was up at|no open question"):
        perform(options["home"], "answer", {"node": task.id, "text": "yes"})
    with mesh.init(**options) as m:
        serve(m, handler, "/")
        assert (m.result(task), "deadline" in question) == (False, True)
