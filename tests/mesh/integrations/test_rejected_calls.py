"""A resumed agent that rejects a stored call must not let its model order that effect again."""

import pytest

import mesh
from tests.mesh.integrations.desk import Desk, results
from tests.mesh.integrations.frameworks import OpenAiAgents, PydanticAi
from tests.mesh.integrations.model import call, plan

pytestmark = pytest.mark.full

PAY_AND_LOOK = plan([call("look_up", order=1), call("pay", order=17)], [call("look_up", order=2)])


@pytest.fixture(params=[PydanticAi, OpenAiAgents])
def framework(request):
    pytest.importorskip(request.param.package)
    return request.param


@pytest.fixture
def desk(m, model, caplog):
    """Its third request is refused, so that the task is to be resumed after the payment."""
    model.refusals = {3: 500}
    return Desk(m, model, caplog, replay=True)


def tools_of(desk, *, has_reason=False):
    def pay(order: int) -> str:
        desk.refunds.append(order)
        return "paid"

    def pay_with_reason(order: int, reason: str) -> str:
        return pay(order)

    pay_with_reason.__name__ = "pay"
    return desk.async_tools()[0], pay_with_reason if has_reason else pay


@pytest.mark.parametrize("entry", ["run", "stream"])
def test_new_parameter_fails_the_task_until_the_call_is_accepted(desk, entry):
    pytest.importorskip("pydantic_ai")

    def handler_of(**options):
        return lambda _: getattr(PydanticAi(*tools_of(desk, **options)), entry)(PAY_AND_LOOK)

    assert "500" in desk.failure(handler_of())
    reason = desk.failure(handler_of(has_reason=True))
    assert "has rejected the stored call" in reason and "tool 1.2 pay" in reason
    assert desk.model.received == 3
    assert results(desk.finish(handler_of()))[1] == "paid"
    assert (desk.refunds, desk.model.paid) == ([17], 3)


def test_openais_sdk_gives_the_stored_result_without_checking_the_arguments(desk):
    pytest.importorskip("agents")
    desk.failure(lambda _: OpenAiAgents(*tools_of(desk)).run(PAY_AND_LOOK))
    agent = OpenAiAgents(*tools_of(desk, has_reason=True))
    assert results(desk.finish(lambda _: agent.run(PAY_AND_LOOK)))[1] == "paid"
    assert desk.refunds == [17]


def test_refusal_holds_in_a_sub_agent_although_the_handler_catches_it(desk):
    pytest.importorskip("pydantic_ai")
    desk.model.refusals = {4: 500}

    def handler_of(**options):
        clerk = PydanticAi(*tools_of(desk, **options), name="clerk")
        return lambda _: PydanticAi(clerk.as_tool()).run(
            plan([call("delegate", input=PAY_AND_LOOK)])
        )

    async def catching(task):
        try:
            return await handler_of(has_reason=True)(task)
        except Exception:  # noqa: BLE001
            return "gone on"

    desk.failure(handler_of())
    assert "has rejected the stored call" in desk.failure(catching)
    assert desk.model.received == 4


def test_unfinished_call_counts_if_it_has_a_stored_step(framework, desk):
    async def pay(order: int) -> str:
        await mesh.current_task().step("payment", desk.refunds.append, order)
        raise mesh.Fail("the receipt cannot be printed")

    look_up, with_reason = tools_of(desk, has_reason=True)
    desk.failure(lambda _: framework(look_up, pay).run(PAY_AND_LOOK))
    reason = desk.failure(lambda _: framework(look_up, with_reason).run(PAY_AND_LOOK))
    assert ("has rejected the stored call" in reason, desk.model.received) == (True, 1)


def test_removed_tool_is_only_flagged(desk):
    pytest.importorskip("pydantic_ai")
    look_up, pay = tools_of(desk)
    desk.failure(lambda _: PydanticAi(look_up, pay).run(PAY_AND_LOOK))
    shown = desk.run(lambda _: PydanticAi(look_up).run(PAY_AND_LOOK))
    assert (shown.stage, "steps_mixed" in str(shown["flags"])) == ("done", True)


def test_without_replay_the_run_goes_on(framework, desk):
    desk.replay = False
    desk.failure(lambda _: framework(*tools_of(desk)).run(PAY_AND_LOOK))
    agent = framework(*tools_of(desk, has_reason=True))
    assert desk.run(lambda _: agent.run(PAY_AND_LOOK)).stage == "done"


def test_call_that_each_run_rejects_is_no_departure(framework, desk):
    agent = framework(*tools_of(desk, has_reason=True))
    desk.failure(lambda _: agent.run(PAY_AND_LOOK))
    desk.finish(lambda _: agent.run(PAY_AND_LOOK))
    assert (desk.refunds, desk.model.paid) == ([], 3)


def test_tool_with_a_prefix_is_known_by_its_position(desk):
    pydantic_ai = pytest.importorskip("pydantic_ai")

    def handler_of(**options):
        toolset = pydantic_ai.FunctionToolset(tools_of(desk, **options), id="shop").prefixed("shop")
        prompt = PAY_AND_LOOK.replace('"name": "', '"name": "shop_')
        return lambda _: PydanticAi(toolsets=[toolset]).run(prompt)

    desk.failure(handler_of())
    assert "has rejected the stored call" in desk.failure(handler_of(has_reason=True))


@pytest.mark.parametrize("entry", ["run", "stream"])
def test_guardrail_that_rejects_only_in_the_resumed_run_fails_the_task(desk, entry):
    agents = pytest.importorskip("agents")
    look_up, pay = tools_of(desk)

    @agents.tool_input_guardrail
    def once(_):
        verdict = agents.ToolGuardrailFunctionOutput
        return verdict.reject_content("over the limit") if desk.refunds else verdict.allow()

    agent = OpenAiAgents(look_up, agents.function_tool(pay, tool_input_guardrails=[once]))
    desk.failure(lambda _: agent.run(PAY_AND_LOOK))
    reason = desk.failure(lambda _: getattr(agent, entry)(PAY_AND_LOOK))
    assert ("has rejected the stored call" in reason, desk.model.received) == (True, 3)
