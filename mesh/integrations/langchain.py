"""
`MeshMiddleware`: the model requests and tool calls of LangChain's `create_agent`, as steps.

The middleware adds no node and no state to the agent's graph, since both would show in its streams.
Instead, each reply is stamped with its run and its number. The next hook reads that stamp from the
conversation, and a message from the user begins a new run.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextvars import ContextVar
from typing import Any, Final, TypedDict
from uuid import UUID

from mesh.api.sdk.process.context_managers import contextmanager
from mesh.integrations.versions import require_version

require_version("langchain")

# ruff: noqa: E402 - an old framework may lack these names
from langchain.agents.middleware import AgentMiddleware, ModelRequest, ModelResponse
from langchain_core.callbacks import BaseCallbackHandler
from langchain_core.messages import AIMessage, BaseMessage, HumanMessage, RemoveMessage, ToolMessage
from langchain_core.tracers.context import register_configure_hook
from langgraph.config import get_config
from langgraph.errors import GraphInterrupt
from langgraph.prebuilt.tool_node import ToolCallRequest
from langgraph.types import Command

from crdt.classes import define
from mesh.api.sdk.current import can_block, current_task
from mesh.api.sdk.errors import Fail
from mesh.api.sdk.journal import Journal
from mesh.integrations.agent_run import (
    UNNAMED,
    AgentRun,
    current_steps,
    error_for_handler,
    has_task,
    mark_as_providers,
    object_to,
    provider_of,
    request_name,
    setting,
    tool_name,
)
from mesh.integrations.attributes import fitted_to_step
from mesh.integrations.langchain_callbacks import Account, Meter
from mesh.integrations.objects import restored, stored
from mesh.integrations.rejected_calls import OrderedCalls, check_rejection_in_step

__all__ = ["MeshMiddleware"]

#: The key of a reply's stamp in its `response_metadata`.
_STAMP: Final = "mesh_step"
_USE_DURABLE: Final = (
    "use durable(agent) from mesh.integrations.langgraph in place of MeshMiddleware"
)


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
    task, or in a durable graph, the agent runs as it would without it. *provider*, such as
    `"groq"`, names the host whose prices apply.
    """

    #: A subclass need not call `__init__`.
    _provider = ""

    def __init__(self, *, provider: str | None = None) -> None:
        super().__init__()
        self._provider = provider_of(provider) or ""

    def wrap_model_call(self, request: ModelRequest[Any], handler: Callable[[Any], Any]) -> Any:
        if not has_task(_agent_name()) or _is_in_durable_graph():
            return handler(request)
        _require_blocking_task()
        messages = request.state["messages"]
        stamp = _next_stamp(messages)
        if stamp is None:
            stamp = _first_stamp(AgentRun.begin_blocking(_agent_name(), *_inputs(request)))
        name = request_name(stamp["request"])
        data = AgentRun(stamp["run"]).step_blocking(
            name, lambda: self._call_blocking(handler, request)
        )
        return _stamped(restored(data), stamp, messages)

    async def awrap_model_call(
        self, request: ModelRequest[Any], handler: Callable[[Any], Awaitable[Any]]
    ) -> Any:
        if not has_task(_agent_name()) or _is_in_durable_graph():
            return await handler(request)
        messages = request.state["messages"]
        stamp = _next_stamp(messages)
        if stamp is None:
            stamp = _first_stamp(await AgentRun.begin(_agent_name(), *_inputs(request)))
        name = request_name(stamp["request"])
        data = await AgentRun(stamp["run"]).step(name, lambda: self._call(handler, request))
        return _stamped(restored(data), stamp, messages)

    def wrap_tool_call(self, request: ToolCallRequest, handler: Callable[[Any], Any]) -> Any:
        if current_task() is None or _is_in_durable_graph():
            return handler(request)
        _require_blocking_task()
        run, name = _step_of(request)
        return restored(run.step_blocking(name, lambda: self._call_blocking(handler, request)))

    async def awrap_tool_call(
        self, request: ToolCallRequest, handler: Callable[[Any], Awaitable[Any]]
    ) -> Any:
        if current_task() is None or _is_in_durable_graph():
            return await handler(request)
        run, name = _step_of(request)
        return restored(await run.tool_step(name, lambda: self._call(handler, request)))

    async def _call(self, handler: Callable[[Any], Awaitable[Any]], request: object) -> Any:
        _check_earlier_calls(request)
        events = _events_of(request, self._provider)
        journal = events.account.journal
        try:
            with _observed(events):
                return _stored_outcome(await handler(request), events)
        finally:
            # The meter could not report a response while async code was blocking the event loop.
            if journal.has_responses:
                await journal.aperform(journal.report_spending)

    def _call_blocking(self, handler: Callable[[Any], Any], request: object) -> Any:
        _check_earlier_calls(request)
        events = _events_of(request, self._provider)
        with _observed(events):
            return _stored_outcome(handler(request), events)


