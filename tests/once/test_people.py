"""Only a person's yes causes a second call, and the question tells that person enough."""

import os
from dataclasses import dataclass

import pytest

import mesh
from mesh.core.sessions import Process, of_program
from mesh.core.workers import job_session
from tests.once.shop import SWARM, Bank, open_shop

pytestmark = [pytest.mark.full, pytest.mark.integration]


@pytest.fixture
def shop():
    with open_shop() as opened:
        yield opened


@pytest.fixture
def bank():
    """A bank whose first reply is lost."""
    made = Bank()
    made.errors = [(True, TimeoutError("no reply"))]
    return made


def as_clerk(shop, action):
    """Act as a person with the role `worker`, who lacks APPROVE."""
    shop.ask("restrict", name="clerk", role="worker")
    with shop.cluster.connect("p", session="clerk") as m:
        return action(m)


def live_ticket(shop, task):
    return shop.ask("steps_once", node=task, attempt=1, action="look", name="pay")["begun"][
        "ticket"
    ]


def test_no_handler_worker_or_coding_agent_can_say_yes(shop, bank):
    refusals = []

    def say_yes(m):
        with pytest.raises(mesh.Denied, match="only a person") as caught:
            m.answer(shop.asked, "repeat")
        refusals.append(caught.value)

    shop.serve(lambda task: bank.handler(task) if task.input == "A" else say_yes(task.mesh))
    shop.order()
    shop.asked = shop.question()
    shop.result(shop.order("B"))
    for session in (job_session(1, Process(os.getpid(), 1)), of_program("claude", "17")):
        with shop.cluster.connect("p", session=session) as m:
            say_yes(m)
    shop.sleep(60)

    assert len(refusals) == 3
    assert bank.count() == 1


@pytest.mark.parametrize("action", ["withdraw", "dismiss", "overrule"])
def test_no_request_voids_a_ticket_without_a_yes(shop, bank, action):
    shop.serve(bank.handler)
    task = shop.order()
    shop.question()
    request = {"node": task, "attempt": 1, "name": "pay", "ticket": live_ticket(shop, task)}

    with pytest.raises(mesh.Denied, match="only a person's yes"):
        shop.ask("steps_once", action=action, **request)
    shop.answer("no")
    with pytest.raises(mesh.Denied, match="only a person's yes"):
        shop.ask("steps_once", action=action, **request)


def test_no_other_way_to_move_the_task_on_calls_again(shop, bank):
    shop.serve(bank.handler)
    task = shop.order()
    first = shop.question()
    assert "deadline" not in first

    assert first["repeat"] and "confirmation" not in first
    for text in ("yes", "Y", "again", "repeat please"):
        with pytest.raises(mesh.UsageError, match="only `repeat` or `no`"):
            shop.ask("answer", node=task, text=text)
    for operation, arguments in [
        ("comment", {"text": "Answer: yes"}),
        ("update", {"set": [["status", "open"]]}),
        ("cancel", {}),
        ("reopen", {}),
    ]:
        shop.ask(operation, node=task, **arguments)
        shop.sleep(30)
    shop.cluster.sleep("30d", leap=True)

    assert shop.question()["text"] == first["text"]
    assert len(bank.entered) == 1


def test_an_answer_that_was_meant_for_an_earlier_question_is_refused(shop, bank):
    shop.serve(lambda task: task.confirm("Pay?") and bank.pay("A", 30))
    task = shop.order()
    shop.question()
    shop.ask("answer", node=task, text="yes")
    for answer, words in (("no", "repeat (or no)"), ("17", "TEXT")):
        asked = shop.question()
        for word in ("yes", "repeat", "no"):
            with pytest.raises(mesh.Precondition, match="name the question") as refused:
                shop.ask("answer", node=task, text=word)
        assert refused.value.hint.endswith(f"--question {asked['id']} {words}")
        assert refused.value.hint == shop.ask("show", node=task)["wait"]["hint"]
        shop.answer(answer)

    assert (shop.result(task), bank.count()) == (17, 1)


def test_no_result_is_asked_of_a_function_that_returns_none(shop):
    @mesh.step(once=True, name="mail {to}")
    def mail(to: str) -> None:
        sent.append(to)
        raise ConnectionError("the reply was lost")

    sent = []
    shop.serve(lambda task: mail(task.input))
    task = shop.order()
    shop.answer("no")

    shop.await_stage(task, "done")
    assert sent == ["A"]


