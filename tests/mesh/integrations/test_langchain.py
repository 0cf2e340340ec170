"""What only LangChain has."""

from decimal import Decimal

import pytest

import mesh
from mesh.integrations.agent_run import warn_once
from tests.mesh.integrations.desk import cost_of, results
from tests.mesh.integrations.frameworks import LangChain, Summary
from tests.mesh.integrations.graphs import asking, durable, last_text, plain_agent
from tests.mesh.integrations.model import REFUND, call, plan
from tests.mesh.integrations.refunds import REFUNDED, assert_one_refund, handler_of, refund_of

pytestmark = pytest.mark.slow

THREAD = {"configurable": {"thread_id": "1"}}


def with_memory(*tools, **options):
    from langgraph.checkpoint.memory import InMemorySaver

    return LangChain(*tools, checkpointer=InMemorySaver(), **options)


def test_a_checkpointers_thread_has_each_message_once(desk):
    agent = with_memory(*desk.async_tools())

    async def handler(task):
        for order in (1, 2):
            await agent.run(plan([refund_of(order)]), config=THREAD)

    desk.finish(handler)
    kinds = [it.type for it in agent.agent.get_state(THREAD).values["messages"]]
    assert (kinds, desk.model.paid) == (["human", "ai", "tool", "ai"] * 2, 4)
    assert len(desk.questions) == 2 and desk.refunds == desk.questions


def test_another_tasks_messages_are_not_removed_from_a_thread(desk):
    agent = with_memory()

    async def handler(task):
        await agent.run(plan(), config=THREAD)
        await task.confirm("Close the complaint?")

    desk.task = desk.m.create("First", under=desk.swarm)
    desk.m.serve(handler, under=desk.swarm, until_empty=True)
    desk.m.create("Second", under=desk.swarm)
    assert "thread_id=task.id" in desk.failure(handler)


def test_the_middleware_for_approvals_can_ask_through_the_task(desk):
    from langchain.agents.middleware import HumanInTheLoopMiddleware
    from langgraph.types import Command

    agent = with_memory(*desk.async_tools(), after=[HumanInTheLoopMiddleware({"look_up": True})])

    async def handler(task):
        await agent.run(plan([call("look_up", order=1)], [refund_of(1)]), config=THREAD)
        assert await task.confirm("Look it up?")
        await agent.agent.ainvoke(Command(resume={"decisions": [{"type": "approve"}]}), THREAD)

    assert desk.run(handler).stage == "done"
    assert (desk.model.paid, desk.look_ups, len(desk.refunds)) == (3, [1], 1)


@pytest.mark.parametrize("reaction", ["none", "question", "resumption"])
def test_a_task_is_not_done_at_an_interrupt_that_nobody_has_answered(desk, reaction):
    from langchain.agents.middleware import HumanInTheLoopMiddleware
    from langgraph.types import Command

    agent = with_memory(*desk.async_tools(), after=[HumanInTheLoopMiddleware({"look_up": True})])

    async def handler(task):
        await agent.run(plan([call("look_up", order=1)]), config=THREAD)
        if reaction == "question":
            await task.confirm("Leave it?")
        if reaction == "resumption":
            await agent.agent.ainvoke(Command(resume={"decisions": [{"type": "approve"}]}), THREAD)

    if reaction == "none":
        assert "paused at an interrupt" in desk.failure(handler)
    else:
        assert desk.run(handler).stage == "done"


def test_a_tools_command_and_artifact_come_back_as_objects(desk):
    from langchain.agents import AgentState
    from langchain.tools import ToolRuntime
    from langchain_core.messages import ToolMessage
    from langgraph.types import Command

    class State(AgentState):
        price: Decimal

    def hand_over(runtime: ToolRuntime):
        """Note the price."""
        desk.look_ups.append(1)
        note = ToolMessage("noted", tool_call_id=runtime.tool_call_id, artifact=Summary(results=[]))
        return Command(update={"price": Decimal("9.90"), "messages": [note]})

    agent = LangChain(hand_over, desk.sync_tools()[1], state_schema=State).agent
    state = {}
    prompt = plan([call("hand_over")], [refund_of(1)])
    desk.finish(lambda _: state.update(agent.invoke({"messages": prompt})))
    assert (state["price"], state["messages"][2].artifact) == (Decimal("9.90"), Summary(results=[]))
    assert desk.look_ups == [1]


def test_a_handoff_in_a_graph_of_agents_is_resumed(desk):
    from langchain.tools import ToolRuntime
    from langchain_core.messages import ToolMessage
    from langgraph.graph import START, MessagesState, StateGraph
    from langgraph.types import Command

    def transfer(runtime: ToolRuntime):
        """Hand over to the clerk."""
        done = ToolMessage("transferred", tool_call_id=runtime.tool_call_id)
        update = {"messages": [runtime.state["messages"][-1], done]}
        return Command(goto="clerk", graph=Command.PARENT, update=update)

    graph = StateGraph(MessagesState).add_edge(START, "support")
    graph.add_node("support", LangChain(transfer).agent)
    graph.add_node("clerk", LangChain(*desk.sync_tools(), name="clerk").agent)
    given = {"messages": plan([call("transfer")], [refund_of(1)])}
    answer = desk.finish(lambda _: graph.compile().invoke(given)["messages"][-1].text)
    assert (results(answer), desk.model.paid) == (["transferred", "refunded"], 3)


