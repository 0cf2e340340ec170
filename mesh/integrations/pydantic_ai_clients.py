"""Two things that PydanticAI's models leave undone: sharing a client, and keeping a stated cost."""

from __future__ import annotations

import asyncio
import threading
import weakref
from collections.abc import Awaitable, Callable, Mapping
from contextvars import ContextVar
from functools import cache, wraps
from typing import Any, Final

from pydantic_ai.models import Model
from pydantic_ai.usage import RequestUsage

from crdt.classes import define, field
from mesh.api.sdk.current import current_task, is_in_sessions_thread
from mesh.api.sdk.usage.reported_costs import COST_NAMES
from mesh.api.sdk.usage.response_fields import member
from mesh.integrations.shared_loop import shared_loop

type Request = Callable[[Any], Awaitable[Any]]

#: The models of tests, which have no client.
_LOCAL_SYSTEMS: Final = frozenset({"function", "test"})
#: The event loop that has the connections of each model object, by the object's id.
_homes: Final[dict[int, asyncio.AbstractEventLoop]] = {}
_choosing: Final = threading.Lock()


def in_one_loop(request: Request, model: object) -> Request:
    """Make all requests of a *model* object in one event loop. A name gives each run its own."""
    if not isinstance(model, Model) or model.system in _LOCAL_SYSTEMS:
        return request

    async def perform(params: object) -> Any:
        return await request(params)

    async def at_home(params: object) -> Any:
        if (home := _home_of(model)) is asyncio.get_running_loop():
            return await request(params)
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(perform(params), home))

    return at_home


def _home_of(model: Model) -> asyncio.AbstractEventLoop:
    with _choosing:
        home = _homes.get(id(model))
        if home is None:
            weakref.finalize(model, _homes.pop, id(model), None)
        if home is None or not (home.is_running() or home is shared_loop()):
            # The event loop of `run_sync` runs only during that call.
            is_lasting = is_in_sessions_thread(current_task())
            home = _homes[id(model)] = asyncio.get_running_loop() if is_lasting else shared_loop()
        return home


@define
class StatedCosts:
    """What the raw responses of one request have said about their cost, by their tokens."""

    _by_tokens: dict[int, Mapping[str, object]] = field(factory=dict)

    def note(self, usage: RequestUsage, response: object) -> None:
        raw = member(response, "usage")
        if stated := {name: it for name in COST_NAMES if (it := member(raw, name)) is not None}:
            self._by_tokens[usage.input_tokens] = stated

    def of(self, usage: RequestUsage) -> Mapping[str, object] | None:
        """Return None for a sum of several responses, which is then estimated."""
        return self._by_tokens.get(usage.input_tokens)


STATED: Final[ContextVar[StatedCosts | None]] = ContextVar("mesh stated costs", default=None)


@cache
def keep_stated_costs() -> None:
    """Listen where each model reads its usage. Only that method sees a cost with a fraction."""
    extract = vars(RequestUsage)["extract"].__func__

    @wraps(extract)
    def listening(cls: type[RequestUsage], data: Any, **options: Any) -> RequestUsage:
        usage: RequestUsage = extract(cls, data, **options)
        if (costs := STATED.get()) is not None:
            costs.note(usage, data)
        return usage

    RequestUsage.extract = classmethod(listening)  # type: ignore[arg-type]
