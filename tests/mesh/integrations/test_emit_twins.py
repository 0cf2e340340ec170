"""
A twin test: each agent runs with and without `emit`, against a provider of its own.

The results, the provider's requests and the counted costs must be equal, and the cost must be the
provider's bill. Only the fields in `MAY_DIFFER` are left out. The stream must end
with the text that the agent has accepted.
"""

import asyncio
import json
from importlib.util import find_spec
from typing import NamedTuple

import pytest

import mesh
from tests.mesh.api.sdk.provider import CLAUDE, GPT
from tests.mesh.api.sdk.replies import price
from tests.mesh.api.sdk.streams import Page
from tests.mesh.integrations.desk import Desk
from tests.mesh.integrations.hosts import ADVISOR, ITERATION_USD, add_iteration, change_replies
from tests.mesh.integrations.model import call, plan, serving_model

pytestmark = [
    pytest.mark.full,
    pytest.mark.filterwarnings("ignore:.* is deprecated", "ignore::ResourceWarning"),
]
#: LangChain sends the `status` of an earlier call back only if that was not streamed.
MAY_DIFFER = {"stream", "stream_options", "status"}
LOOK_UP = plan([call("look_up", order=17)])
CHAT = f"openai-chat:{GPT}"
CHARGE = 0.05


class Outcome(NamedTuple):
    result: object
    requests: list
    usd: float


async def look_up(order: int) -> str:
    """Look an order up."""
    return f"order {order} is paid"


def comparable(fields):
    return {key: value for key, value in fields.items() if key not in MAY_DIFFER}


@pytest.fixture
def twins(m, monkeypatch, caplog):
    """Return a function that runs `agent(emit)` twice, and returns its result and its stream."""

    def run(agent, host, emit):
        async def handler(task):
            try:
                outcome = await agent(emit)
            except Exception as error:  # noqa: BLE001 - each framework has its own
                outcome = type(error).__name__
            await task.confirm("Go on?")  # So a second run replays the agent.
            return outcome

        with serving_model() as model:
            for name, value in model.environment().items():
                monkeypatch.setenv(name, value)
            host(model)
            desk = Desk(m, model, caplog, replay=True)
            shown = desk.run(handler)
        assert (shown.stage, shown["flags"], desk.warnings()) == ("done", [], [])
        usd = shown["usage"].get("estimated_cost_usd") or shown["usage"]["cost_usd"]
        assert usd == pytest.approx(model.bill.usd, abs=0.0001)
        requests = json.loads(json.dumps(model.bill.requests), object_hook=comparable)
        return Outcome(m.result(desk.task), requests, usd), Page().read(m, desk.task)

    def run_both(agent, host=ordinary):
        plain, _ = run(agent, host, emit=False)
        emitting, page = run(agent, host, emit=True)
        assert emitting == plain
        return plain.result, page

    return run_both


def require(package):
    if find_spec(package) is None:
        pytest.skip(f"{package} is not installed; `make test-full` installs it")


# -- hosts ----------------------------------------------------------------------------------------


def ordinary(_model):
    pass


def billing(model, change, usd):
    """Let *change* edit each reply, which then costs *usd*."""

    def changed(events, whole):
        change(events, whole)
        model.bill.usd = model.paid * usd(whole)

    change_replies(model, changed)


def states_its_cost(model):
    def change(events, whole):
        for reply in (whole, *events):
            reply["provider"] = "OpenAI"
            if reply["usage"]:
                reply["usage"]["cost"] = CHARGE

    billing(model, change, lambda _: CHARGE)


def repeats_its_usage(model):
    def change(events, whole):
        for event in events:
            event["usage"] = whole["usage"]

    change_replies(model, change)


def has_a_tier(model):
    def change(events, whole):
        for reply in (whole, *(it.get("response", it) for it in events)):
            reply["service_tier"] = "priority"

    def usd(whole):
        cached = 30_000 * (model.paid > 1)
        units = {"input_tokens": 30_300, "cache_read_tokens": cached, "output_tokens": 200}
        return price(whole["model"], "openai", {"service_tier": "priority"}, **units)

    billing(model, change, usd)