@pytest.mark.parametrize("entry", ["run", "sync"])
def test_equal_calls_with_one_id_are_each_made_once(desk, entry):
    desk.model.call_id = "call_0"
    prompt = plan([call("look_up", order=1)] * 2, [refund_of(1)])
    desk.finish(handler_of(LangChain(*desk.sync_tools()), entry, prompt))
    assert desk.look_ups == [1, 1]


@pytest.mark.parametrize("mode", ["updates", "messages"])
def test_a_synchronous_stream_has_only_the_agents_own_nodes(desk, mode):
    agent = LangChain(*desk.sync_tools()).agent

    def handler(task):
        chunks = [it for _ in "ab" for it in agent.stream({"messages": REFUND}, stream_mode=mode)]
        return [min(it) if mode == "updates" else it[1]["langgraph_node"] for it in chunks]

    assert (set(desk.finish(handler)), desk.model.paid) == ({"model", "tools"}, 6)


def test_a_fallback_further_in_is_counted_and_stored(desk):
    from langchain.agents.middleware import ModelFallbackMiddleware

    desk.model.refusals = {2: 503}
    agent = LangChain(*desk.async_tools(), after=[ModelFallbackMiddleware("openai:gpt-4o")])
    assert results(desk.finish(handler_of(agent))) == REFUNDED
    assert_one_refund(desk)


def test_a_providers_error_does_not_become_the_tasks_result(desk):
    from langchain.agents.middleware import ModelRetryMiddleware

    desk.model.refusals = {1: 429}
    agent = LangChain(after=[ModelRetryMiddleware(max_retries=0, on_failure="continue")])
    assert "RateLimitError" in desk.failure(handler_of(agent))


def test_invoke_in_an_async_handler_is_refused_before_any_request(desk):
    async def handler(task):
        return LangChain().run_sync(REFUND)

    assert "await ainvoke" in desk.failure(handler) and desk.model.paid == 0


def test_an_interrupt_in_a_tool_names_its_replacement(desk):
    from langgraph.types import interrupt

    def ask():
        """Ask a person."""
        return interrupt("Refund?")

    assert "confirm" in desk.failure(handler_of(LangChain(ask), "run", plan([call("ask")])))


def test_a_summary_outside_the_steps_is_counted(desk):
    from langchain.agents.middleware import SummarizationMiddleware

    summary = SummarizationMiddleware("gpt-4o", trigger=("messages", 3), keep=("messages", 1))
    agent = LangChain(after=[summary]).agent
    history = [("user", "Hello"), ("ai", "Hello"), ("user", plan())]
    desk.finish(lambda _: len(agent.invoke({"messages": history})))
    assert desk.model.paid == 2


def test_a_summary_around_the_steps_is_counted(desk):
    from langchain.agents.middleware import wrap_model_call

    # As the summarizer of a deep agent does, which comes before all other middleware.
    @wrap_model_call
    async def summarizing(request, handler):
        await request.model.ainvoke(plan(), {"metadata": {"lc_source": "summarization"}})
        return await handler(request)

    desk.finish(handler_of(LangChain(before=[summarizing]), "run", plan()))
    assert desk.model.paid == 2


def delegating_to_a_plain_agent(desk):
    inner = plain_agent(*desk.sync_tools(), name="clerk")

    def delegate(prompt: str):
        """Ask another agent."""
        return last_text(inner.invoke({"messages": prompt}))

    return LangChain(delegate)


@pytest.mark.parametrize("entry", ["run", "sync"])
def test_a_budget_stops_a_sub_agent_midway_and_flags_the_task(desk, entry):
    warn_once.cache_clear()
    turns = plan(*([call("look_up", order=order)] for order in range(12)))
    prompt = plan([call("delegate", prompt=turns)])
    handler = handler_of(delegating_to_a_plain_agent(desk), entry, prompt)
    desk.m.set_budget(desk.swarm, cost=0.1, hard=True)
    desk.run(handler)
    assert 1 < desk.model.paid < 6
    desk.m.set_budget(desk.swarm, cost=100, hard=True)
    shown = desk.run(handler)
    objection = (desk.questions if desk.replay else desk.warnings())[0]
    assert "runs a sub-agent" in objection and "durable(agent)" in objection
    assert (shown.stage, [it["code"] for it in shown["flags"]]) == ("done", ["steps_mixed"])
    assert cost_of(desk.m, desk.swarm) == pytest.approx(desk.model.bill.usd, rel=0.01)


def test_a_blocking_request_in_an_async_tool_is_counted(desk):
    from langchain.chat_models import init_chat_model

    async def summarize():
        """Ask a model."""
        return init_chat_model("gpt-4o", use_responses_api=False).invoke(plan()).text

    desk.finish(handler_of(LangChain(summarize), "run", plan([call("summarize")])))
    assert desk.model.paid == 3


