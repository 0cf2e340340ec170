"""
Events as server-sent events: `GET /v1/events`.

The id of each is its cursor, so that a browser goes on by itself where it was. What a reader does
not take waits on disk and not in memory.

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
    """The stream of events of one node."""

    calls: Calls

    def routes(self) -> list[Route]:
        return [Route("/v1/events", answering(self.follow), methods=["GET"])]

    async def follow(self, request: Request) -> Response:
        """Filters are `under` and `type`; `after` or `Last-Event-ID` say where to go on."""
        asked = request.query_params
        given: dict[str, Any] = {"types": asked.getlist("type"), "marks": True}
        if under := asked.get("under"):
            # Before the first byte a mistake still has its status.
            found = await ask(self.calls, request, "show", {"node": under, "answer": "short"})
            given["node"] = found["id"]
        after = request.headers.get("last-event-id") or asked.get("after")
        if after:
            given["cursor"] = cursor_of(after)
        operation = operation_of("watch")
        arguments = admitted(request, operation, given)
        with self.calls.place(operation):
            pass  # Full is said with a status, too.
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
    """The number of an event. Raises UsageError."""
    if not text.isdecimal() or len(text) > 18:
        raise UsageError(f"{text!r:.60} is no cursor", hint="give the id of an event")
    return int(text)


def _framed(event: dict[str, Any]) -> bytes:
    """One event; JSON has no line break in it that would end the line."""
    if event["type"] == "mark":
        # Without data nothing is dispatched, but the id is kept.
        return f": still here\nid: {event['cursor']}\n\n".encode()
    return f"id: {event['cursor']}\nevent: {event['type']}\ndata: ".encode() + dump(event) + b"\n"