def has_an_advisor(model):
    change_replies(model, add_iteration("advisor_message", ADVISOR), ITERATION_USD)


def saying(*texts, cuts_off=()):
    """Return a chat host with these replies, of which those with the numbers *cuts_off* are cut."""

    def host(model):
        model._calls = lambda *_: []

        def change(events, whole):
            text = texts[model.paid - 1]
            events[0]["choices"][0]["delta"]["content"] = text
            whole["choices"][0]["message"]["content"] = text
            if model.paid in cuts_off:
                for reply in (whole, events[1]):
                    reply["choices"][0]["finish_reason"] = "length"

        change_replies(model, change)

    return host


# -- agents ---------------------------------------------------------------------------------------


def pydantic_ai(
    api, prompt=LOOK_UP, model=None, capabilities=(), validator=None, *, is_streamed=False
):
    require("pydantic_ai")
    from pydantic_ai import Agent
    from pydantic_ai.models.openrouter import OpenRouterModel
    from pydantic_ai.providers.openrouter import OpenRouterProvider

    from mesh.integrations.pydantic_ai import MeshDurability

    async def run(emit):
        from openai import AsyncOpenAI

        chosen = {"chat": CHAT, "responses": f"openai:{GPT}", "anthropic": f"anthropic:{CLAUDE}"}
        if api == "openrouter":
            provider = OpenRouterProvider(openai_client=AsyncOpenAI())
            chosen[api] = OpenRouterModel(f"openai/{GPT}", provider=provider)
        listed = [*capabilities, MeshDurability(emit=emit)]
        agent = Agent(model() if model else chosen[api], tools=[look_up], capabilities=listed)
        if validator:
            agent.output_validator(validator)
        if not is_streamed:
            return (await agent.run(prompt)).output
        async with agent.run_stream(prompt) as result:
            return await result.get_output()

    return run


def langgraph(api, prompt=LOOK_UP, middleware=()):
    require("langgraph")
    from langchain.agents import create_agent
    from langchain.chat_models import init_chat_model

    from mesh.integrations.langgraph import durable

    async def run(emit):
        if api == "anthropic":
            model = init_chat_model(CLAUDE)
        else:
            model = init_chat_model(GPT, use_responses_api=api == "responses")
        graph = create_agent(model, [look_up], middleware=middleware)
        state = await durable(graph, emit=emit).ainvoke({"messages": prompt})
        return str(state["messages"][-1].text)

    return run


def agents(api, prompt=LOOK_UP, *, is_streamed=False, **options):
    require("agents")
    import agents as sdk
    from openai import AsyncOpenAI

    from mesh.integrations.openai_agents import MeshRunner

    async def run(emit):
        sdk.set_tracing_disabled(True)
        kind = sdk.OpenAIResponsesModel if api == "responses" else sdk.OpenAIChatCompletionsModel
        tools = [sdk.function_tool(look_up)]
        agent = sdk.Agent("support", model=kind(GPT, AsyncOpenAI()), tools=tools, **options)
        if not is_streamed:
            return (await MeshRunner.run(agent, prompt, emit=emit)).final_output
        result = MeshRunner.run_streamed(agent, prompt, emit=emit)
        async for _ in result.stream_events():
            pass
        return result.final_output

    return run


FRAMEWORKS = [pydantic_ai, langgraph, agents]


# -- the bill -------------------------------------------------------------------------------------


@pytest.mark.parametrize("framework", FRAMEWORKS)
@pytest.mark.parametrize(
    ("api", "host", "prompt"),
    [
        ("chat", ordinary, LOOK_UP),
        ("responses", ordinary, LOOK_UP),
        ("openrouter", states_its_cost, LOOK_UP),
        ("chat", repeats_its_usage, plan()),
        ("chat", has_a_tier, plan()),
    ],
    ids=["chat", "responses", "stated cost", "repeated usage", "tier"],
)
def test_an_agent_gives_the_same_answer_at_the_same_cost(twins, framework, api, host, prompt):
    answer, page = twins(framework(api, prompt), host)
    assert "results" in json.loads(answer)
    assert (page.text, page.kinds.keys()) == (answer, {"value"})


