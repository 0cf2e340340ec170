"""`emit=True`: each framework emits its model's text and calls of tools, once."""

import asyncio
import json
from importlib.util import find_spec

import pytest

from tests.mesh.api.sdk.provider import GPT
from tests.mesh.api.sdk.streams import Page
from tests.mesh.integrations.desk import Desk
from tests.mesh.integrations.frameworks import Summary, own_event_loop
from tests.mesh.integrations.model import call, plan

pytestmark = pytest.mark.full


def pydantic_ai(tools, **options):
    from pydantic_ai import Agent

    from mesh.integrations.pydantic_ai import MeshDurability

    durability = MeshDurability(**options)
    agent = Agent(f"openai-responses:{GPT}", name="support", tools=tools, capabilities=[durability])

    async def run(prompt):
        return (await agent.run(prompt)).output

    def run_sync(prompt):
        with own_event_loop():
            return agent.run_sync(prompt).output

    return run, run_sync


def langgraph(tools, **options):
    from langchain.agents import create_agent
    from langchain.chat_models import init_chat_model
    from langchain_core.callbacks import BaseCallbackHandler

    from mesh.integrations.langgraph import durable

    agent = durable(create_agent(init_chat_model(GPT), tools), **options)
    config = {"callbacks": [BaseCallbackHandler()]}

    async def run(prompt):
        return str((await agent.ainvoke({"messages": prompt}, config))["messages"][-1].text)

    return run, lambda prompt: str(agent.invoke({"messages": prompt})["messages"][-1].text)


def agents(tools, **options):
    import agents

    from mesh.integrations.openai_agents import MeshRunner

    agents.set_tracing_disabled(True)
    agent = agents.Agent("support", model=GPT, tools=[*map(agents.function_tool, tools)])

    async def run(prompt):
        return (await MeshRunner.run(agent, prompt, **options)).final_output

    return run, lambda prompt: MeshRunner.run_sync(agent, prompt, **options).final_output


@pytest.fixture(params=[pydantic_ai, langgraph, agents])
def build(request):
    if find_spec(request.param.__name__) is None:
        pytest.skip(f"{request.param.__name__} is not installed; `make test-full` installs it")
    return request.param


@pytest.fixture
def desk(m, model, caplog):
    return Desk(m, model, caplog, replay=True)


def tools_of(page):
    return [(it["tool"], it["arguments"]["order"]) for it in page.values if isinstance(it, dict)]


@pytest.mark.parametrize("is_async", [True, False], ids=["async", "sync"])
def test_text_and_calls_are_emitted_once_across_a_question(build, desk, is_async):
    run, run_sync = build(desk.async_tools() if is_async else desk.sync_tools(), emit=True)

    async def handler(_task):
        return await run("Refund my order")

    answer = desk.finish(handler if is_async else lambda _: run_sync("Refund my order"))

    page = Page().read(desk.m, desk.task)
    assert page.text == answer
    assert tools_of(page) == [("look_up", 17), ("look_up", 18), ("refund", 17)]
    assert page.kinds.keys() == {"value"}
    assert (desk.model.paid, len(desk.refunds)) == (3, 1)


@pytest.mark.slow
def test_a_gap_has_the_text_of_the_reply(build, desk, node_home):
    async def look_up(order: int) -> str:
        """Look an order up."""
        return " ".join(f"line {order}.{number}" for number in range(400))

    run, _ = build([look_up], emit=True)

    async def handler(_task):
        return await run(plan([call("look_up", order=17)]))

    answer = desk.finish(handler)
    for path in (node_home / "attempts" / desk.task.id).glob("*.out"):
        path.unlink()

    page = Page().read(desk.m, desk.task)
    assert page.kinds.keys() == {"gap"}
    assert "".join(page.values) == answer


@pytest.mark.slow
def test_the_option_can_be_added_while_a_task_waits(build, desk):
    plain, _ = build(desk.async_tools())
    emitting, _ = build(desk.async_tools(), emit=True)

    async def handler(_task):
        return await (emitting if desk.questions else plain)("Refund my order")

    answer = desk.finish(handler)

    assert Page().read(desk.m, desk.task).text == answer
    assert desk.model.paid == 3


