"""
`MeshMiddleware`: the model requests and tool calls of LangChain's `create_agent`, as steps.

The middleware adds no node and no state to the agent's graph, since both would show in its streams.
Instead, each reply is stamped with its run and its number. The next hook reads that stamp from the
conversation, and a message from the user begins a new run.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final, TypedDict

from langchain.agents.middleware import AgentMiddleware, ModelRequest, ModelResponse
from langchain_core.callbacks import BaseCallbackHandler
from langchain_core.messages import AIMessage, BaseMessage, HumanMessage, RemoveMessage
from langchain_core.outputs import LLMResult
from langchain_core.tracers.context import register_configure_hook
from langgraph.config import get_config
from langgraph.errors import GraphInterrupt
from langgraph.prebuilt.tool_node import ToolCallRequest

from crdt.classes import define, field
from mesh.api.sdk.current import can_block, current_task
from mesh.api.sdk.errors import Fail
from mesh.integrations.agent_run import (
    UNNAMED,
    AgentRun,
    async_task,
    error_for_handler,
    has_task,
    mark_as_providers,
    request_name,
    setting,
    tool_name,
    warn_once,
)
from mesh.integrations.objects import restored, stored

__all__ = ["MeshMiddleware"]

#: The key of a reply's stamp in its `response_metadata`.
_STAMP: Final = "mesh_step"


class _Stamp(TypedDict):
    task: str
    agent: str
    run: str
    request: int


class MeshMiddleware(AgentMiddleware[Any, Any, Any]):
    """
    Store an agent's model requests and tool calls as steps of the current task, with their cost.

        agent = create_agent("openai:gpt-4o", tools=[refund], middleware=[MeshMiddleware()])

    List it first, so that its steps enclose what other middleware does around a call. Outside a
    task, the agent runs as it would without it.
    """

    def wrap_model_call(self, request: ModelRequest[Any], handler: Callable[[Any], Any]) -> Any:
        if not has_task(_agent_name()):
            return handler(request)
        _require_blocking_task()
        messages = request.state["messages"]
        stamp = _next_stamp(messages)
        if stamp is None:
            stamp = _first_stamp(AgentRun.begin_blocking(_agent_name(), *_inputs(request)))
        name = request_name(stamp["request"])
        data = AgentRun(stamp["run"]).step_blocking(name, lambda: _call_blocking(handler, request))
        return _stamped(restored(data), stamp, messages)

    async def awrap_model_call(
        self, request: ModelRequest[Any], handler: Callable[[Any], Awaitable[Any]]
    ) -> Any:
        if not has_task(_agent_name()):
            return await handler(request)
        messages = request.state["messages"]
        stamp = _next_stamp(messages)
        if stamp is None:
            stamp = _first_stamp(await AgentRun.begin(_agent_name(), *_inputs(request)))
        name = request_name(stamp["request"])
        data = await AgentRun(stamp["run"]).step(name, lambda: _call(handler, request))
        return _stamped(restored(data), stamp, messages)

    def wrap_tool_call(self, request: ToolCallRequest, handler: Callable[[Any], Any]) -> Any:
        if current_task() is None:
            return handler(request)
        _require_blocking_task()
        run, name = _step_of(request)
        return restored(run.step_blocking(name, lambda: _call_blocking(handler, request)))

    async def awrap_tool_call(
        self, request: ToolCallRequest, handler: Callable[[Any], Awaitable[Any]]
    ) -> Any:
        if current_task() is None:
            return await handler(request)
        run, name = _step_of(request)
        return restored(await run.tool_step(name, lambda: _call(handler, request)))


def _agent_name() -> str:
    return str(get_config().get("metadata", {}).get("lc_agent_name", UNNAMED))


def _require_blocking_task() -> None:
    if not can_block(current_task()):
        raise Fail(
            f"async code has called invoke or stream on agent {_agent_name()!r}, which would block "
            "the event loop; await ainvoke or astream"
        )


# -- which step a call is -------------------------------------------------------------------------


def _inputs(request: ModelRequest[Any]) -> tuple[object, object, object]:
    """Return a new run's prompt, its context, and its messages without their random ids."""
    messages = request.state["messages"]
    context = getattr(request.runtime, "context", None)
    return _prompt(messages), context, [it.content for it in messages]


def _prompt(messages: Sequence[BaseMessage]) -> object:
    return next((it.content for it in reversed(messages) if isinstance(it, HumanMessage)), None)


def _stamp_of(message: BaseMessage) -> _Stamp | None:
    stamp: _Stamp | None = message.response_metadata.get(_STAMP)
    return stamp


def _first_stamp(run: AgentRun) -> _Stamp:
    return _Stamp(task=current_task().id, agent=_agent_name(), run=run.label, request=1)


def _next_stamp(messages: Sequence[BaseMessage]) -> _Stamp | None:
    """Return the stamp of the next request; None if that request begins a run."""
    turns = [it for it in messages if isinstance(it, AIMessage | HumanMessage)]
    last = _stamp_of(turns[-1]) if turns else None
    if last is None or last["agent"] != _agent_name() or last["task"] != current_task().id:
        return None
    return {**last, "request": last["request"] + 1}


