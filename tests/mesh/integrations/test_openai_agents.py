"""What only the OpenAI Agents SDK has."""

import asyncio
import re
from types import SimpleNamespace

import pytest

import mesh
from tests.manual import page
from tests.mesh.integrations.desk import results
from tests.mesh.integrations.frameworks import OpenAiAgents, Summary
from tests.mesh.integrations.model import REFUND, call, plan
from tests.mesh.integrations.refunds import REFUNDED, assert_one_refund, handler_of, refund_of

pytestmark = pytest.mark.slow


def test_a_handoff_reaches_its_own_agent_in_each_run(desk):
    """As in openai/openai-agents-python 2216."""
    from agents import handoff

    clerk = OpenAiAgents(*desk.async_tools(), name="clerk", api="chat").agent
    triage = OpenAiAgents(handoffs=[handoff(clerk), OpenAiAgents(name="sales").agent])
    clerk.handoffs.append(triage.agent)

    async def handler(task):
        prompt = plan([call("transfer_to_clerk")], [refund_of(1)])
        return (await triage.runner.run(triage.agent, prompt)).last_agent is clerk

    assert (desk.finish(handler), desk.model.paid, len(desk.refunds)) == (True, 3, 1)


@pytest.mark.parametrize("entry", ["run", "stream"])
def test_a_guardrails_agent_runs_once_beside_the_first_request(desk, entry):
    """As in openai/openai-agents-python 2415."""
    from agents import GuardrailFunctionOutput, input_guardrail

    @input_guardrail
    async def screen(_context, _agent, _input):
        return GuardrailFunctionOutput(await OpenAiAgents(name="guard").run(plan()), False)

    agent = OpenAiAgents(*desk.async_tools(), input_guardrails=[screen])
    assert results(desk.finish(handler_of(agent, entry))) == REFUNDED
    assert_one_refund(desk, paid=4)


def test_the_provider_gets_the_same_requests_as_from_the_plain_runner(desk):
    """Tools' results keep their form, which temporalio/sdk-python 1180 could not store."""
    from agents import Runner, ToolOutputImage

    outputs = [Summary(results=["a"]), (1, {2: b"\xff"}), range(3), ToolOutputImage(file_id="f")]

    def give(number: int):
        """Give an object."""
        return outputs[number]

    agent = OpenAiAgents(give)
    prompt = plan([call("give", number=number) for number in range(len(outputs))])
    desk.finish(handler_of(agent, "run", prompt))
    desk.model.received = 0
    asyncio.run(Runner.run(OpenAiAgents(give).agent, prompt))
    requests = desk.model.bill.requests
    assert requests[:2] == requests[2:]


def test_a_tools_timeout_is_stored_and_also_holds_outside_a_task(desk):
    from agents import function_tool

    @function_tool(timeout=0.05)
    async def hang() -> str:
        """Never answer."""
        desk.look_ups.append(1)
        return await asyncio.Event().wait()

    agent = OpenAiAgents(hang, desk.async_tools()[1])
    answer = desk.finish(handler_of(agent, "run", plan([call("hang")], [refund_of(1)])))
    assert "timed out" in results(answer)[0] and desk.look_ups == [1]
    assert "timed out" in agent.run_sync(plan([call("hang")]))


def test_the_users_error_function_and_filter_still_apply(desk):
    from agents import RunConfig, function_tool

    @function_tool(failure_error_function=lambda _, error: f"sorry: {error}")
    def check(is_fraud: bool) -> str:
        """Check an order."""
        raise mesh.Fail("a fraud") if is_fraud else LookupError("unknown")

    def shorten(request):
        request.model_data.instructions = "Be brief."
        return request.model_data

    prompt = plan([call("check", is_fraud=False)], [call("check", is_fraud=True)])
    config = RunConfig(call_model_input_filter=shorten)
    assert desk.failure(lambda _: OpenAiAgents(check).run(prompt, run_config=config)) == "a fraud"
    last = desk.model.bill.requests[-1]
    assert (last["instructions"], last["input"][-1]["output"]) == ("Be brief.", "sorry: unknown")


def test_a_sub_agent_that_lacks_the_hooks_is_refused(desk):
    from agents import RunConfig

    clerk = OpenAiAgents(name="clerk").agent.as_tool("delegate", "Ask.", run_config=RunConfig())
    handler = handler_of(OpenAiAgents(clerk), "run", plan([call("delegate", input=plan())]))
    assert "agent 'clerk' are neither stored nor counted" in desk.objection(handler)


def test_a_tool_that_changes_its_context_is_refused(desk):
    from agents import RunContextWrapper

    def note(run: RunContextWrapper[Summary]) -> Summary:
        """Take a note."""
        calls.append("note")
        run.context.results.append("noted")
        return run.context

    def handler(_):
        return agent.run(plan([call("note")]), context=Summary(results=[]))

    calls, agent = [], OpenAiAgents(note)
    assert "has changed its agent's Summary" in desk.objection(handler)
    # The refusal has let the tool's step be stored.
    desk.replay = False
    assert (desk.run(handler).stage, calls) == ("done", ["note"])


def test_the_guides_hook_and_keep_give_each_run_the_same_context(desk):
    from agents import RunContextWrapper, handoff

    recipes = {"mesh": mesh}
    text = page("guides/use-a-framework.md").partition("## Get the same prompt")[2]
    exec(re.findall(r"(?ms)^```python\n(.*?)^```", text)[0], recipes)
    contexts = []

    def update_seat(run: RunContextWrapper) -> None:
        """Book a seat."""
        desk.look_ups.append(1)
        run.context.seat = "7A"

    clerk = OpenAiAgents(update_seat, desk.async_tools()[1], name="clerk").agent
    triage = OpenAiAgents(handoffs=[handoff(clerk, on_handoff=recipes["on_handoff"])])
    prompt = plan([call("transfer_to_clerk")], [call("update_seat")], [refund_of(1)])

    async def handler(task):
        contexts.append(SimpleNamespace(seat=None))
        await triage.run(prompt, context=contexts[-1], keep=["seat"])

    desk.finish(handler)
    first, resumed = contexts
    assert (resumed.flight, resumed.seat, desk.look_ups) == (first.flight, "7A", [1])


@pytest.mark.parametrize("feature", ["session", "needs_approval", "output_type", "ShellTool"])
def test_what_cannot_be_stored_is_refused_before_any_request(desk, feature):
    from agents import ShellTool, function_tool

    tools = {
        "needs_approval": [function_tool(desk.sync_tools()[1], needs_approval=True)],
        "output_type": [function_tool(desk.sync_tools()[0], output_type=Summary)],
        "ShellTool": [ShellTool(executor=str)],
    }
    agent = OpenAiAgents(handoffs=[OpenAiAgents(*tools.get(feature, ()), name="clerk").agent])
    session = object() if feature == "session" else None
    assert feature in desk.failure(lambda _: agent.run(REFUND, session=session))
    assert desk.model.paid == 0
