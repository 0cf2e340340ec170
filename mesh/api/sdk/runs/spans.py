"""
OpenTelemetry spans for creations, runs and steps, once the program has set a tracer provider.

The SDK never imports OpenTelemetry first, so other programs pay one look-up in `sys.modules`.

Spans leave the mesh, so they hold no input, result, title, question or error message. A step's name
often holds an input, so a step's span is named after the step's function.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from contextvars import ContextVar
from datetime import datetime
from functools import lru_cache
from importlib import import_module
from typing import Any, Final, Self

from mesh.api.sdk.errors import Snooze, Stopped
from mesh.api.sdk.raised.failures import members
from mesh.core.version import VERSION

#: The task's field that holds the context of its creation, in the W3C's format.
TRACEPARENT: Final = "traceparent"
#: A run that begins later than this after its task's creation starts a trace of its own, since
#: collectors do not keep a trace open for days. A guess.
SAME_TRACE_S: Final = 3_600
_NAME: Final = "mesh"
_API: Final = "opentelemetry.trace"
_CONTEXT: Final = "opentelemetry.context"
_DISABLED: Final = "OTEL_PYTHON_DISABLED_INSTRUMENTATIONS"
_TASK_KINDS: Final = ("task", "subtask")
NO_SPAN: Final = nullcontext()
_INNERMOST: Final[ContextVar[_Current | None]] = ContextVar("mesh span", default=None)


def _tracer() -> Any:
    """Return the program's tracer, or None if no spans are wanted."""
    api: Any = sys.modules.get(_API)
    # Another thread may be halfway through importing the module.
    if api is None or not hasattr(api, "get_tracer_provider"):
        return None
    provider = api.get_tracer_provider()
    if isinstance(provider, api.ProxyTracerProvider | api.NoOpTracerProvider):
        return None
    disabled = {name.strip() for name in os.environ.get(_DISABLED, "").split(",")}
    return None if disabled & {_NAME, "*"} else _cached_tracer(provider.get_tracer)


@lru_cache(1)
def _cached_tracer(get_tracer: Callable[[str, str], Any]) -> Any:
    """Return the tracer. The cache's key is the method, since its provider may be unhashable."""
    # Each `get_tracer` changes the filters of `warnings`, which then shows every warning again.
    return get_tracer(_NAME, VERSION)


def _propagator() -> Any:
    # The program's own propagator would add baggage, which every member could read.
    return import_module(f"{_API}.propagation.tracecontext").TraceContextTextMapPropagator()


def _messaging(operation: str) -> dict[str, Any]:
    return {
        "messaging.system": _NAME,
        "messaging.operation.name": operation,
        "messaging.operation.type": operation,
    }


def _mark_failed(span: Any, error: BaseException) -> None:
    span.set_attribute("error.type", type(next(members(error))).__qualname__)
    span.set_status(sys.modules[_API].StatusCode.ERROR)


class _Current:
    """Makes a span the parent of a block's spans. A generator would alter the block's exception."""

    def __init__(self, span: Any) -> None:
        self._span = span

    def __enter__(self) -> None:
        context = sys.modules[_API].set_span_in_context(self._span)
        self._token = sys.modules[_CONTEXT].attach(context)
        self._innermost_token = _INNERMOST.set(self)

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        # The block may end amid other code, as when its coroutine is garbage collected. Detaching
        # would then take that code's span away, or make OpenTelemetry log an error.
        if _INNERMOST.get() is not self:
            return
        try:
            _INNERMOST.reset(self._innermost_token)
        except ValueError:  # This is a copy of the block's context.
            return
        # This also drops what the block has attached and left behind, such as baggage.
        sys.modules[_CONTEXT].detach(self._token)


class _UntilEnd(_Current):
    """Also ends the span with the block. A stop, a wait or a cancellation is no error."""

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        super().__exit__(kind, error, trace)
        for member in members(error):
            if isinstance(member, Exception) and not isinstance(member, Stopped | Snooze):
                _mark_failed(self._span, member)
                break
        self._span.end()


# -- creations ------------------------------------------------------------------------------------


class SendSpan:
    """The span of a request that creates tasks below *destination*."""

    def __init__(self, span: Any, destination: str) -> None:
        self._span = span
        self._destination = destination
        self._block = _UntilEnd(span)

    def __enter__(self) -> Self:
        self._block.__enter__()
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        self._block.__exit__(kind, error, trace)

    def note_result(self, result: Mapping[str, Any]) -> None:
        # Record the destination only after a success. A text that names no item may be a user's
        # data, which must not reach a span.
        if self._destination:
            self._span.set_attribute("messaging.destination.name", self._destination)
        if "id" in result:
            self._span.set_attribute("messaging.message.id", result["id"])


