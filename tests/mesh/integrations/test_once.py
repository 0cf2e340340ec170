"""A `once` step in the tools of each framework, by the count of the bank."""

import time

import pytest

import mesh
from mesh.testing import Cluster, rehearsals
from tests.mesh.integrations.desk import results
from tests.mesh.integrations.graphs import agent as durable_agent
from tests.mesh.integrations.graphs import asking, chain, durable, handler_of
from tests.mesh.integrations.model import ANY_AMOUNT, call, plan, serving_model

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
each_kind = pytest.mark.parametrize("is_async", [True, False], ids=["async", "sync"])
REFUND = [call("refund", order=17, amount=30)]
OTHER_REFUND = [call("refund", order=17, amount=ANY_AMOUNT)]


class Bank:
    """Raises its *errors* in turn. One of the class *declined* has paid nothing."""

    def __init__(self, *errors, declined=(), lasting_s=0):
        self.ledger = []
        self._errors = list(errors)
        self._declined = declined
        self._lasting_s = lasting_s

    def _pay(self, order, amount):
        error = self._errors.pop(0) if self._errors else None
        if not isinstance(error, self._declined):
            self.ledger.append((order, amount))
        time.sleep(self._lasting_s)
        if error:
            raise error
        return f"paid {amount}"

    def tool(self, is_async, *, is_direct=False):
        """Return a tool that calls a `once` step; or with *is_direct*, one that is such a step."""
        declare = mesh.step(once=True, name="refund {order}", no_effect=self._declined)
        if is_async:

            @declare
            async def pay(order: int, amount: int) -> str:
                """Refund an order."""
                return self._pay(order, amount)

            async def refund(order: int, amount: int) -> str:
                """Refund an order."""
                return await pay(order, amount)
        else:

            @declare
            def pay(order: int, amount: int) -> str:
                """Refund an order."""
                return self._pay(order, amount)

            def refund(order: int, amount: int) -> str:
                """Refund an order."""
                return pay(order, amount)

        pay.__name__ = "refund"
        return pay if is_direct else refund


def handler_for(agent, prompt, is_async):
    async def run(_):
        return await agent.run(prompt)

    return run if is_async else lambda _: agent.run_sync(prompt)


def it_has_happened(question):
    return "paid by hand" if question.startswith("What is the result") else "no"


@each_kind
@pytest.mark.parametrize("is_direct", [False, True], ids=["inside", "direct"])
def test_the_model_never_gets_an_error_after_which_the_bank_may_have_paid(
    framework, desk, is_async, is_direct
):
    _, forgiven = framework.forgiving()
    bank = Bank(forgiven("no reply"))
    agent, _ = framework.forgiving(bank.tool(is_async, is_direct=is_direct))

    handler = handler_for(agent, plan(REFUND, REFUND), is_async)
    answer = desk.finish(handler, says=it_has_happened)

    assert results(answer) == ["paid by hand"] * 2
    assert bank.ledger == [(17, 30)]
    assert len(desk.questions) == 2


@each_kind
def test_the_model_may_try_again_after_an_error_without_effect(framework, desk, is_async):
    _, forgiven = framework.forgiving()
    bank = Bank(forgiven("declined"), declined=forgiven)
    agent, _ = framework.forgiving(bank.tool(is_async))

    answer = desk.finish(handler_for(agent, plan(REFUND, REFUND), is_async))

    assert results(answer)[-1] == "paid 30"
    assert (bank.ledger, desk.questions) == ([(17, 30)], [])


@each_kind
def test_a_model_that_repeats_its_call_gets_the_first_result(framework, desk, is_async):
    bank = Bank()
    agent = framework(bank.tool(is_async))

    handler = handler_for(agent, plan(REFUND * 2, OTHER_REFUND), is_async)
    answer = desk.finish(handler, says=it_has_happened)

    assert results(answer) == ["paid 30"] * 3
    assert bank.ledger == [(17, 30)]
    (question,) = desk.questions
    assert "with other arguments: pay(order=17, amount=102)" in question


