"""
The option `emit` of `MeshDurability`.

PydanticAI treats a streamed run differently: its fallbacks accept a reply that is cut off, and do
not go on after one that breaks off. So the run is not streamed. Only the model that sends a request
streams it, and returns the whole response.
"""

from __future__ import annotations

import copy
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Mapping
from contextvars import ContextVar
from typing import Any, Final

from pydantic_ai import CallToolsNode, ModelRequestNode, RunContext
from pydantic_ai.messages import (
    ModelResponse,
    PartDeltaEvent,
    PartStartEvent,
    RetryFeedbackPart,
    TextPart,
    TextPartDelta,
)
from pydantic_ai.models import Model
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.wrapper import WrapperModel

from crdt.classes import define, field, frozen
from mesh.api.sdk.usage.responses import paid_before, reports_tokens
from mesh.integrations.agent_run import count_failed_request, setting
from mesh.integrations.replies import (
    Reply,
    emit_text,
    emit_tool_call,
    settle_together,
    withdraw_reply,
)

#: Identifies the model's request that the calling code is in, if that request is to be emitted.
REQUEST: Final[ContextVar[object]] = ContextVar("mesh model request", default=None)


def emitting(request: Callable[[Any], Awaitable[Any]]) -> Callable[[Any], Awaitable[Any]]:
    """Wrap the function of a request's step."""

    async def emitting_request(params: object) -> Any:
        identity = object()
        with setting(REQUEST, identity):
            result = await request(params)
        for call in getattr(result, "response", result).tool_calls:
            emit_tool_call(identity, call.tool_name, call.tool_call_id, call.args)
        return result

    return emitting_request


class EmittingModel(WrapperModel):
    """Emits the reply to a request that is not streamed."""

    def __init__(self, wrapped: Model, provider: str | None) -> None:
        super().__init__(wrapped)
        self._pricing_host = provider

    async def request(self, *args: Any, **kwargs: Any) -> ModelResponse:
        model = self.wrapped
        if isinstance(model, FallbackModel):
            model = copy.copy(model)
            model.models = [EmittingModel(it, self._pricing_host) for it in model.models]
        elif isinstance(model, WrapperModel):
            model = copy.copy(model)
            model.wrapped = EmittingModel(model.wrapped, self._pricing_host)
        else:
            return await self._stream(*args, **kwargs)
        return await model.request(*args, **kwargs)

    async def _stream(self, *args: Any, **kwargs: Any) -> ModelResponse:
        # A fallback may have rejected another model's reply within this step.
        withdraw_reply(REQUEST.get())
        async with self.wrapped.request_stream(*args, **kwargs) as stream:
            _take_usage_as_totals(stream)
            try:
                async for _ in _emitted(stream):
                    continue
            except BaseException as error:
                if reports_tokens(stream.get()) and not paid_before(error):
                    await count_failed_request([stream.get()], self._pricing_host)
                raise
        return stream.get()


def _take_usage_as_totals(stream: Any) -> None:
    """Some hosts repeat the totals in each chunk of a chat, and PydanticAI would add them up."""
    if hasattr(stream, "_model_settings"):
        settings = stream._model_settings or {}  # noqa: SLF001 - the setting also alters a request
        stream._model_settings = {**settings, "openai_continuous_usage_stats": True}  # noqa: SLF001


@frozen
class EmittingHandler:
    """Emits the reply to a request that the program itself has had streamed."""

    users_handler: Callable[[RunContext[Any], AsyncIterable[Any]], Awaitable[None]] | None

    async def __call__(self, context: RunContext[Any], events: AsyncIterable[Any]) -> None:
        emitted = _emitted(events)
        if self.users_handler is not None:
            await self.users_handler(context, emitted)
        async for _ in emitted:
            continue


async def _emitted(events: AsyncIterable[Any]) -> AsyncIterator[Any]:
    async for event in events:
        match event:
            case (
                PartStartEvent(part=TextPart(content=text))
                | PartDeltaEvent(delta=TextPartDelta(content_delta=text))
            ):
                emit_text(REQUEST.get(), text)
        yield event


@define
class Verdicts:
    """Follows one run, and settles each emitted reply once the agent has decided on it."""

    _attempt: tuple[int, int] | None = None
    _parts: list[Reply] = field(factory=list)

    def note_request(self, run_step: int, attempt: int) -> None:
        if (run_step, attempt) != self._attempt:
            self.settle(None)
        self._attempt = (run_step, attempt)

    def note_reply(self, reply: Reply) -> None:
        self._parts.append(reply)

    def note_node(self, node: object, following: object) -> None:
        """Record that the agent goes from *node* on to *following*."""
        if isinstance(following, CallToolsNode) and following.model_response.tool_calls:
            self.settle(following.model_response)
        elif isinstance(node, CallToolsNode) and isinstance(following, ModelRequestNode):
            is_rejected = any(isinstance(it, RetryFeedbackPart) for it in following.request.parts)
            self.settle(None if is_rejected else node.model_response)

    def settle(self, accepted: ModelResponse | None) -> None:
        parts = () if accepted is None else accepted.parts
        text = "".join(it.content for it in parts if isinstance(it, TextPart))
        settle_together(self._parts, None if accepted is None else text)
        self._parts = []


def stored_text(response: Mapping[str, Any]) -> str:
    """Return the text of a response, given its JSON."""
    return "".join(it["content"] for it in response["parts"] if it["part_kind"] == "text")
