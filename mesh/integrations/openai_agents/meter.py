"""
Counts a request by the provider's own response, so that it costs the same if it is streamed.

The SDK's `ModelResponse` lacks the model that has answered, its tier and a stated cost.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from contextvars import ContextVar
from typing import Any, Final, Self

import openai
from agents import ModelBehaviorError, Usage

from crdt.classes import define, frozen
from mesh.api.sdk.usage.responses import has_usage
from mesh.integrations.agent_run import async_task, count_failed_request, setting


@define
class Meter:
    """
    The meter of one request.

    Attributes:
        model: The name under which the program has asked for the model.
        fetched: The provider's response to a request that is not streamed, once it has come.
    """

    model: str
    provider: str | None
    fetched: object = None
    is_counted: bool = False

    async def count(self, response: object) -> None:
        self.is_counted = True
        # Before a slash, a name has its host, which the response does not repeat.
        model = self.model if "/" in self.model else None
        await async_task().spend(response, model=model, provider=self.provider)


_METER: Final[ContextVar[Meter | None]] = ContextVar("mesh request meter", default=None)


@asynccontextmanager
async def metering(model: Any, provider: str | None) -> AsyncIterator[Meter]:
    """Enclose a request. A reply that is cut off raises, and has been paid for all the same."""
    meter = Meter(str(getattr(model, "model", "")), provider)
    try:
        with setting(_METER, meter):
            yield meter
    except ModelBehaviorError as error:
        usages = [it for it in vars(error).values() if isinstance(it, Usage)]
        paid: list[object] = [{"model": meter.model, "usage": usage} for usage in usages]
        if not meter.is_counted:
            await count_failed_request([meter.fetched] if meter.fetched else paid, provider)
        raise


@frozen
class _ChatChunks:
    """Copies a chat's tier to the *response* that the SDK builds from its *chunks*."""

    chunks: Any
    response: Any

    def __getattr__(self, name: str) -> Any:
        return getattr(self.chunks, name)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Any:
        chunk = await anext(self.chunks)
        if tier := getattr(chunk, "service_tier", None):
            self.response.service_tier = tier
        return chunk


def keep_fetched(model: Any) -> None:
    """Let *model* give each response to the meter, if it is one of the SDK's own."""
    if (fetch := getattr(model, "_fetch_response", None)) is None:
        return

    async def fetch_response(*args: Any, **kwargs: Any) -> Any:
        fetched = await fetch(*args, **kwargs)
        if (meter := _METER.get()) is None:
            return fetched
        match fetched:
            case (response, openai.AsyncStream() as chunks):
                return response, _ChatChunks(chunks, response)
        if has_usage(fetched):
            meter.fetched = fetched
        return fetched

    model._fetch_response = fetch_response  # noqa: SLF001 - the SDK has no hook for this
