"""Requests that a framework pays for beside the reply that it returns, against the model's bill."""

import contextlib

import pytest

from mesh.api.sdk.usage import spending
from tests.mesh.api.sdk.provider import CLAUDE, GPT
from tests.mesh.integrations.desk import Desk, cost_of
from tests.mesh.integrations.frameworks import (
    LangChain,
    OpenAiAgents,
    PydanticAi,
    Summary,
    own_event_loop,
)
from tests.mesh.integrations.hosts import ADVISOR, ITERATION_USD, add_iteration, change_replies
from tests.mesh.integrations.model import call, plan

pytestmark = [
    pytest.mark.full,
    pytest.mark.filterwarnings("ignore:.* is deprecated", "ignore::ResourceWarning"),
]
NO_TOOLS = plan()
CHAT = f"openai-chat:{GPT}"
FALLBACK = f"anthropic:{CLAUDE}"


@pytest.fixture(autouse=True)
def _warn_again(monkeypatch):
    monkeypatch.setattr(spending, "_warned", set())


@pytest.fixture
def desk(m, model, caplog):
    """A later run gets a step's error again only with `replay=True`."""
    return Desk(m, model, caplog, replay=True)


def twice(run):
    """Return a handler whose second run replays *run*, and catches its error."""

    async def handler(task):
        outcome = "answered"
        try:
            await run()
        except Exception as error:  # noqa: BLE001 - each framework has its own
            outcome = type(error).__name__
        await task.confirm("Go on?")
        return outcome

    return handler


def rejecting(count):
    """Return a check that rejects the replies of the first *count* models, of two."""
    from pydantic_ai import ModelResponse

    def is_rejected(response: ModelResponse) -> bool:
        return count == 2 or response.model_name.startswith(GPT)

    return is_rejected


def with_fallback(how, is_rejected, *after, before=()):
    from pydantic_ai import Agent
    from pydantic_ai.capabilities import ModelFallback
    from pydantic_ai.models.fallback import FallbackModel

    if how == "model":
        both = FallbackModel(CHAT, FALLBACK, fallback_on=is_rejected)
        return Agent(both, name="writer", capabilities=[*before, *after])
    fallback = ModelFallback(FALLBACK, fallback_on=is_rejected)
    return Agent(CHAT, name="writer", capabilities=[*before, fallback, *after])


@pytest.mark.parametrize("how", ["model", "capability"])
@pytest.mark.parametrize(("rejected", "outcome"), [(1, "answered"), (2, "FallbackExceptionGroup")])
def test_each_reply_that_a_fallback_rejects_counts_once(desk, how, rejected, outcome):
    from mesh.integrations.pydantic_ai import MeshDurability

    agent = with_fallback(how, rejecting(rejected), MeshDurability())
    assert desk.finish(twice(lambda: agent.run(NO_TOOLS))) == outcome
    assert desk.model.paid == 2


def test_a_rejected_reply_counts_if_the_next_model_raises(desk):
    from mesh.integrations.pydantic_ai import MeshDurability

    desk.model.refusals = {2: 400}
    agent = with_fallback("model", rejecting(1), MeshDurability())
    desk.finish(twice(lambda: agent.run(NO_TOOLS)))
    assert (desk.model.received, desk.model.paid) == (2, 1)


def test_rejected_replies_count_in_a_synchronous_handler_that_fails(desk):
    from mesh.integrations.pydantic_ai import MeshDurability

    def handler(_task):
        with own_event_loop():
            agent.run_sync(NO_TOOLS)

    agent = with_fallback("model", rejecting(2), MeshDurability())
    assert "ResponseRejected" in desk.failure(handler)
    assert cost_of(desk.m, desk.swarm) == pytest.approx(desk.model.bill.usd, rel=0.001)


def test_a_hard_budget_holds_with_a_fallback(m, model):
    from mesh.integrations.pydantic_ai import MeshDurability

    async def handler(task):
        await agent.run(NO_TOOLS)

    agent = with_fallback("model", rejecting(1), MeshDurability())
    swarm = m.create("Texts", kind="swarm")
    m.set_budget(swarm, cost=0.4, hard=True)
    for number in range(12):
        m.create(f"Text {number}", under=swarm)
    m.serve(handler, under=swarm, until_empty=True)
    # The first task's two requests cost $0.19, and those of each later one $0.05.
    assert 0.19 < model.bill.usd < 0.4 + 0.06


@pytest.mark.parametrize("how", ["model", "capability"])
@pytest.mark.parametrize("rejected", [1, 2])
@pytest.mark.parametrize("source", ["result", "hook", "first hook"])
def test_spend_counts_rejected_replies_once_without_the_integration(
    m, model, how, rejected, source
):
    from pydantic_ai.capabilities import Hooks
    from pydantic_ai.exceptions import FallbackExceptionGroup

    async def handler(task):
        async def record(_, *, request_context, response):
            await task.spend(response)
            return response

        hook = Hooks(after_model_request=record)
        after = [hook] if source == "hook" else []
        before = [hook] if source == "first hook" else []
        agent = with_fallback(how, rejecting(rejected), *after, before=before)
        try:
            result = await agent.run(NO_TOOLS)
        except FallbackExceptionGroup as group:
            await task.spend(group)
        else:
            if source == "result":
                await task.spend(result)

    swarm = m.create("Texts", kind="swarm")
    task = m.create("Text", under=swarm, retries=0)
    m.serve(handler, under=swarm, until_empty=True)
    assert (m.show(task).stage, model.paid) == ("done", 2)
    assert cost_of(m, swarm) == pytest.approx(model.bill.usd, rel=0.001)


