"""`confirm(approver=True)`, judged by what the handler pays."""

import logging

import pytest

import mesh
from mesh.features.agents.questions import ASKED_AGAIN
from tests.waiting import wait_until

pytestmark = pytest.mark.integration


@pytest.fixture
def clerk(m, node_home):
    """A person with the role `worker`."""
    m.ask("restrict", name="clerk", role="worker")
    with mesh.connect(home=node_home, session="clerk") as session:
        yield session


def desk(m, jobs, paid, *, approver=True, is_interrupted=False, **options):
    async def refund(task):
        if await task.confirm("Refund $30?", approver=approver, **options):
            if is_interrupted:
                await task.ask("Which account?")
            await task.step("pay", paid.append, task.title)

    m.serve(refund, under=jobs, until_empty=True, replay=True)


def test_only_an_approvers_yes_pays(m, jobs, clerk):
    task = m.create("Order", under=jobs, retries=0)
    paid = []
    desk(m, jobs, paid)
    with pytest.raises(mesh.Denied, match="APPROVE"):
        clerk.answer(task, "yes")
    desk(m, jobs, paid)
    assert paid == []
    m.answer(task, "yes")
    desk(m, jobs, paid)
    assert (paid, m.show(task)["stage"], m.show(task)["flags"]) == (["Order"], "done", [])


@pytest.mark.parametrize(("word", "expected"), [("yes", ["Order"]), ("no", [])])
def test_a_stored_yes_without_an_approval_is_asked_again(m, jobs, clerk, word, expected):
    task = m.create("Order", under=jobs, retries=0)
    paid = []
    desk(m, jobs, paid, approver=False)
    clerk.answer(task, "yes")
    desk(m, jobs, paid, approver=False, is_interrupted=True)
    clerk.answer(task, "The usual one")
    desk(m, jobs, paid)
    assert (paid, [it["text"] for it in m.questions(under=jobs)]) == (
        [],
        [f"Refund $30?{ASKED_AGAIN}"],
    )
    m.answer(*m.questions(under=task), word)
    desk(m, jobs, paid)
    assert (paid, m.show(task)["stage"]) == (expected, "done")


def test_an_approvers_stored_yes_is_not_asked_again(m, jobs):
    task = m.create("Order", under=jobs, retries=0)
    paid = []
    desk(m, jobs, paid, approver=False)
    m.answer(task, "yes")
    desk(m, jobs, paid, is_interrupted=True)
    m.answer(task, "The usual one")
    desk(m, jobs, paid)
    assert paid == ["Order"]


def test_a_loop_that_ends_when_empty_waits_for_a_validators_answer(m, jobs, node_home):
    m.ask("restrict", name="manager", role="validator")
    task = m.create("Order", under=jobs, retries=0)
    paid = []
    desk(m, jobs, paid)
    with mesh.connect(home=node_home, session="manager") as manager:
        manager.answer(task, "yes")
    desk(m, jobs, paid)
    assert paid == ["Order"]


def test_a_timeout_pays_nothing(m, jobs):
    task = m.create("Order", under=jobs, retries=0)
    paid = []
    desk(m, jobs, paid, timeout=0)
    wait_until(lambda: m.show(task)["stage"] != "needs_answer")
    desk(m, jobs, paid, timeout=0)
    assert (paid, m.show(task)["stage"]) == ([], "done")


def test_a_name_is_no_approver(m, jobs):
    task = m.create("Order", under=jobs, retries=0)
    desk(m, jobs, [], approver="maria")
    with pytest.raises(mesh.TaskFailed, match="invalid approver"):
        m.result(task)


def test_the_log_has_no_terminal_escapes(m, jobs, caplog):
    def handler(task):
        raise ValueError(task.input)

    m.create("Order", under=jobs, retries=0, input="\x1b]0;owned\x07\x1b[2J\u202e")
    with caplog.at_level(logging.WARNING, "mesh"):
        m.serve(handler, under=jobs, until_empty=True)
    assert "Traceback" in caplog.text and "owned" in caplog.text
    assert not {"\x1b", "\x07", "\u202e"} & set(caplog.text)
