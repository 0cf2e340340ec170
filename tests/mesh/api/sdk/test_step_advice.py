"""The refusal of an item that is not compared, and the remedies that refusals name."""

from contextlib import suppress
from functools import partial

import pytest

import mesh
from mesh.integrations.agent_run import AgentRun
from tests.mesh.api.sdk.stepping import approve, failure, serve, task

pytestmark = pytest.mark.integration
__all__ = ["approve", "task"]
REFUSAL = "differ only in an argument that is not compared"


class Order:
    """An ordinary class, as an ORM's."""


CLIENT = Order()


def ignore(*_):
    pass


def refuse(_):
    raise ConnectionError


#: Each makes the call of a step for a number, and says whether that is refused.
CALLS = {
    "an object": (lambda _: ("pay", ignore, Order()), True),
    "an object in a dictionary": (lambda _: ("pay", ignore, {"order": Order(), "sum": 3}), True),
    "an object in a partial": (lambda _: ("pay", partial(ignore, Order())), True),
    "the item in the name": (lambda it: (f"pay {it}", ignore, Order()), False),
    "the item beside the object": (lambda it: ("pay", ignore, it, Order()), False),
    "the same client": (lambda _: ("poll", ignore, CLIENT), False),
    "a closure": (lambda it: ("pay", ignore, lambda: it), False),
    "a retry": (lambda _: ("pay", refuse, Order()), False),
}


@pytest.mark.parametrize("case", CALLS)
def test_an_item_that_is_not_compared_is_refused(m, task, caplog, case):
    call, is_refused = CALLS[case]

    def handler(run):
        for number in range(3):
            with suppress(ConnectionError):
                run.step(*call(number))

    serve(m, handler, task)
    assert (m.show(task).stage == "failed", REFUSAL in caplog.text) == (is_refused, is_refused)


@pytest.mark.parametrize(
    ("prompts", "orders", "is_refused"),
    [("aa", "AB", True), ("ab", "AB", False), ("aa", "AA", False)],
)
def test_an_agents_deps_alone_do_not_tell_runs_apart(
    m, task, approve, caplog, *, prompts, orders, is_refused
):
    async def handler(run):
        for prompt, order in zip(prompts, orders, strict=True):
            await AgentRun.begin("desk", prompt, {"order": order, "attempt": run.attempt})
        return await run.confirm("Go on?")

    approve(handler)
    assert (m.show(task).stage == "failed", REFUSAL in caplog.text) == (is_refused, is_refused)


@pytest.mark.parametrize(
    ("conversations", "stage"),
    [(["", "ab", "abcd"], "done"), (["ab", "bc", "cd"], "done"), (["ab", "cde"], "failed")],
    ids=["growing", "sliding", "unrelated"],
)
def test_a_prompt_may_repeat_within_one_conversation(m, task, conversations, stage):
    async def handler(run):
        for messages in conversations:
            await AgentRun.begin("desk", "Go on", Order(), list(messages))

    serve(m, handler, task)
    assert m.show(task).stage == stage


@pytest.mark.parametrize("remedy", ["the earlier code", "without replay"])
def test_a_refusals_first_remedies_repeat_no_payment(m, node_home, task, remedy):
    def handler(run, prompt):
        run.step("pay", paid.append, prompt)
        return run.confirm("Go on?")

    paid = []
    serve(m, partial(handler, prompt="old"), task, replay=True)
    with mesh.connect(home=node_home, session="ana") as ana:
        ana.answer(m.questions(under=task)[0], "yes")
    serve(m, partial(handler, prompt="new"), task, replay=True)
    reason = failure(m, task)
    assert reason.index("earlier run") < reason.index("replay=False") < reason.index("--fresh")

    m.redrive(task)
    if remedy == "the earlier code":
        serve(m, partial(handler, prompt="old"), task, replay=True)
    else:
        serve(m, partial(handler, prompt="new"), task, replay=False)
    assert (m.result(task), paid) == (True, ["old"])