@pytest.mark.parametrize(
    ("framework", "host"), [(pydantic_ai, ordinary), (langgraph, has_an_advisor)]
)
def test_anthropics_agent_gives_the_same_answer_at_the_same_cost(twins, framework, host):
    answer, page = twins(framework("anthropic"), host)
    assert page.text == answer


@pytest.mark.parametrize("framework", [pydantic_ai, agents])
def test_a_run_that_the_program_streams_is_emitted_too(twins, framework):
    answer, page = twins(framework("responses", is_streamed=True))
    assert (page.text, page.kinds.keys()) == (answer, {"value"})


def test_the_agents_sdk_counts_an_empty_reply_that_is_cut_off(twins):
    assert twins(agents("chat", plan()), saying("", cuts_off=[1]))[0] == "ModelBehaviorError"


# -- rejected replies -----------------------------------------------------------------------------

BAD = "I cannot help ann@example.com."
GOOD = "Your parcel comes on Monday."


def is_bad(text):
    return "cannot" in text


@pytest.mark.parametrize("way", ["model", "capability"])
@pytest.mark.parametrize("cause", ["cut off", "judged"])
def test_pydantic_ais_fallback_replaces_a_reply(twins, way, cause):
    require("pydantic_ai")
    from pydantic_ai import ModelResponse
    from pydantic_ai.capabilities import ModelFallback
    from pydantic_ai.exceptions import OutputTokenLimitExceeded
    from pydantic_ai.models.fallback import FallbackModel

    def judge(response: ModelResponse) -> bool:
        return is_bad(response.text)

    on = judge if cause == "judged" else [OutputTokenLimitExceeded]
    options = {"model": lambda: FallbackModel(CHAT, CHAT, fallback_on=on)}
    if way == "capability":
        options = {"capabilities": [ModelFallback(f"{CHAT}-2024-08-06", fallback_on=on)]}
    host = saying(BAD, GOOD, cuts_off=[1] if cause == "cut off" else [])

    answer, page = twins(pydantic_ai("chat", plan(), **options), host)

    assert answer == page.text == GOOD


@pytest.mark.parametrize(
    ("second", "outcome", "shown"), [(GOOD, GOOD, GOOD), (BAD, "OutputRetriesExceeded", "")]
)
def test_pydantic_ais_validator_rejects_a_reply(twins, second, outcome, shown):
    def validate(text: str) -> str:
        from pydantic_ai import ModelRetry

        if is_bad(text):
            raise ModelRetry("Try again")
        return text

    answer, page = twins(pydantic_ai("chat", plan(), validator=validate), saying(BAD, second))

    assert (answer, page.text, page.withdrawn) == (outcome, shown, [])


def test_pydantic_ais_hook_changes_a_reply(twins):
    require("pydantic_ai")
    from dataclasses import replace

    from pydantic_ai.capabilities import Hooks
    from pydantic_ai.messages import TextPart

    async def redact(_context, *, request_context, response):
        return replace(response, parts=[TextPart(GOOD)])

    hook = Hooks(after_model_request=redact)
    answer, page = twins(pydantic_ai("chat", plan(), capabilities=[hook]), saying(BAD))

    assert (answer, page.values, page.withdrawn) == (GOOD, [GOOD], [])


@pytest.mark.parametrize(
    ("way", "outcome", "shown"),
    [
        ("writes", GOOD, GOOD),
        # LangGraph stores only what a node returns, so the replay lacks a change in place.
        ("changes", BAD, GOOD),
        ("removes", "[]", ""),
        ("raises", "KeyError", ""),
    ],
)
def test_langchains_guardrail_changes_or_blocks_a_reply(twins, way, outcome, shown):
    require("langgraph")
    from langchain.agents.middleware import after_model
    from langchain_core.messages import AIMessage, RemoveMessage

    @after_model
    async def check(state, _runtime):
        await mesh.current_task().confirm("Check it?")  # So a later run has the verdict.
        reply = state["messages"][-1]
        if way == "changes":
            reply.content = GOOD
            return None
        written = {"writes": AIMessage(GOOD, id=reply.id), "removes": RemoveMessage(reply.id)}
        return {"messages": [written[way]]}

    answer, page = twins(langgraph("chat", plan(), [check]), saying(BAD))

    assert (answer, page.text, page.withdrawn) == (outcome, shown, [])


