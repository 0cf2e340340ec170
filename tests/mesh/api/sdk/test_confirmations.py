"""A yes is one person's answer to one call, judged by the actions that follow."""

import asyncio
from contextlib import suppress

import pytest

import mesh
from mesh.features.tasks.steering import step_questions
from mesh.testing import Cluster
from tests.mesh.api.sdk.serving import stages
from tests.mesh.api.sdk.stepping import serve
from tests.waiting import wait_until

pytestmark = pytest.mark.integration


@pytest.fixture
def task(m, jobs):
    return m.create("Agent", under=jobs, retries=0)


@pytest.fixture
def ana(node_home):
    with mesh.connect(home=node_home, session="ana") as session:
        yield session


def refunding(kind, refunded, orders=(1, 2, 3), text="Refund it?", **options):
    def plain(task):
        for order in orders:
            with suppress(Exception):
                if task.confirm(text, **options):
                    task.step(f"refund {order}", refunded.append, order)

    async def awaiting(task):
        for order in orders:
            with suppress(Exception):
                if await task.confirm(text, **options):
                    await task.step(f"refund {order}", refunded.append, order)

    return plain if kind == "plain" else awaiting


@pytest.mark.parametrize("kind", ["plain", "async"])
def test_each_call_needs_its_own_yes(m, ana, task, kind):
    refunded, seen = [], []
    for answer in ["yes", "No.", "Y"]:
        serve(m, refunding(kind, refunded), task)
        seen.append((list(refunded), len(m.questions(under=task))))
        ana.answer(*m.questions(under=task), answer)
    serve(m, refunding(kind, refunded), task)
    assert seen == [([], 1), ([1], 1), ([1], 1)]
    assert (refunded, stages(m, [task])) == ([1, 3], ["done"])


def test_a_skipped_step_does_not_free_its_yes(m, ana, task):
    def handler(task):
        task.step("first", refunding("plain", refunded, [1]), task)
        refunding("plain", refunded, [2])(task)

    refunded = []
    serve(m, handler, task)
    ana.answer(task, "yes")
    for _ in range(2):
        m.set_status(task, "pending")
        serve(m, handler, task)
    assert (refunded, stages(m, [task])) == ([1], ["needs_answer"])


def test_changed_text_and_a_fresh_start_ask_again(m, ana, task):
    refunded = []
    serve(m, refunding("plain", refunded, [1], "Refund $5?"), task)
    ana.answer(task, "yes")
    serve(m, refunding("plain", refunded, [1], "Refund $500?"), task)
    assert (refunded, [it["text"] for it in m.questions(under=task)]) == ([], ["Refund $500?"])
    ana.answer(*m.questions(under=task), "yes")
    serve(m, refunding("plain", refunded, [1], "Refund $500?"), task)
    m.ask("reopen", node=task.id)
    serve(m, refunding("plain", refunded, [1], "Refund $500?"), task)
    assert (refunded, stages(m, [task])) == ([1], ["needs_answer"])


def test_only_yes_or_no_answers_a_confirmation(m, ana, task):
    serve(m, refunding("plain", []), task)
    with pytest.raises(mesh.UsageError, match="does not answer a confirmation"):
        ana.answer(task, "yes, but only half")
    assert m.show(task)["wait"]["hint"].endswith("yes (or no)")
    assert stages(m, [task]) == ["needs_answer"]


def test_a_handler_cannot_say_yes(m, ana, jobs, task):
    serve(m, refunding("plain", []), task)
    other = m.create("Eager", under=jobs, retries=0)
    serve(m, lambda _: ana.answer(task, "yes"), other)
    with pytest.raises(mesh.TaskFailed, match="only a person can confirm"):
        m.result(other)
    assert stages(m, [task]) == ["needs_answer"]


def test_questions_that_are_open_together_are_answered_one_by_one(m, ana, task):
    async def paid():
        await asyncio.sleep(0.2)
        calls.append("paid")

    async def handler(task):
        asked = task.confirm("Refund?"), task.confirm("Close?"), task.step("paid", paid)
        return (await asyncio.gather(*asked))[:2]

    calls = []
    serve(m, handler, task)
    ids = {it["text"]: it["id"] for it in m.questions(under=task)}
    with pytest.raises(mesh.UsageError, match="2 open questions"):
        ana.answer(task, "yes")
    ana.answer(task, "no", question=ids["Close?"])
    assert stages(m, [task]) == ["needs_answer"]
    ana.answer(task, "yes", question=ids["Refund?"])
    serve(m, handler, task)
    assert (m.result(task), calls) == ([True, False], ["paid"])


def test_each_call_of_ask_is_a_question(m, ana, task):
    def handler(task):
        return [task.ask("Next?") for _ in range(2)]

    for answer in ["one", "two"]:
        serve(m, handler, task)
        ana.answer(task, answer)
    serve(m, handler, task)
    assert m.result(task) == ["one", "two"]


def test_without_again_a_text_has_one_answer(m, ana, task):
    def handler(task):
        return [task.ask("Next?", again=False) for _ in range(2)]

    serve(m, handler, task)
    ana.answer(task, "one")
    serve(m, handler, task)
    assert m.result(task) == ["one", "one"]


def test_a_timeout_gives_the_default(m, task):
    def handler(task):
        return [task.confirm("Refund?", timeout=0.1), task.ask("Who?", timeout=0.1, default="me")]

    wait_until(lambda: serve(m, handler, task) or stages(m, [task]) == ["done"])
    assert m.result(task) == [False, "me"]


def test_a_timeout_takes_effect_while_the_asker_is_off_and_stands(monkeypatch):
    monkeypatch.setattr(step_questions, "_OTHERS_AFTER_MS", 0)
    monkeypatch.setattr(step_questions, "_OTHERS_WITHIN_MS", 1)
    refunded = []
    handler = refunding("plain", refunded, [1], timeout="2s")
    with Cluster(["heir", "asker", "phone"], beat_s=0.5) as cluster:
        with cluster.connect("asker") as asker:
            task = asker.create("Agent")
            serve(asker, handler, "/")
        cluster.converge()
        cluster.partition("phone")
        with cluster.connect("phone", session="ana") as phone:
            phone.answer(task, "yes")
        cluster.kill("asker")
        with cluster.connect("heir") as heir:
            wait_until(lambda: serve(heir, handler, "/") or stages(heir, [task]) == ["done"])
            cluster.heal()
            wait_until(lambda: "late_answer" in str(heir.ask("report")))
    assert refunded == []


def test_two_questions_that_are_answered_apart_let_the_task_go_on():
    async def handler(task):
        return await asyncio.gather(task.confirm("Refund?"), task.confirm("Refund?"))

    with Cluster(["desk", "phone"]) as cluster, cluster.connect("desk") as desk:
        task = desk.create("Agent")
        serve(desk, handler, "/")
        questions = desk.questions()
        cluster.converge()
        cluster.partition("phone")
        for name, word, question in zip(cluster.names, ("yes", "no"), questions, strict=True):
            with cluster.connect(name, session="ana") as ana:
                ana.answer(task, word, question=question["id"])
        cluster.heal()
        wait_until(lambda: stages(desk, [task]) == ["ready"])
        serve(desk, handler, "/")
        assert sorted(desk.result(task)) == [False, True]
