"""Calls of function tools as steps. The SDK makes such tools of sub-agents and MCP tools too."""

from __future__ import annotations

import copy
import threading
from collections.abc import Iterable
from functools import partial
from typing import Any, Final

import openai
from agents import (
    Agent,
    AgentsException,
    ApplyPatchTool,
    ComputerTool,
    CustomTool,
    FunctionTool,
    LocalShellTool,
    ModelBehaviorError,
    ShellTool,
    ToolOriginType,
)
from agents.tool import (
    get_function_tool_origin,
    invoke_function_tool,
    maybe_invoke_function_tool_failure_error_function,
    set_function_tool_failure_error_function,
)
from agents.tool_context import ToolContext

from mesh.api.sdk.errors import Fail, Snooze
from mesh.integrations.agent_run import error_for_handler, object_to, setting, tool_name
from mesh.integrations.objects import NotStorable, restored, stored
from mesh.integrations.openai_agents.turns import ACTIVE, PREPARED, Turns
from mesh.integrations.rejected_calls import check_rejection_in_step

#: The tools that the SDK runs on this machine by other ways than a function's.
_OTHER_LOCAL_TOOLS: Final = (ApplyPatchTool, ComputerTool, CustomTool, LocalShellTool)
#: Synchronous handlers share a tool among their threads.
_wrapping: Final = threading.Lock()


def check_agent(agent: Agent[Any]) -> None:
    """Refuse, before the first request, the tools of *agent* and of the agents that it lists."""
    agents = [agent]
    for current in agents:
        for tool in current.tools:
            _check_tool(tool)
        for target in current.handoffs:
            if isinstance(target, Agent) and not any(target is known for known in agents):
                agents.append(target)


def _check_tool(tool: Any) -> None:
    is_local_shell = isinstance(tool, ShellTool) and tool.executor is not None
    if is_local_shell or isinstance(tool, _OTHER_LOCAL_TOOLS):
        raise Fail(
            f"MeshRunner cannot store the calls of a {type(tool).__name__}, so a resumed run would "
            "repeat them; make it a function tool"
        )
    if isinstance(tool, FunctionTool) and tool.needs_approval:
        raise Fail(
            f"tool {tool.name!r} has needs_approval, whose answers MeshRunner cannot store; remove "
            "that option, and call mesh.current_task().confirm(…) in the tool"
        )
    if isinstance(tool, FunctionTool) and tool.output_json_schema is not None:
        # The SDK would check a stored error message against that schema.
        raise Fail(
            f"tool {tool.name!r} has an output_type or output schema, with which MeshRunner cannot "
            "store its errors; remove that option"
        )


def wrap_tools(tools: Iterable[Any]) -> None:
    for tool in tools:
        _check_tool(tool)
        with _wrapping:
            if isinstance(tool, FunctionTool) and not isinstance(tool.on_invoke_tool, _Calls):
                tool.on_invoke_tool = _Calls(tool)
                # The wrapper applies the timeout inside its step, which then stores the outcome.
                tool.timeout_seconds = None


class _Calls:
    def __init__(self, tool: FunctionTool) -> None:
        self._original = copy.copy(tool)
        self._in_step = set_function_tool_failure_error_function(copy.copy(tool), self._on_error)

    async def __call__(self, context: ToolContext[Any], arguments: str) -> Any:
        if (turns := ACTIVE.get()) is None:
            return await _invoke(self._original, context, arguments)
        assert turns.run is not None
        assert turns.state is not None
        call = partial(self._call_in_step, context, arguments, turns.provider)
        tool = context.tool_name
        name = tool_name(turns.replies, _position(context, turns.tool_calls), tool)
        try:
            return restored(await turns.state.tool_step(turns.run, turns.replies, name, tool, call))
        except Fail as error:
            raise _Fail(error.reason, retry=error.retry) from error
        except Snooze as error:
            raise _Snooze(error.seconds, error.note) from error

    async def _call_in_step(
        self, context: ToolContext[Any], arguments: str, provider: str | None
    ) -> Any:
        inner = Turns(provider=provider)
        requests_before = context.usage.requests
        try:
            with setting(PREPARED, inner), setting(ACTIVE, None):
                output = await _invoke(self._in_step, context, arguments)
        finally:
            if inner.run is None and context.usage.requests > requests_before:
                self._refuse_if_sub_agent()
        try:
            return stored(output)
        except NotStorable:
            return str(output)  # That is all that the model gets of it.

    def _refuse_if_sub_agent(self) -> None:
        origin = get_function_tool_origin(self._original)
        if origin is not None and origin.type is ToolOriginType.AGENT_AS_TOOL:
            object_to(
                f"the calls of agent {origin.agent_name!r} are neither stored nor counted, since "
                "its as_tool has a run_config",
                "pass that to MeshRunner instead",
            )

    async def _on_error(self, context: Any, error: Exception) -> Any:
        """Return the model's message for *error*. After None, the SDK raises the error."""
        if isinstance(error, openai.APIError) or error_for_handler(error) is not None:
            return None
        if isinstance(error, ModelBehaviorError):
            # The SDK checks a call's arguments only now.
            check_rejection_in_step()
        return await maybe_invoke_function_tool_failure_error_function(
            function_tool=self._original, context=context, error=error
        )


async def _invoke(tool: FunctionTool, context: ToolContext[Any], arguments: str) -> Any:
    if tool.timeout_seconds is None:
        return await tool.on_invoke_tool(context, arguments)
    return await invoke_function_tool(function_tool=tool, context=context, arguments=arguments)


def _position(context: ToolContext[Any], calls: list[Any]) -> int:
    # The SDK runs no two calls of a reply that have the same id.
    ids = [call.call_id for call in calls]
    return ids.index(context.tool_call_id) + 1 if context.tool_call_id in ids else 0


# The SDK turns each exception of a tool into a UserError, apart from its own.
class _Fail(Fail, AgentsException):
    pass


class _Snooze(Snooze, AgentsException):
    pass
