"""
The Model Context Protocol over HTTP: `POST /mcp`, one request and its response.

No protocol revision needs a stream or a session here: tools respond immediately, and the token
identifies the caller.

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
from mesh.api.http.request import body_of, call_operation, with_error_responses
from mesh.api.mcp import protocol
from mesh.operations.envelope import dump
from mesh.operations.version import JSON_TYPE

_PATH: Final = "/mcp"
_BAD_REQUEST: Final = frozenset(
    {protocol.INVALID_REQUEST, protocol.HEADER_MISMATCH, protocol.UNSUPPORTED_REVISION}
)


@frozen(eq=False)
class McpEndpoint:
    """The HTTP endpoint `/mcp`, which serves the Model Context Protocol for one node."""

    calls: Calls

    def routes(self) -> list[Route]:
        return [
            Route(_PATH, with_error_responses(self.handle), methods=["POST"]),
            Route(_PATH, _no_stream_or_session, methods=["GET", "DELETE"]),
        ]

    async def handle(self, request: Request) -> Response:
        body = await body_of(request, operation_of("mcp").bytes_max)
        # A client that sends no header uses the first revision of this transport.
        revision = request.headers.get("mcp-protocol-version", protocol.BATCH_REVISION)
        reply: Any
        if revision == protocol.BATCH_REVISION and protocol.is_batch(body):
            reply = [
                response for message in body if (response := await self._reply(request, message))
            ]
        else:
            reply = await self._reply(request, body)
        if not reply:
            return Response(status_code=202)
        return Response(dump(reply), _status(reply, revision), media_type=JSON_TYPE)

    async def _reply(self, request: Request, message: object) -> Any:
        if error := _header_error(request, message):
            return error
        return (await call_operation(self.calls, request, "mcp", {"message": json.dumps(message)}))[
            "reply"
        ]


async def _no_stream_or_session(_: Request) -> Response:
    return Response(status_code=405, headers={"Allow": "POST"})


def _status(reply: Any, revision: str) -> int:
    code = reply.get("error", {}).get("code") if isinstance(reply, dict) else None
    # In earlier revisions 404 means that the session has ended.
    if code == protocol.METHOD_NOT_FOUND and revision in protocol.MODERN:
        return 404
    return 400 if code in _BAD_REQUEST else 200


def _header_error(request: Request, message: object) -> dict[str, Any] | None:
    """
    Return a JSON-RPC error if the MCP headers contradict the message; otherwise None.

    They must agree because proxies route and authorize by the headers. An unsupported protocol
    version is also an error.
    """
    revision = request.headers.get("mcp-protocol-version")
    if revision is None:
        return None
    expected = {"mcp-protocol-version": protocol.revision_of(message)}
    if revision in protocol.MODERN and isinstance(message, dict):
        params = message.get("params")
        expected["mcp-method"] = message.get("method")
        expected["mcp-name"] = params.get("name") if isinstance(params, dict) else None
    for header, value in expected.items():
        if value is not None and request.headers.get(header) != value:
            text = f"the header {header} does not match the message, which has {value!r:.80}"
            return protocol.error_reply(message, protocol.HEADER_MISMATCH, text)
    if revision not in (*protocol.HANDSHAKES, *protocol.MODERN):
        return protocol.unsupported(message, revision[:64])
    return None
