"""Under a split and a kill, a verdict counts what the provider and the tools have counted."""

import asyncio
import time
from collections import Counter
from contextlib import asynccontextmanager

import pytest

from mesh.testing import Cluster
from tests.mesh.api.sdk.provider import GPT
from tests.mesh.integrations.model import REFUND, call, plan, serving_model

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]


@asynccontextmanager
async def pydantic_agent(tools):
    from openai import AsyncOpenAI
    from pydantic_ai import Agent
    from pydantic_ai.models.openai import OpenAIResponsesModel
    from pydantic_ai.providers.openai import OpenAIProvider

    from mesh.integrations.pydantic_ai import MeshDurability

    async with AsyncOpenAI() as client:
        model = OpenAIResponsesModel(GPT, provider=OpenAIProvider(openai_client=client))
        yield Agent(model, name="support", tools=tools, capabilities=[MeshDurability()]).run


@asynccontextmanager
async def openai_agent(tools):
    from agents import Agent, OpenAIResponsesModel, function_tool, set_tracing_disabled
    from openai import AsyncOpenAI

    from mesh.integrations.openai_agents import MeshRunner

    set_tracing_disabled(True)
    async with AsyncOpenAI() as client:
        model = OpenAIResponsesModel(GPT, client)
        agent = Agent("support", model=model, tools=[function_tool(it) for it in tools])
        yield lambda prompt: MeshRunner.run(agent, prompt)


@asynccontextmanager
async def langchain_agent(tools, *, is_graph=False):
    from langchain.agents import create_agent
    from langchain_openai import ChatOpenAI
    from openai import DefaultAsyncHttpxClient

    from mesh.integrations.langchain import MeshMiddleware
    from mesh.integrations.langgraph import durable

    async with DefaultAsyncHttpxClient() as client:
        model = ChatOpenAI(model=GPT, http_async_client=client)
        middleware = [] if is_graph else [MeshMiddleware()]
        agent = create_agent(model, tools, name="support", middleware=middleware)
        agent = durable(agent) if is_graph else agent
        yield lambda prompt: agent.ainvoke({"messages": prompt})


AGENTS = {
    "pydantic_ai": pydantic_agent,
    "agents": openai_agent,
    "langchain": langchain_agent,
    "langgraph": lambda tools: langchain_agent(tools, is_graph=True),
}


def drill(opening, monkeypatch):
    """Run a refund on both sides of a split, and kill one side during it."""
    used = Counter()

    def look_up(order: int) -> str:
        """Look an order up."""
        used["look_up"] += 1
        return f"order {order} is paid"

    async def refund(order: int, amount: int) -> str:
        """Refund an order."""
        used["refund"] += 1
        await asyncio.sleep(20)
        return "refunded"

    async def worker(m):
        async with opening([look_up, refund]) as run:

            async def handle(task):
                await run(task.input)

            await m.serve(handle, under="/", replay=True)

    with Cluster(["a", "b"], virtual=True) as cluster, serving_model() as model:
        model.keeps_alive = True
        for name, value in model.environment().items():
            monkeypatch.setenv(name, value)
        with cluster.connect("a") as m:
            task = m.create("Refund", input=REFUND)
            cluster.converge()
            cluster.partition("a", "b")
            cluster.start(["a", "b"], worker)
            while used["refund"] < 2:
                cluster.sleep(1)
            cluster.kill("b")
            cluster.restart("b")
            cluster.sleep(60)
            cluster.heal()
            m.result(task, timeout_s=60)
        return cluster.verdict(), used, model.paid


def counts(calls):
    """Count the model's requests and each tool's calls."""
    words = [it.step.split() for it in calls]
    requests = sum("request" in it or "model" in it for it in words)
    return requests, sum("look_up" in it for it in words), sum("refund" in it for it in words)


@pytest.mark.parametrize("package", AGENTS)
def test_a_verdict_equals_the_providers_count_and_the_seed_repeats_it(package, monkeypatch):
    pytest.importorskip(package)
    verdict, used, paid = drill(AGENTS[package], monkeypatch)
    assert (paid, used["look_up"], used["refund"]) == (6, 4, 3)
    assert counts(verdict.calls) == (6, 4, 3)
    repeats = [it for calls in verdict.repeated.values() for it in calls if it.cause]
    assert counts(repeats) == (3, 2, 2)
    assert (verdict.unfinished, verdict.real_s) == ({}, 0)
    assert drill(AGENTS[package], monkeypatch) == (verdict, used, paid)


@pytest.mark.parametrize("package", AGENTS)
def test_a_tool_is_a_repeat_wherever_the_other_sides_model_has_called_it(package, monkeypatch):
    pytest.importorskip(package)

    def look_up(order: int) -> str:
        """Look an order up."""
        return "paid"

    def refund(order: int) -> str:
        """Refund an order."""
        time.sleep(1)
        return "refunded"

    def worker_with(prompt):
        async def worker(m):
            async with AGENTS[package]([look_up, refund]) as run:

                async def handle(_):
                    await run(prompt)

                await m.serve(handle, under="/", replay=True)

        return worker

    with Cluster(["a", "b"], virtual=True) as cluster, serving_model() as model:
        for name, value in model.environment().items():
            monkeypatch.setenv(name, value)
        with cluster.connect("a") as m:
            m.create("Refund")
        cluster.converge()
        cluster.partition("a", "b")
        cluster.start("a", worker_with(plan([call("look_up", order=1)], [call("refund", order=1)])))
        cluster.start("b", worker_with(plan([call("refund", order=1)])))
        cluster.sleep(70)
        verdict = cluster.verdict()
    assert counts(it for it in verdict.calls if it.cause) == (2, 0, 1)
