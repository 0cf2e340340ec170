"""
Streaming responses, and server-sent events: `GET /v1/events`.

Each event's id is its cursor, so a browser resumes automatically after reconnecting. Events that a
slow reader has not received wait on disk rather than in memory.

Source: HTML Standard, "Server-sent events", html.spec.whatwg.org/multipage/server-sent-events.html
"""

from __future__ import annotations

from collections.abc import AsyncIterable, Awaitable, Callable, Mapping
from contextlib import nullcontext
from typing import Any, Final

import trio
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.routing import Route
from starlette.types import Receive, Scope, Send

from crdt.classes import frozen
from mesh.api.calls import Calls, operation_of
from mesh.api.http.open_call import OpenCall
from mesh.api.http.request import (
    HEADERS,
    authorized_arguments,
    call_operation,
    token_of,
    with_error_responses,
)
from mesh.api.sdk.streams.stream_events import EVENT_STREAM_TYPE, UNBUFFERED
from mesh.core.errors import MeshError, UsageError
from mesh.operations.envelope import dump, failure

STREAM_HEADERS: Final = {**HEADERS, **UNBUFFERED}


class Streamed(StreamingResponse):
    """
    An HTTP response that streams *parts* while the task *run* produces them.

    The task is cancelled when the client disconnects.
    """

    def __init__(
        self,
        parts: AsyncIterable[bytes],
        run: Callable[[], Awaitable[None]],
        media_type: str,
        headers: Mapping[str, str],
    ) -> None:
        super().__init__(parts, media_type=media_type, headers=headers)
        self._run = run

    async def __call__(self, scope: Scope, _receive: Receive, send: Send) -> None:
        OpenCall.of(scope).begin_stream()
        # Run it outside the iterator: a disconnect abandons the iterator at a `yield`, which would
        # leave its tasks to the garbage collector.
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._run)
            await self.stream_response(send)
            nursery.cancel_scope.cancel()


@frozen(eq=False)
class Events:
    """The HTTP endpoint that streams a node's events as server-sent events."""

    calls: Calls

    def routes(self) -> list[Route]:
        return [Route("/v1/events", with_error_responses(self.follow), methods=["GET"])]

    async def follow(self, request: Request) -> Response:
        """
        Stream events as server-sent events, filtered by subtree (`under`) and `type`.

        The stream resumes after the cursor in the `Last-Event-ID` header or the `after` parameter.
        """
        query = request.query_params
        args: dict[str, Any] = {"types": query.getlist("type"), "marks": True}
        if under := query.get("under"):
            # Validate before the first byte is sent, while an error can still set the status.
            subtree = await call_operation(
                self.calls, request, "show", {"node": under, "answer": "short"}
            )
            args["node"] = subtree["id"]
        after = request.headers.get("last-event-id") or query.get("after")
        if after:
            args["cursor"] = cursor_of(after)
        return event_stream(self.calls, request, "watch", args, _encode_event)


def event_stream(
    calls: Calls,
    request: Request,
    name: str,
    args: dict[str, Any],
    encode: Callable[[Any], bytes],
    *,
    first: bytes = b"",
) -> Response:
    """Respond with the events *first*, and then with what the operation *name* streams."""
    operation = operation_of(name)
    arguments = authorized_arguments(request, operation, args)
    reader_place = calls.reader_place(arguments) if operation.is_reader else nullcontext()
    with calls.slot(operation), reader_place:
        pass  # So that hitting a limit also gets an error status.
    send, receive = trio.open_memory_channel[bytes](0)

    async def send_item(item: Any) -> None:
        await send.send(encode(item))

    async def run() -> None:
        async with send:
            if first:
                await send.send(first)
            try:
                with calls.slot(operation):
                    response = await calls.stream(
                        operation, arguments, send_item, token_of(request)
                    )
            except MeshError as error:
                response = failure(error), 0
            if response is None:
                return
            if "error" in response[0]:
                await send.send(b"event: error\ndata: " + dump(response[0]) + b"\n")
            elif not operation.is_stream:
                await send_item(response[0]["data"])

    return Streamed(receive, run, EVENT_STREAM_TYPE, STREAM_HEADERS)


def cursor_of(text: str) -> int:
    """Parse a cursor, the integer position in the event stream. Raises UsageError."""
    if not text.isdecimal() or len(text) > 18:
        raise UsageError(
            f"{text!r:.60} is not a valid position in the event stream",
            hint="use the id of the last event that you received",
        )
    return int(text)


def _encode_event(event: dict[str, Any]) -> bytes:
    """Encode one event as a server-sent event; its JSON has no line break to end the field."""
    if event["type"] == "mark":
        # Without data the browser dispatches no event, but it does store the id.
        return f": still here\nid: {event['cursor']}\n\n".encode()
    return f"id: {event['cursor']}\nevent: {event['type']}\ndata: ".encode() + dump(event) + b"\n"
