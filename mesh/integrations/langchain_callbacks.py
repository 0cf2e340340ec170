"""LangChain's callbacks as calls in the session's event loop, and the meter that uses them."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from functools import partial
from typing import Any, NamedTuple

from langchain_core.callbacks import BaseCallbackHandler
from langchain_core.outputs import LLMResult
from langchain_core.tracers.context import register_configure_hook

from mesh.api.sdk.journal import Journal


class Work(NamedTuple):
    """What a callback has to do in the session's event loop."""

    journal: Journal
    call: Callable[[], Awaitable[object]]


class callback:  # noqa: N801 - a decorator
    """
    Make a callback of a method that returns `Work`, or None.

    LangChain sends the events of synchronous and of async code to the same method. It gives a plain
    method a thread of the executor that tools need too, and ignores the errors of a coroutine in
    synchronous code. So the callback is a coroutine function only for a coroutine that looks it up.
    """

    def __init__(self, method: Callable[..., Work | None]) -> None:
        self._method = method

    def __get__(self, handler: object, _kind: type | None = None) -> Callable[..., Any]:
        def blocking(*args: Any, **kwargs: Any) -> None:
            work = self._method(handler, *args, **kwargs)
            # An async node that calls a model's `invoke` is blocking the session's event loop.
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
        provider: Whose prices apply; empty if the response is to say so.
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

    @property
    def ignore_llm(self) -> bool:
        return self._callers_account() is None

    @property
    def ignore_chat_model(self) -> bool:
        return self.ignore_llm

    def _before_request(self, *_: Any, **__: Any) -> Work | None:
        if (account := self._callers_account()) is None:
            return None
        return Work(account.journal, partial(account.journal.allow_request, account.flag))

    def _after_response(self, response: LLMResult, **_: Any) -> Work | None:
        account = self._callers_account()
        if account is None or account.journal.is_settled:
            return None
        # Each of a request's alternatives reports the usage of the whole request.
        firsts = [alternatives[0] for alternatives in response.generations if alternatives]
        messages = [getattr(first, "message", first) for first in firsts]
        account.journal.note_response(messages, account.provider)
        return Work(account.journal, account.journal.report_spending)

    on_chat_model_start: Any = callback(_before_request)
    on_llm_start: Any = callback(_before_request)
    on_llm_end: Any = callback(_after_response)