@pytest.mark.slow
def test_outside_a_task_the_option_does_nothing(build, model):
    run, _ = build([], emit=True)

    assert json.loads(asyncio.run(run(plan()))) == {"results": []}


@pytest.mark.slow
def test_pydantic_ai_still_calls_the_users_handler(desk):
    pytest.importorskip("pydantic_ai")
    kinds = set()

    async def note(_context, events):
        kinds.update([event.event_kind async for event in events])

    run, _ = pydantic_ai(desk.async_tools(), emit=True, event_stream_handler=note)

    async def handler(_task):
        return await run("Refund my order")

    answer = desk.finish(handler)

    assert Page().read(desk.m, desk.task).text == answer
    assert {"part_start", "function_tool_call"} <= kinds


def test_a_graph_withdraws_a_reply_that_breaks_off_before_a_fallback(desk):
    pytest.importorskip("langgraph")
    from langchain_core.language_models.fake_chat_models import FakeListChatModel
    from langgraph.graph import START, MessagesState, StateGraph

    from mesh.integrations.langgraph import durable

    broken = FakeListChatModel(responses=["Never mind"], error_on_chunk_number=3)
    model = broken.with_fallbacks([FakeListChatModel(responses=["Hello"])])
    secret = FakeListChatModel(responses=["Private"]).with_config(tags=["nostream"])

    def reply(state):
        secret.invoke(state["messages"])
        return {"messages": [model.invoke(state["messages"])]}

    graph = StateGraph(MessagesState).add_node(reply).add_edge(START, "reply").compile()
    agent = durable(graph, emit=True)

    desk.run(lambda _: agent.invoke({"messages": "Hi"})["messages"][-1].text)

    page = Page().read(desk.m, desk.task)
    assert (page.text, "".join(page.withdrawn)) == ("Hello", "Nev")


@pytest.mark.slow
def test_a_graph_emits_a_subgraphs_reply_once_and_not_that_of_a_tools_model(desk):
    pytest.importorskip("langgraph")
    from langchain.agents import create_agent
    from langchain.chat_models import init_chat_model
    from langchain_core.language_models.fake_chat_models import FakeListChatModel
    from langgraph.graph import START, MessagesState, StateGraph

    from mesh.integrations.langgraph import durable

    async def delegate(order: int) -> str:
        """Ask another agent."""
        inner = create_agent(FakeListChatModel(responses=[f"Notes on {order}"]))
        return str(len((await inner.ainvoke({"messages": "Go"}))["messages"]))

    support = create_agent(init_chat_model(GPT), [delegate])
    graph = StateGraph(MessagesState).add_node("support", support).add_edge(START, "support")
    agent = durable(graph.compile(), emit=True)

    async def handler(_task):
        given = {"messages": plan([call("delegate", order=17)])}
        chunks = [it async for it in agent.astream(given, stream_mode=["messages", "values"])]
        return str(chunks[-1][1]["messages"][-1].text)

    answer = desk.run(handler) and desk.m.result(desk.task)

    page = Page().read(desk.m, desk.task)
    assert (page.text, tools_of(page)) == (answer, [("delegate", 17)])


def test_pydantic_ai_resumes_from_a_fallbacks_reply_that_was_stored_as_a_stream(desk):
    """With `emit`, 0.11.0 stored each reply like this."""
    pytest.importorskip("pydantic_ai")
    from pydantic_ai import Agent
    from pydantic_ai.models.fallback import FallbackModel

    from mesh.integrations.pydantic_ai import MeshDurability

    model = FallbackModel(f"openai:{GPT}", f"openai-chat:{GPT}")
    agent = Agent(model, output_type=Summary, capabilities=[MeshDurability(emit=True)])

    async def handler(task):
        if desk.questions:
            summary = (await agent.run(plan())).output
        else:
            async with agent.run_stream(plan()) as result:
                summary = await result.get_output()
        stored = task._steps.line.results.values()
        assert any('"output_mode"' in text for text in stored)
        await task.confirm("Go on?")
        return summary.results

    assert (desk.finish(handler), desk.model.paid) == ([], 1)