def sending(operation: str, args: dict[str, Any]) -> AbstractContextManager[SendSpan | None]:
    """Return the span of a request that creates tasks, and add the span's context to *args*."""
    if operation not in {"create", "values_create"} or (tracer := _tracer()) is None:
        return NO_SPAN
    creations = [it for it in _creations(operation, args) if it.get("kind", "task") in _TASK_KINDS]
    if not creations:
        return NO_SPAN
    api = sys.modules[_API]
    attributes = _messaging("send")
    if len(creations) > 1:
        attributes["messaging.batch.message_count"] = len(creations)
    span = tracer.start_span("send", kind=api.SpanKind.PRODUCER, attributes=attributes)
    carrier: dict[str, str] = {}
    _propagator().inject(carrier, api.set_span_in_context(span))
    if traceparent := carrier.get(TRACEPARENT):
        for creation in creations:
            creation["set"] = _with_traceparent(creation.get("set") or [], traceparent)
    parents = {str(creation.get("under") or "") for creation in creations}
    return SendSpan(span, parents.pop() if len(parents) == 1 else "")


def current_traceparent() -> str | None:
    """Return the context of the caller's span, which a message carries; None without a span."""
    if _tracer() is None:
        return None
    carrier: dict[str, str] = {}
    _propagator().inject(carrier)
    return carrier.get(TRACEPARENT)


def _creations(operation: str, args: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the arguments of each `create` in a request."""
    if operation == "create":
        return [args]
    return [more for _, more in args.get("tasks", ())]


def _with_traceparent(fields: object, traceparent: str) -> object:
    """Return the `set` of a creation with *traceparent*, unless the program has set its own."""
    if not isinstance(fields, list | tuple):
        return fields
    for pair in fields:
        match pair:
            case [str(name), _] if name == TRACEPARENT:
                return fields
    return [*fields, [TRACEPARENT, traceparent]]


# -- runs -----------------------------------------------------------------------------------------


class RunSpan:
    """The span of one run, and the source of its steps' spans."""

    def __init__(self, tracer: Any, view: Mapping[str, Any], swarm: str | None) -> None:
        api = sys.modules[_API]
        # The span that is current in a loop, such as that of the program's start, is no parent.
        no_parent = sys.modules[_CONTEXT].Context()
        carrier = {TRACEPARENT: str(view["fields"].get(TRACEPARENT, ""))}
        creation = _propagator().extract(carrier, no_parent)
        sent = api.get_current_span(creation).get_span_context()
        attributes = _messaging("process")
        attributes["messaging.message.id"] = view["id"]
        attributes["mesh.attempt"] = view["claim"]["attempt"]
        if "handler" in view:
            attributes["mesh.handler"] = view["handler"]
        if swarm:
            attributes["messaging.destination.name"] = swarm
        self.has_failed = False
        self._tracer = tracer
        self._span = tracer.start_span(
            f"process {swarm}" if swarm else "process",
            context=creation if _age_s(view) < SAME_TRACE_S else no_parent,
            kind=api.SpanKind.CONSUMER,
            attributes=attributes,
            links=[api.Link(sent)] if sent.is_valid else [],
        )

    @classmethod
    def begin(cls, view: Mapping[str, Any], swarm: str | None) -> RunSpan | None:
        """Start the span of a run of the task *view*; return None if no spans are wanted."""
        tracer = _tracer()
        return None if tracer is None else cls(tracer, view, swarm)

    def current(self) -> AbstractContextManager[None]:
        return _Current(self._span)

    def step(self, function_name: str) -> AbstractContextManager[None]:
        """Return the span of a step's function. A replayed step calls none, and so has no span."""
        api = sys.modules[_API]
        # A pool's thread lacks the handler's context, and so has no current span.
        has_parent = api.get_current_span().get_span_context().is_valid
        context = None if has_parent else api.set_span_in_context(self._span)
        return _UntilEnd(self._tracer.start_span(function_name, context=context))

    def link_to(self, traceparent: str) -> None:
        """Link to the span that has sent a message. Before 1.23, OpenTelemetry cannot do so."""
        context = _propagator().extract({TRACEPARENT: traceparent}, sys.modules[_CONTEXT].Context())
        sent = sys.modules[_API].get_current_span(context).get_span_context()
        if sent.is_valid and hasattr(self._span, "add_link"):
            self._span.add_link(sent)

    def note_failure(self, error: BaseException) -> None:
        self.has_failed = True
        _mark_failed(self._span, error)

    def end(self, outcome: str) -> None:
        self._span.set_attribute("mesh.outcome", outcome)
        if outcome == "failed":
            self._span.set_status(sys.modules[_API].StatusCode.ERROR)
        self._span.end()


def _age_s(view: Mapping[str, Any]) -> float:
    created = (view.get("created") or {}).get("at")
    return time.time() - datetime.fromisoformat(created).timestamp() if created else 0.0