def _stamped(
    response: ModelResponse[Any], stamp: _Stamp, messages: Sequence[BaseMessage]
) -> ModelResponse[Any]:
    for message in response.result:
        if isinstance(message, AIMessage):
            message.response_metadata[_STAMP] = stamp
    response.result = [*_rewinding(messages, stamp), *response.result]
    return response


def _rewinding(messages: Sequence[BaseMessage], stamp: _Stamp) -> list[RemoveMessage]:
    """
    Remove what a checkpointer has kept of an interrupted run, since the steps will add it again.

    Otherwise the model would get the conversation twice, with a tool call that has no result.
    """
    stamps = [_stamp_of(message) for message in messages]
    if stamp not in stamps:
        return []
    start = stamps.index(stamp)
    if any(later and later["task"] != stamp["task"] for later in stamps[start:]):
        raise Fail(
            f"another task has continued the thread of agent {stamp['agent']!r} since this task "
            "was interrupted; give each task a thread of its own, as with thread_id=task.id"
        )
    return [RemoveMessage(id=str(message.id)) for message in messages[start:]]


def _step_of(request: ToolCallRequest) -> tuple[AgentRun, str]:
    """Return a tool call's run, and the name of its step."""
    call = request.tool_call
    reply = next(it for it in reversed(request.state["messages"]) if isinstance(it, AIMessage))
    listed = list(enumerate(reply.tool_calls, start=1))
    positions = (
        [position for position, it in listed if it is call]
        # Other middleware may have copied the call, or edited its arguments.
        or [position for position, it in listed if it == call]
        or [position for position, it in listed if it["id"] == call["id"]]
    )
    position = positions[0] if positions else 0
    if (stamp := _stamp_of(reply)) is None:
        # The program has written this reply itself.
        return AgentRun(_agent_name()), tool_name(0, position, call["name"])
    return AgentRun(stamp["run"]), tool_name(stamp["request"], position, call["name"])


# -- inside a step --------------------------------------------------------------------------------


@define
class _Events:
    """
    What has happened in one step, which middleware further in may hide from the step's result.

    Attributes:
        responses: All that were paid for, also by a retry, a selector of tools or a tool.
        error: One that must reach the handler, although middleware has made a message of it.
    """

    responses: list[object] = field(factory=list)
    error: BaseException | None = None


_EVENTS: Final[ContextVar[_Events | None]] = ContextVar("mesh agent events", default=None)


async def _call(handler: Callable[[Any], Awaitable[Any]], request: object) -> Any:
    events = _Events()
    try:
        with _observed(events):
            return stored(await handler(request))
    finally:
        if events.responses:
            await async_task().spend(events.responses)


def _call_blocking(handler: Callable[[Any], Any], request: object) -> Any:
    events = _Events()
    try:
        with _observed(events):
            return stored(handler(request))
    finally:
        if events.responses:
            current_task().spend(events.responses)


@contextmanager
def _observed(events: _Events) -> Iterator[None]:
    try:
        with setting(_EVENTS, events):
            yield
    except GraphInterrupt:
        raise Fail(
            "a tool has called LangGraph's interrupt(), which a step cannot store; call "
            "mesh.current_task().confirm(…) or .ask(…) instead"
        ) from None
    if events.error is not None:
        raise events.error


class _Listener(BaseCallbackHandler):
    """Passes LangChain's callbacks to the step that they come from."""

    run_inline = True

    def on_chat_model_start(
        self, *_: Any, metadata: dict[str, Any] | None = None, **__: Any
    ) -> None:
        node = (metadata or {}).get("langgraph_node", "")
        is_middlewares_node = ".before_" in node or ".after_" in node
        if is_middlewares_node and _EVENTS.get() is None and current_task() is not None:
            warn_once(
                f"{node} calls a model outside the steps of MeshMiddleware, so that call is not "
                "counted, and each resumed run repeats it"
            )

    def on_llm_end(self, response: LLMResult, **_: Any) -> None:
        if (events := _EVENTS.get()) is not None:
            # Each of a request's alternatives reports the usage of the whole request.
            firsts = (alternatives[0] for alternatives in response.generations if alternatives)
            events.responses += (getattr(first, "message", first) for first in firsts)
            events.error = None

    def on_llm_error(self, error: BaseException, **_: Any) -> None:
        if (events := _EVENTS.get()) is not None and isinstance(error, Exception):
            mark_as_providers(error)
            events.error = error

    def on_tool_end(self, *_: Any, **__: Any) -> None:
        if (events := _EVENTS.get()) is not None:
            events.error = None

    def on_tool_error(self, error: BaseException, **_: Any) -> None:
        if (events := _EVENTS.get()) is not None:
            events.error = error_for_handler(error)


_LISTENER: Final = _Listener()
register_configure_hook(ContextVar("mesh listener", default=_LISTENER), inheritable=True)