@each_kind
def test_an_agent_pays_once_in_its_rehearsals(framework, model, is_async):
    bank = Bank()
    handler = handler_for(framework(bank.tool(is_async)), plan(OTHER_REFUND), is_async)
    points = []
    for rehearsal in rehearsals(handler):
        bank.ledger.clear()
        answer = rehearsal.run()
        ((_, amount),) = bank.ledger
        assert results(answer) == [f"paid {amount}"], rehearsal
        points.append(str(rehearsal))
    assert sum("during the call" in it for it in points) == 1


@each_kind
def test_an_agent_on_each_side_of_a_split_pays_once(framework, monkeypatch, is_async):
    bank = Bank(lasting_s=1)
    with Cluster(["a", "b"], virtual=True) as cluster, serving_model() as model:
        for name, value in model.environment().items():
            monkeypatch.setenv(name, value)

        def program(m):
            agent = framework(bank.tool(is_async))
            m.serve(handler_for(agent, plan(REFUND), is_async), under="/", replay=True)

        cluster.partition("a", "b")
        for node in "ab":
            with cluster.connect(node) as m:
                task = m.create("Refund", key="17")
        cluster.start(["a", "b"], program)
        cluster.sleep(30)
        cluster.heal()
        with cluster.connect("b") as m:
            assert results(m.result(task, timeout_s=300)) == ["paid 30"]
        cluster.sleep(30)
        calls = [it for it in cluster.verdict().calls if it.step.endswith("refund 17")]
    assert bank.ledger == [(17, 30)]
    assert [it.node for it in calls] == ["a"]


@each_kind
def test_a_durable_graphs_tool_is_not_repeated_after_an_error(desk, is_async):
    pytest.importorskip("langgraph")
    bank = Bank(ConnectionError("no reply"))
    graph = durable_agent(bank.tool(is_async))

    handler = asking(graph, "ainvoke" if is_async else "invoke", plan(REFUND, REFUND))
    answer = desk.finish(handler, says=it_has_happened)

    assert results(answer) == ["paid by hand"] * 2
    assert bank.ledger == [(17, 30)]


def after_a_fresh_start(desk, bank, run_agent):
    """The first call loses its reply, and the task fails later."""

    def handler(task):
        answer = run_agent(task)
        if len(desk.questions) == 2:
            raise mesh.Fail("no printer")
        return answer

    assert desk.run(handler, says=it_has_happened).stage == "failed"
    desk.m.redrive(desk.task, fresh=True)
    assert desk.run(handler, says=it_has_happened).stage == "done"
    assert results(desk.m.result(desk.task)) == ["paid by hand"]
    assert bank.ledger == [(17, 30)]
    unknown, _, repeat = desk.questions
    assert "outcome is unknown" in unknown and "a second time?" in repeat


def test_a_tool_pays_once_through_an_unknown_outcome_and_a_fresh_start(framework, desk):
    bank = Bank(ConnectionError("no reply"))
    agent = framework(bank.tool(is_async=False))
    after_a_fresh_start(desk, bank, handler_for(agent, plan(REFUND), is_async=False))


def test_a_durable_graph_pays_once_through_an_unknown_outcome_and_a_fresh_start(desk):
    pytest.importorskip("langgraph")
    bank = Bank(ConnectionError("no reply"))
    graph = durable_agent(bank.tool(is_async=False))
    after_a_fresh_start(desk, bank, asking(graph, "invoke", plan(REFUND)))


@pytest.mark.parametrize("entry", ["invoke", "ainvoke"])
def test_a_node_that_runs_again_after_an_interrupt_pays_once(desk, entry):
    """LangGraph runs such a node from its start, as its reports 3126 and 6626 show."""
    interrupt = pytest.importorskip("langgraph.types").interrupt
    bank = Bank()
    refund = bank.tool(is_async=False)

    def node(_):
        return {"notes": [refund(17, 30), interrupt("Anything else?")]}

    result = desk.finish(handler_of(durable(chain(node)), entry, {}), says=lambda _: "no")

    assert result == ["paid 30", "no"]
    assert (bank.ledger, desk.questions) == ([(17, 30)], ["Anything else?"])