@pytest.mark.parametrize("is_streamed", [False, True])
def test_pydantic_ais_advisor_counts_at_its_own_price(desk, is_streamed):
    from pydantic_ai import Agent
    from pydantic_ai.capabilities import NativeTool
    from pydantic_ai.models.anthropic import AnthropicModel
    from pydantic_ai.native_tools import AdvisorTool

    from mesh.integrations.pydantic_ai import MeshDurability

    async def watch(_context, events):
        async for _ in events:
            pass

    change_replies(desk.model, add_iteration("advisor_message", ADVISOR), ITERATION_USD)
    durability = MeshDurability(event_stream_handler=watch if is_streamed else None)
    model = AnthropicModel(CLAUDE, profile={"supported_native_tools": frozenset({AdvisorTool})})
    agent = Agent(model, capabilities=[NativeTool(AdvisorTool(model=ADVISOR)), durability])
    assert desk.finish(twice(lambda: agent.run(NO_TOOLS))) == "answered"


@pytest.mark.parametrize(
    ("kind", "then"),
    [("advisor_message", "message"), ("compaction", "message"), ("message", "fallback_message")],
)
def test_langchain_counts_anthropics_further_requests(desk, kind, then):
    pytest.importorskip("langchain")
    change_replies(desk.model, add_iteration(kind, ADVISOR, then), ITERATION_USD)
    agent = LangChain(api="anthropic")
    assert desk.finish(twice(lambda: agent.run(NO_TOOLS))) == "answered"


def test_a_stream_of_langchain_counts_anthropics_searches(desk):
    pytest.importorskip("langchain")

    def search(events, _whole):
        events[-2]["usage"] = {**events[-2]["usage"], "server_tool_use": {"web_search_requests": 2}}
        block = {"type": "web_search_tool_result", "tool_use_id": "srvtoolu_1", "content": []}
        events[-2:-2] = [
            {"type": "content_block_start", "index": 1, "content_block": block},
            {"type": "content_block_stop", "index": 1},
        ]

    change_replies(desk.model, search, 0.02)
    agent = LangChain(*desk.async_tools(), api="anthropic")
    assert desk.finish(twice(lambda: agent.stream(NO_TOOLS))) == "answered"


def search_once_and_open_pages(events, whole):
    actions = [{"type": "search", "query": "a"}, *[{"type": "open_page", "url": "u"}] * 9]
    head = {"type": "web_search_call", "status": "completed"}
    calls = [{**head, "id": f"ws_{n}", "action": it} for n, it in enumerate(actions)]
    for response in (whole, events[-1]["response"]):
        response["output"] = [*response["output"], *calls]
        response["tool_usage"] = {"web_search": {"num_requests": 1}}
    for index, item in enumerate(calls, 1):
        done = {"type": "response.output_item.done", "item": item, "output_index": index}
        events.insert(-1, done | {"sequence_number": len(events)})


@pytest.mark.parametrize("entry", ["run", "stream"])
def test_only_billed_searches_count(framework, desk, entry):
    change_replies(desk.model, search_once_and_open_pages, 0.01)
    agent = framework(api="responses")
    assert desk.finish(twice(lambda: getattr(agent, entry)(NO_TOOLS))) == "answered"


def cut_off(_events, whole):
    if "choices" in whole:
        whole["choices"][0] |= {"finish_reason": "length", "message": {"role": "assistant"}}
    else:
        whole |= {"status": "incomplete", "incomplete_details": {"reason": "max_output_tokens"}}


@pytest.mark.parametrize("api", ["chat", "responses"])
def test_the_agents_sdk_counts_a_reply_that_is_cut_off(desk, api):
    pytest.importorskip("agents")
    change_replies(desk.model, cut_off)
    agent = OpenAiAgents(api=api)
    assert desk.finish(twice(lambda: agent.run(NO_TOOLS))) == "ModelBehaviorError"


def test_langchain_counts_a_reply_that_its_client_cannot_parse(desk):
    pytest.importorskip("langchain")
    from langchain.chat_models import init_chat_model

    async def summarize() -> str:
        """Summarize."""
        change_replies(desk.model, lambda *reply: desk.model.paid == 2 and cut_off(*reply))
        with pytest.raises(Exception, match="length limit"):
            await init_chat_model(GPT).with_structured_output(Summary).ainvoke(NO_TOOLS)
        return "too long"

    agent = LangChain(summarize)
    assert desk.finish(twice(lambda: agent.run(plan([call("summarize")])))) == "answered"
    assert desk.model.paid == 3


def test_pydantic_ai_counts_a_stream_that_breaks(m, model):
    def break_off(events, _whole):
        events[-1] = {"type": "error", "error": {"type": "overloaded_error", "message": "busy"}}

    change_replies(model, break_off)
    agent = PydanticAi(api="anthropic")
    swarm = m.create("Texts", kind="swarm")
    task = m.create("Text", under=swarm, retries=0)

    async def handler(task):
        with contextlib.suppress(Exception):
            return await agent.stream(NO_TOOLS)

    m.serve(handler, under=swarm, until_empty=True)
    assert m.result(task) is None
    assert cost_of(m, swarm) == pytest.approx(model.bill.usd, rel=0.001)