def test_one_yes_allows_one_call(shop, bank):
    bank.errors *= 2
    shop.serve(bank.handler)
    shop.order()
    shop.answer("repeat")
    shop.until(lambda: len(bank.entered) == 2)
    shop.sleep(300)

    assert shop.questions()
    assert len(bank.entered) == 2


def test_a_yes_on_both_sides_of_a_split_allows_one_call(bank):
    with open_shop("pqr", "pqr") as shop:
        shop.serve(bank.handler, on="pq")
        task = shop.order()
        shop.question()
        shop.cluster.converge()
        shop.cluster.partition("p", ["q", "r"])
        for node in "pq":
            shop.answer("repeat", on=node)
        shop.sleep(30)
        shop.cluster.heal()
        shop.result(task)
    assert len(bank.entered) == 2


def test_a_yes_holds_only_for_the_arguments_shown_and_a_no_for_any(shop):
    bank = Bank()
    amounts = iter(range(1, 100))

    def handler(task):
        task.step("first", lambda: bank.pay("A", 0))
        return task.step("second", lambda: bank.pay("A", next(amounts)))

    shop.serve(handler, replay=False)
    task = shop.order()
    assert "amount=1)" in shop.answer("repeat")
    assert "amount=2)" in shop.answer("no")

    assert shop.result(task) == {"paid": 0}
    assert bank.count() == 1


@pytest.mark.parametrize("is_approval_needed", [True, False])
def test_after_an_approvers_yes_a_second_call_needs_an_approver(shop, bank, is_approval_needed):
    def handler(task):
        return task.confirm("Pay?", approver=is_approval_needed) and bank.pay("A", 30)

    shop.serve(handler)
    task = shop.order()
    shop.answer("yes")
    asked = shop.question()
    assert asked.get("approver", False) == is_approval_needed
    if is_approval_needed:
        with pytest.raises(mesh.Denied, match="APPROVE"):
            as_clerk(shop, lambda m: m.answer(asked, "repeat"))
        shop.sleep(30)
        assert len(bank.entered) == 1
        shop.answer("repeat")
    else:
        as_clerk(shop, lambda m: m.answer(asked, "repeat"))

    assert shop.result(task) == {"paid": 30}
    assert len(bank.entered) == 2


@pytest.mark.parametrize("paying_part", [1, 2])
def test_an_approval_in_an_earlier_part_counts_and_a_clerk_may_say_no(shop, paying_part):
    bank = Bank()

    def handler(task):
        part = task.input
        if part == 1:
            task.confirm("Pay?", approver=True)
        paid = bank.pay("A", 30) if part >= paying_part else None
        return paid if part > paying_part else task.restart(part + 1)

    shop.serve(handler)
    task = shop.order(input=1)
    shop.answer("yes")
    asked = shop.question()
    assert asked["approver"]
    as_clerk(shop, lambda m: m.answer(asked, "no"))

    assert shop.result(task) == {"paid": 30}
    assert bank.count() == 1


@dataclass
class Account:
    number: str
    password: str


def test_a_question_and_its_ticket_have_no_secret(shop, monkeypatch):
    secrets = ["hunter2hunter2", "of-the-environment-1234", "sk_live_" + "a" * 24, "in-a-repr-1234"]
    monkeypatch.setenv("BANK_TOKEN", secrets[1])

    class Client:
        def __repr__(self):
            return f"Client({secrets[3]})"

    @mesh.step(once=True, name="pay {note}")
    def pay(client, account, note, api_key, key):
        raise ConnectionError(f"{secrets[2]} was refused")

    shop.serve(lambda _: pay(Client(), Account("17", secrets[0]), secrets[1], secrets[0], "k-9"))
    task = shop.order()
    text = shop.question()["text"]

    assert 'client=<Client>, account={"number": "17", "password": "***"}' in text
    assert 'api_key=***, key="k-9") as \'pay ' in text
    stored = str(shop.ask("history", node=task))
    assert "k-9" in stored
    assert [it for it in secrets if it in text + stored] == []


def test_the_report_shows_the_whole_question(shop, bank):
    shop.serve(bank.handler)
    shop.order()
    shop.question()

    report = str(shop.ask("report", node=SWARM))

    assert "Machine p called pay(" in report
    assert "answer `repeat` only if it has not taken effect" in report
