"""
Server-sent events: `GET /v1/events`.

Each event's id is its cursor, so a browser resumes automatically after reconnecting. Events that a
slow reader has not received wait on disk rather than in memory.

Source: HTML Standard, "Server-sent events", html.spec.whatwg.org/multipage/server-sent-events.html
"""

from __future__ import annotations

from typing import Any, Final

import trio
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from crdt.classes import frozen
from mesh.api.calls import Calls, operation_of
from mesh.api.http.request import HEADERS, admitted, answering, ask, token_of
from mesh.api.http.streams import Streamed
from mesh.core.errors import MeshError, UsageError
from mesh.operations.envelope import dump, failure

_TYPE: Final = "text/event-stream"


@frozen(eq=False)
class Events:
    """The event stream endpoint of one node."""

    calls: Calls

    def routes(self) -> list[Route]:
        return [Route("/v1/events", answering(self.follow), methods=["GET"])]

    async def follow(self, request: Request) -> Response:
        """Stream events, filtered by `under` and `type`, from `after` or `Last-Event-ID`."""
        asked = request.query_params
        given: dict[str, Any] = {"types": asked.getlist("type"), "marks": True}
        if under := asked.get("under"):
            # Validate before the first byte is sent, while an error can still set the status.
            found = await ask(self.calls, request, "show", {"node": under, "answer": "short"})
            given["node"] = found["id"]
        after = request.headers.get("last-event-id") or asked.get("after")
        if after:
            given["cursor"] = cursor_of(after)
        operation = operation_of("watch")
        arguments = admitted(request, operation, given)
        with self.calls.place(operation):
            pass  # So that hitting a limit also gets an error status.
        send, receive = trio.open_memory_channel[bytes](0)

        async def tell(event: dict[str, Any]) -> None:
            await send.send(_framed(event))

        async def run() -> None:
            async with send:
                try:
                    with self.calls.place(operation):
                        found = await self.calls.tell(operation, arguments, tell, token_of(request))
                except MeshError as error:
                    found = failure(error), 0
                if found is not None and "error" in found[0]:
                    await send.send(b"event: error\ndata: " + dump(found[0]) + b"\n")

        return Streamed(receive, run, _TYPE, {**HEADERS, "Cache-Control": "no-store"})


def cursor_of(text: str) -> int:
    """Parse an event cursor. Raises UsageError."""
    if not text.isdecimal() or len(text) > 18:
        raise UsageError(f"{text!r:.60} is not a valid cursor", hint="use the id of an event")
    return int(text)


def _framed(event: dict[str, Any]) -> bytes:
    """Encode one event; its JSON contains no line break that could end the field."""
    if event["type"] == "mark":
        # Without data the browser dispatches no event, but it does store the id.
        return f": still here\nid: {event['cursor']}\n\n".encode()
    return f"id: {event['cursor']}\nevent: {event['type']}\ndata: ".encode() + dump(event) + b"\n"
