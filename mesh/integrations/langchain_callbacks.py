"""Runs LangChain's callbacks in the session's event loop, and counts spending through them."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from functools import partial
from typing import Any, Final, NamedTuple
from uuid import UUID

from langchain_core.callbacks import BaseCallbackHandler
from langchain_core.outputs import LLMResult
from langchain_core.tracers.context import register_configure_hook

from mesh.api.sdk.journal import Journal
from mesh.api.sdk.usage.responses import paid_before, reports_tokens
from mesh.integrations.langchain_usage import restore_usage, wrap_clients


class Work(NamedTuple):
    """What a callback has to do in the session's event loop."""

    journal: Journal
    call: Callable[[], Awaitable[object]]


class callback:  # noqa: N801 - a decorator
    """
    Turn a method that returns `Work` or None into a LangChain callback.

    LangChain sends the events of synchronous and of async code to the same method, and neither kind
    of method suits both. In async code, a plain method takes a thread from the executor that tools
    need too. In synchronous code, the errors of a coroutine are ignored. So this descriptor returns
    a coroutine function if a coroutine looks it up, and a plain function otherwise.
    """

    def __init__(self, method: Callable[..., Work | None]) -> None:
        self._method = method

    def __get__(self, handler: object, _kind: type | None = None) -> Callable[..., Any]:
        def blocking(*args: Any, **kwargs: Any) -> None:
            work = self._method(handler, *args, **kwargs)
            # If an async node has called a model's `invoke`, this is the thread of the session's
            # event loop. Waiting for that loop would deadlock, so skip the work.
            if work is not None and work.journal.can_block:
                work.journal.perform(work.call)

        async def awaited(*args: Any, **kwargs: Any) -> None:
            if (work := self._method(handler, *args, **kwargs)) is not None:
                await work.journal.aperform(work.call)

        caller = sys._getframe(1).f_code  # noqa: SLF001 - documented
        return awaited if caller.co_flags & inspect.CO_COROUTINE else blocking


class Listener(BaseCallbackHandler):
    """Gets the callbacks of the whole process, also of code that passes callbacks of its own."""

    raise_error = True

    def listen(self) -> None:
        register_configure_hook(ContextVar("mesh listener", default=self), inheritable=True)


class Account(NamedTuple):
    """
    Where a model's responses are counted.

    Attributes:
        provider: The provider whose prices apply; if empty, it is inferred from the response.
        flag: Why the task needs a flag if a stop refuses a request; empty if nothing is lost.
    """

    journal: Journal
    provider: str
    flag: str = ""


class Meter(Listener):
    """Counts each response as it arrives, and refuses the next request of a stopped run."""

    ignore_chain = ignore_agent = ignore_retriever = True

    def __init__(self, callers_account: Callable[[], Account | None]) -> None:
        self._callers_account = callers_account
        _meters.append(self)

    @property
    def ignore_llm(self) -> bool:
        return self._callers_account() is None

    @property
    def ignore_chat_model(self) -> bool:
        return self.ignore_llm

    def account_at_start(self, request: UUID, metadata: dict[str, Any]) -> Account | None:  # noqa: ARG002
        return self._callers_account()

    def account_at_end(self, request: UUID) -> Account | None:  # noqa: ARG002
        return self._callers_account()

    def _before_request(self, *_: Any, run_id: UUID, **details: Any) -> Work | None:
        if (account := self.account_at_start(run_id, details.get("metadata") or {})) is None:
            return None
        wrap_clients(_is_metered)
        return Work(account.journal, partial(account.journal.allow_request, account.flag))

    def _after_response(self, response: LLMResult, *, run_id: UUID, **_: Any) -> Work | None:
        return self._count(run_id, _messages(response))

    def _after_error(
        self, error: BaseException, *, run_id: UUID, response: LLMResult | None = None, **_: Any
    ) -> Work | None:
        """Count a reply that the client could not parse, or what a stream has reported so far."""
        streamed = list(filter(reports_tokens, _messages(response))) if response else []
        return self._count(run_id, paid_before(error) or streamed)

    def _count(self, request: UUID, responses: list[object]) -> Work | None:
        account = self.account_at_end(request)
        if account is None or account.journal.is_settled or not responses:
            return None
        account.journal.note_response(responses, account.provider)
        return Work(account.journal, account.journal.report_spending)

    on_chat_model_start: Any = callback(_before_request)
    on_llm_start: Any = callback(_before_request)
    on_llm_end: Any = callback(_after_response)
    on_llm_error: Any = callback(_after_error)


_meters: Final[list[Meter]] = []


def _is_metered() -> bool:
    return not all(meter.ignore_llm for meter in _meters)


def _messages(response: LLMResult) -> list[object]:
    # Each of a request's alternatives reports the usage of the whole request.
    firsts = [alternatives[0] for alternatives in response.generations if alternatives]
    messages = [getattr(first, "message", first) for first in firsts]
    for message in messages:
        restore_usage(message)
    return messages
