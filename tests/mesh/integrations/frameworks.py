"""The same calls for an agent of each framework. A framework is imported when it is first used."""

import asyncio
import sys
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path

import pydantic

from tests.mesh.api.sdk.provider import CLAUDE, GPT

MCP_SERVER = str(Path(__file__).with_name("mcp_server.py"))


class Summary(pydantic.BaseModel):
    results: list[str]


@contextmanager
def own_event_loop():
    """Close the loop that a framework's synchronous entry point would leave open."""
    with asyncio.Runner():
        yield


class PydanticAi:
    package = "pydantic_ai"

    def __init__(self, *tools, name="support", api="responses", is_structured=False, **options):
        from pydantic_ai import Agent

        from mesh.integrations.pydantic_ai import MeshDurability

        model = {
            "chat": f"openai-chat:{GPT}",
            "responses": f"openai-responses:{GPT}",
            "anthropic": f"anthropic:{CLAUDE}",
        }[api]
        options["capabilities"] = [*options.get("capabilities", ()), MeshDurability()]
        output = Summary if is_structured else str
        self.agent = Agent(model, name=name, tools=tools, output_type=output, **options)

    async def run(self, prompt, **options):
        return (await self.agent.run(prompt, **options)).output

    def run_sync(self, prompt):
        with own_event_loop():
            return self.agent.run_sync(prompt).output

    async def stream(self, prompt):
        async with self.agent.run_stream(prompt) as result:
            return "".join([text async for text in result.stream_text(delta=True)])

    def as_tool(self):
        async def delegate(input: str) -> str:  # noqa: A002 - as in the OpenAI Agents SDK
            """Ask another agent."""
            return await self.run(input)

        return delegate

    @classmethod
    def forgiving(cls, *tools):
        """Return an agent that hands its tools' errors to the model, and a class of such errors."""
        from pydantic_ai import ModelRetry

        return cls(*tools), ModelRetry

    @classmethod
    def retrying(cls, *tools):
        """Return an agent that sends a refused request again, or to another model."""
        from pydantic_ai.capabilities import ModelFallback

        return cls(*tools, capabilities=[ModelFallback(f"openai-chat:{GPT}")])

    @classmethod
    @asynccontextmanager
    async def with_mcp(cls, ledger, *tools):
        from fastmcp.client.transports import StdioTransport
        from pydantic_ai.mcp import MCPToolset

        transport = StdioTransport(sys.executable, [MCP_SERVER, ledger], keep_alive=False)
        yield cls(*tools, toolsets=[MCPToolset(transport, id="shop")])


class LangChain:
    package = "langchain"
    as_tool = PydanticAi.as_tool

    def __init__(
        self,
        *tools,
        name="support",
        api="chat",
        is_structured=False,
        before=(),
        after=(),
        **options,
    ):
        from langchain.agents import create_agent
        from langchain.chat_models import init_chat_model

        from mesh.integrations.langchain import MeshMiddleware

        if api == "anthropic":
            model = init_chat_model(CLAUDE)
        else:
            model = init_chat_model(GPT, use_responses_api=api == "responses")
        if is_structured:
            options["response_format"] = Summary
        middleware = [*before, MeshMiddleware(), *after]
        self.agent = create_agent(model, tools, name=name, middleware=middleware, **options)

    @staticmethod
    def _output(state):
        return state.get("structured_response") or str(state["messages"][-1].text)

    async def run(self, prompt, **options):
        return self._output(await self.agent.ainvoke({"messages": prompt}, **options))

    def run_sync(self, prompt):
        return self._output(self.agent.invoke({"messages": prompt}))

    async def stream(self, prompt):
        stream = self.agent.astream({"messages": prompt}, stream_mode="messages")
        return "".join(
            [it.text async for it, place in stream if place["langgraph_node"] == "model"]
        )

    @classmethod
    def forgiving(cls, *tools):
        from langchain.agents.middleware import ToolRetryMiddleware

        return cls(*tools, after=[ToolRetryMiddleware(max_retries=0)]), LookupError

    @classmethod
    def retrying(cls, *tools):
        from langchain.agents.middleware import ModelRetryMiddleware

        return cls(*tools, before=[ModelRetryMiddleware(initial_delay=0)])

    @classmethod
    @asynccontextmanager
    async def with_mcp(cls, ledger, *tools):
        from fastmcp.client.transports import StdioTransport
        from langchain.mcp import MCPAdapter

        transport = StdioTransport(sys.executable, [MCP_SERVER, ledger], keep_alive=False)
        async with MCPAdapter(transport) as adapter:
            yield cls(*tools, *await adapter.list_tools())


class OpenAiAgents:
    package = "agents"

    def __init__(self, *tools, name="support", api="responses", is_structured=False, **options):
        import agents
        import openai

        from mesh.integrations.openai_agents import MeshRunner

        agents.set_tracing_disabled(True)
        model = GPT
        if api == "chat":
            model = agents.OpenAIChatCompletionsModel(GPT, openai.AsyncOpenAI())
        tools = [agents.function_tool(it) if callable(it) else it for it in tools]
        output = Summary if is_structured else None
        self.agent = agents.Agent(name, model=model, tools=tools, output_type=output, **options)
        self.runner = MeshRunner

    async def run(self, prompt, **options):
        return (await self.runner.run(self.agent, prompt, **options)).final_output

    def run_sync(self, prompt):
        with own_event_loop():
            return self.runner.run_sync(self.agent, prompt).final_output

    async def stream(self, prompt):
        events = self.runner.run_streamed(self.agent, prompt).stream_events()
        raw = [it.data async for it in events if it.type == "raw_response_event"]
        return "".join(it.delta for it in raw if it.type == "response.output_text.delta")

    def as_tool(self):
        return self.agent.as_tool("delegate", "Ask another agent.")

    @classmethod
    def forgiving(cls, *tools):
        return cls(*tools), LookupError

    @classmethod
    def retrying(cls, *tools):
        from agents import ModelRetrySettings, ModelSettings

        retry = ModelRetrySettings(
            max_retries=2, backoff={"initial_delay": 0}, policy=lambda _: True
        )
        return cls(*tools, model_settings=ModelSettings(retry=retry))

    @classmethod
    @asynccontextmanager
    async def with_mcp(cls, ledger, *tools):
        from agents.mcp import MCPServerStdio

        command = {"command": sys.executable, "args": [MCP_SERVER, ledger]}
        async with MCPServerStdio(command, client_session_timeout_seconds=120) as server:
            yield cls(*tools, mcp_servers=[server])


FRAMEWORKS = {it.package: it for it in (PydanticAi, LangChain, OpenAiAgents)}