@pytest.mark.parametrize("way", ["beside its result", "twice"])
def test_state_that_a_resumed_run_would_get_wrong_is_refused(desk, way):
    from langchain.agents import AgentState
    from langchain.tools import ToolRuntime
    from langchain_core.messages import ToolMessage
    from langgraph.types import Command

    class State(AgentState):
        report: str

    def write(runtime: ToolRuntime):
        """Write the report."""
        if way == "twice":
            written = ToolMessage("written", tool_call_id=runtime.tool_call_id)
            return Command(update={"report": "findings", "messages": [written]})
        # As the file tools of deep agents do.
        runtime.config["configurable"]["__pregel_send"]([("report", "findings")])
        return "written"

    agent = with_memory(write, state_schema=State).agent
    objection = desk.objection(asking(agent, "invoke", plan([call("write")]), THREAD))
    assert way in objection and "durable(agent)" in objection


def test_in_a_durable_graph_the_middleware_counts_nothing_twice(desk):
    agent = durable(LangChain(*desk.sync_tools()).agent)
    assert results(desk.finish(asking(agent, "invoke", REFUND))) == REFUNDED
    assert_one_refund(desk)


def wrapped(way, chat_model, provider=None):
    from langchain.agents import create_agent

    from mesh.integrations.langchain import MeshMiddleware

    if way == "durable":
        return durable(create_agent(chat_model), provider=provider)
    return create_agent(chat_model, middleware=[MeshMiddleware(provider=provider)])


@pytest.mark.parametrize("way", ["middleware", "durable"])
def test_a_hit_in_the_cache_is_not_counted(desk, way):
    from langchain_core.caches import InMemoryCache
    from langchain_openai import ChatOpenAI

    agent = wrapped(way, ChatOpenAI(model="gpt-4o", use_responses_api=False, cache=InMemoryCache()))
    desk.finish(lambda _: [last_text(agent.invoke({"messages": plan()})) for _ in range(3)])
    assert desk.model.paid == 1


@pytest.mark.parametrize("way", ["middleware", "durable"])
@pytest.mark.parametrize(("said", "given"), [("groq", None), ("openai", "groq")])
def test_an_open_model_has_the_price_of_its_host(desk, way, said, given):
    from genai_prices import Usage, calc_price
    from langchain_core.language_models import GenericFakeChatModel
    from langchain_core.messages import AIMessage

    name = "openai/gpt-oss-120b"
    usage = {"input_tokens": 100_000, "output_tokens": 10_000}
    reply = AIMessage(
        "Hello",
        usage_metadata={**usage, "total_tokens": 110_000},
        response_metadata={"model_name": name, "model_provider": said},
    )
    agent = wrapped(way, GenericFakeChatModel(messages=iter([reply])), given)
    desk.run(asking(agent, "invoke", "Hello"))
    price = calc_price(Usage(**usage), name, provider_id="groq").total_price
    assert cost_of(desk.m, desk.swarm) == pytest.approx(float(price), rel=0.01)


@pytest.mark.parametrize("entry", ["run", "sync"])
def test_a_new_guardrail_fails_the_task_before_the_model_orders_the_call_again(desk, entry):
    from langchain.agents.middleware import ToolCallLimitMiddleware

    desk.replay = True
    desk.model.refusals = {2: 500}
    prompt = plan([call("look_up", order=1)])
    guardrail = ToolCallLimitMiddleware(tool_name="look_up", run_limit=0)
    assert "500" in desk.failure(handler_of(LangChain(*desk.sync_tools()), entry, prompt))
    guarded = LangChain(*desk.sync_tools(), after=[guardrail])
    assert "has rejected the stored call" in desk.failure(handler_of(guarded, entry, prompt))
    desk.finish(handler_of(LangChain(*desk.sync_tools()), entry, prompt))
    assert (desk.look_ups, desk.model.paid) == ([1], 2)


@pytest.mark.parametrize("way", ["middleware", "durable"])
def test_a_new_parameter_of_an_unfinished_call_does_not_repeat_its_steps(desk, way):
    def pay(order: int):
        """Pay for an order."""
        mesh.current_task().step("pay", desk.refunds.append, order)
        if desk.model.paid == 1 and not desk.look_ups:
            desk.look_ups.append("failed")
            raise ConnectionError

    def pay_with_reason(order: int, reason: str):
        """Pay for an order."""

    def handler_with(tool):
        agent = durable(plain_agent(tool)) if way == "durable" else LangChain(tool).agent
        return asking(agent, "invoke", plan([call("pay", order=17)]))

    desk.replay = True
    pay_with_reason.__name__ = "pay"
    assert "ConnectionError" in desk.failure(handler_with(pay))
    assert "has rejected the stored call" in desk.failure(handler_with(pay_with_reason))
    desk.finish(handler_with(pay))
    assert (desk.refunds, desk.model.paid) == ([17], 2)
