"""
The Model Context Protocol by HTTP: `POST /mcp`, one message and its answer.

Neither generation needs a stream or a session here: tools answer at once, and the token says who
asks.

Source: modelcontextprotocol.io, "Streamable HTTP", revisions 2025-03-26 to 2026-07-28.
"""

from __future__ import annotations

import json
from typing import Any, Final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from crdt.classes import frozen
from mesh.api.calls import Calls, operation_of
from mesh.api.http.request import answering, ask, body_of
from mesh.api.mcp.protocol import HANDSHAKES, MODERN
from mesh.operations.envelope import dump
from mesh.operations.version import JSON_TYPE

_PATH: Final = "/mcp"
_HEADER_MISMATCH: Final = -32020


@frozen(eq=False)
class McpDoor:
    """The tools of one node."""

    calls: Calls

    def routes(self) -> list[Route]:
        return [Route(_PATH, answering(self.answer), methods=["POST"])]

    async def answer(self, request: Request) -> Response:
        message = await body_of(request, operation_of("mcp").bytes_max)
        if wrong := _mismatch(request, message):
            known = message.get("id") if isinstance(message, dict) else None
            error = {"code": _HEADER_MISMATCH, "message": wrong}
            document = {"jsonrpc": "2.0", "id": known, "error": error}
            return Response(dump(document), 400, media_type=JSON_TYPE)
        found = await ask(self.calls, request, "mcp", {"message": json.dumps(message)})
        if found["reply"] is None:
            return Response(status_code=202)
        return Response(dump(found["reply"]), media_type=JSON_TYPE)


def _mismatch(request: Request, message: Any) -> str:
    """What of the headers is not so; whoever stands between reads them instead of the message."""
    revision = request.headers.get("mcp-protocol-version")
    if revision is None:
        return ""
    if revision not in (*HANDSHAKES, *MODERN):
        return f"revision {revision!r:.40} is not spoken here"
    if revision not in MODERN or not isinstance(message, dict):
        return ""
    params = message.get("params")
    name = params.get("name") if isinstance(params, dict) else None
    for header, said in (("mcp-method", message.get("method")), ("mcp-name", name)):
        if said is not None and request.headers.get(header) != said:
            return f"the header {header} is not what the message says"
    return ""