@pytest.mark.parametrize("way", ["asks again", "answers itself"])
def test_langchains_middleware_replaces_a_reply(twins, way):
    require("langgraph")
    from langchain.agents.middleware import wrap_model_call
    from langchain_core.messages import AIMessage

    @wrap_model_call
    async def second_try(request, handler):
        await handler(request)
        return await handler(request) if way == "asks again" else AIMessage(GOOD)

    answer, page = twins(langgraph("chat", plan(), [second_try]), saying(BAD, GOOD))

    assert answer == page.text == GOOD


def test_a_node_that_returns_its_whole_state_keeps_its_reply(twins):
    require("langgraph")
    from langchain.chat_models import init_chat_model
    from langchain_core.caches import InMemoryCache
    from langgraph.graph import START, MessagesState, StateGraph

    from mesh.integrations.langgraph import durable

    class State(MessagesState):
        summary: str

    async def run(emit):
        model = init_chat_model(GPT, use_responses_api=False, cache=InMemoryCache())

        def summarize(state):
            # The second reply comes from the cache, and costs nothing.
            return {**state, "summary": "".join(model.invoke(plan()).text for _ in range(2))}

        graph = StateGraph(State).add_node(summarize).add_edge(START, "summarize").compile()
        return (await durable(graph, emit=emit).ainvoke({"messages": [("ai", BAD)]}))["summary"]

    answer, page = twins(run, saying(GOOD))

    assert answer == page.text == 2 * GOOD


def guardrail(is_tripped):
    import agents as sdk

    @sdk.output_guardrail
    def check(_context, _agent, output):
        return sdk.GuardrailFunctionOutput(None, tripwire_triggered=is_tripped(output))

    return check


@pytest.mark.parametrize("is_streamed", [False, True])
def test_a_guardrail_of_the_agents_sdk_withholds_a_reply(twins, is_streamed):
    require("agents")
    agent = agents("chat", plan(), is_streamed=is_streamed, output_guardrails=[guardrail(is_bad)])

    answer, page = twins(agent, saying(BAD))

    assert (answer, page.values, page.withdrawn) == ("OutputGuardrailTripwireTriggered", [], [])


@pytest.mark.parametrize("is_streamed", [False, True])
def test_a_slow_check_of_the_input_withholds_the_reply_beside_it(twins, is_streamed):
    require("agents")
    import agents as sdk

    class Hooks(sdk.AgentHooks):
        async def on_llm_end(self, context, *_):
            context.has_reply = True

    @sdk.input_guardrail
    async def check(context, _agent, _input):
        while not hasattr(context, "has_reply"):  # noqa: ASYNC110 - the hook may come first
            await asyncio.sleep(0.01)
        return sdk.GuardrailFunctionOutput(None, tripwire_triggered=True)

    agent = agents("chat", plan(), is_streamed=is_streamed, input_guardrails=[check], hooks=Hooks())

    answer, page = twins(agent, saying(BAD))

    assert (answer, page.values) == ("InputGuardrailTripwireTriggered", [])


def test_a_reply_comes_back_if_a_later_run_accepts_it(m, model, caplog, node_home):
    require("agents")
    verdicts = [False, True]
    agent = agents("chat", plan(), output_guardrails=[guardrail(lambda _: verdicts.pop())])
    saying(GOOD)(model)
    desk = Desk(m, model, caplog, replay=True)

    async def handler(_task):
        return await agent(True)

    assert "Guardrail" in desk.failure(handler)
    page = Page().read(m, desk.task)
    assert page.values == []
    assert desk.finish(handler) == page.read(m, desk.task).text == GOOD

    for path in (node_home / "attempts" / desk.task.id).glob("*.out"):
        path.unlink()
    late = Page().read(m, desk.task)
    assert (late.values, late.withdrawn) == ([GOOD], [])