def _is_in_durable_graph() -> bool:
    return Journal(current_task()).is_caller_in_unit()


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
        account: Gets all responses, also those of a retry, a selector of tools or a tool.
        tool: The name of the step's tool; empty for a model request.
        namespace: The namespace of the graph task that contains the step.
        writes_before: How many writes that graph task had made when the step began.
        error: One that must reach the handler, although middleware has made a message of it.
    """

    account: Account
    tool: str
    namespace: str | None
    writes_before: int
    error: BaseException | None = None


_EVENTS: Final[ContextVar[_Events | None]] = ContextVar("mesh agent events", default=None)


def _check_earlier_calls(request: object) -> None:
    """Refuse a model request if other middleware has rejected a stored call of this run."""
    if not isinstance(request, ModelRequest):
        return
    messages = request.state["messages"]
    if (next_stamp := _next_stamp(messages)) is None:
        return
    ordered = OrderedCalls()
    ordered.note_offered(getattr(tool, "name", "") for tool in request.tools)
    for reply in messages:
        stamp = _stamp_of(reply)
        if isinstance(reply, AIMessage) and stamp and stamp["run"] == next_stamp["run"]:
            ordered.note_reply(stamp["request"], [call["name"] for call in reply.tool_calls])
    ordered.check(AgentRun(next_stamp["run"]))


def _events_of(request: object, provider: str) -> _Events:
    tool = ""
    flag = ""
    if isinstance(request, ToolCallRequest):
        tool = request.tool_call["name"]
        flag = (
            f"a stop has cut off the tool {tool!r} at one of its model requests, so that tool "
            f"runs again and may repeat its effects; {_USE_DURABLE}"
        )
    account = Account(Journal(current_task()), provider, flag)
    namespace = get_config().get("metadata", {}).get("langgraph_checkpoint_ns")
    return _Events(account, tool, namespace, _count_of_writes())


def _count_of_writes() -> int:
    """Return how often the caller's graph task has written to the state; 0 if that is unknown."""
    send = get_config().get("configurable", {}).get("__pregel_send")
    return len(getattr(send, "__self__", ()))


def _stored_outcome(outcome: object, events: _Events) -> Any:
    """Return a step's result. Refuse a change to the state that a resumed run would get wrong."""
    if isinstance(outcome, ToolMessage) and outcome.status == "error":
        # LangChain checks a call's arguments only inside the step.
        check_rejection_in_step()
    subject = f"tool {events.tool!r}" if events.tool else "middleware"
    if _count_of_writes() > events.writes_before:
        object_to(
            f"{subject} has written to its agent's state beside its result, so a resumed run would "
            "lack that change",
            _USE_DURABLE,
        )
    update = outcome.update if isinstance(outcome, Command) else None
    has_checkpointer = bool(get_config().get("configurable", {}).get("__pregel_checkpointer"))
    if has_checkpointer and isinstance(update, dict) and update.keys() - {"messages"}:
        object_to(
            f"{subject} updates the state of an agent with a checkpointer, so a resumed run could "
            "apply that update twice",
            _USE_DURABLE,
        )
    return fitted_to_step(stored(outcome))


@contextmanager
def _observed(events: _Events) -> Iterator[None]:
    try:
        with setting(_EVENTS, events):
            yield
    except GraphInterrupt:
        raise Fail(
            "a tool has called LangGraph's interrupt(), which a step cannot store; call "
            f"mesh.current_task().confirm(…) or .ask(…) instead, or {_USE_DURABLE}"
        ) from None
    if events.error is not None:
        raise events.error


class _Listener(BaseCallbackHandler):
    """Passes LangChain's callbacks to the step that they come from."""

    run_inline = True

    def on_chat_model_start(
        self, *_: Any, metadata: dict[str, Any] | None = None, **__: Any
    ) -> None:
        metadata = metadata or {}
        namespace = metadata.get("langgraph_checkpoint_ns")
        events = _EVENTS.get()
        if events is not None and events.tool and namespace not in {None, events.namespace}:
            current_steps().checks.ask_after_step(
                f"tool {events.tool!r} runs a sub-agent whose requests and tools are not stored, "
                "so an interrupted sub-agent repeats them",
                f"give it MeshMiddleware too, or {_USE_DURABLE}",
            )

    def on_chain_start(self, serialized: Any, inputs: Any, **_: Any) -> None:  # noqa: ARG002
        is_resumed = isinstance(inputs, Command) and inputs.resume is not None
        if is_resumed and _is_in_task_without_durable():
            Journal(current_task()).note_open_interrupt(None)

    def on_chain_error(self, error: BaseException, **_: Any) -> None:
        is_outside_steps = _EVENTS.get() is None
        if isinstance(error, GraphInterrupt) and is_outside_steps and _is_in_task_without_durable():
            Journal(current_task()).note_open_interrupt(
                "the handler has returned while a graph was paused at an interrupt, about which no "
                f"person was asked; {_USE_DURABLE}"
            )

    def on_llm_end(self, *_: Any, **__: Any) -> None:
        if (events := _EVENTS.get()) is not None:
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


class _MiddlewareMeter(Meter):
    """Counts the requests that other middleware makes outside the steps, as for a summary."""

    def __init__(self, callers_account: Callable[[], Account | None]) -> None:
        super().__init__(callers_account)
        self._requests: set[UUID] = set()

    def account_at_start(self, request: UUID, metadata: dict[str, Any]) -> Account | None:
        node: str = metadata.get("langgraph_node", "")
        # A deep agent's summarizer has no node of its own.
        if ".before_" in node or ".after_" in node or metadata.get("lc_source") == "summarization":
            self._requests.add(request)
            return super().account_at_start(request, metadata)
        return None

    def account_at_end(self, request: UUID) -> Account | None:
        if request not in self._requests:
            return None
        self._requests.remove(request)
        return super().account_at_end(request)


def _account_outside_steps() -> Account | None:
    is_outside = _EVENTS.get() is None and _is_in_task_without_durable()
    return Account(Journal(current_task()), "") if is_outside else None


def _is_in_task_without_durable() -> bool:
    task = current_task()
    return task is not None and Journal(task).scope.find_unit is None


def _callers_account() -> Account | None:
    events = _EVENTS.get()
    return None if events is None else events.account


Meter(_callers_account).listen()
_MiddlewareMeter(_account_outside_steps).listen()
_LISTENER: Final = _Listener()
register_configure_hook(ContextVar("mesh listener", default=_LISTENER), inheritable=True)
