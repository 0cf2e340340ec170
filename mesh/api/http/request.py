"""What every HTTP request has in common: its body, who asks, the answer and its status."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Mapping
from contextlib import aclosing
from functools import wraps
from typing import Any, Final

import trio
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from mesh.api.calls import BODY_S_MAX, Calls, operation_of, read_json, too_late, too_long
from mesh.api.http.auth import TOKEN
from mesh.api.http.token_scope import confined
from mesh.api.sdk.errors import error_of
from mesh.core.errors import Denied, MeshError, UsageError
from mesh.operations.envelope import dump, failure, status_of
from mesh.operations.spec import Operation
from mesh.operations.version import JSON_TYPE, VERSION, VERSION_HEADER

HEADERS: Final = {VERSION_HEADER: VERSION}
#: When to come again where nothing has happened, in seconds.
_RETRY_AFTER_S: Final = "1"
#: Carries one warning, as a JSON string, where the response has no envelope.
WARNING_HEADER: Final = "Mesh-Warning"
_WARNINGS: Final = "mesh.warnings"
Endpoint = Callable[[Request], Awaitable[Response]]


def admitted(calls: Calls, request: Request, operation: Operation, given: Any) -> Any:
    """The arguments *given*, with what the headers say: who asks, and the key. Raises Denied."""
    key = request.headers.get("idempotency-key")
    if key and operation.name == "create" and isinstance(given, dict):
        given = {"key": key, **given}
    token = request.scope.get(TOKEN)
    if token is None:
        return given
    if not token.allows(operation, given):
        raise Denied(
            f"the token {token.name!r} is not for {operation.name}",
            hint=f"it is for {', '.join(token.may)}; make another: mesh token create --may …",
        )
    if not isinstance(given, dict):
        return given
    given = confined(calls.node.replica, token, operation.name, given)
    return {**given, "session": token.session}


async def body_of(request: Request, bytes_max: int) -> Any:
    """The JSON value that was sent; an empty object if there is none. Raises UsageError."""
    data = bytearray()
    with trio.move_on_after(BODY_S_MAX) as scope:
        async with aclosing(request.stream()) as chunks:
            async for chunk in chunks:
                data += chunk
                if len(data) > bytes_max:
                    raise too_long(bytes_max)
    if scope.cancelled_caught:
        raise too_late()
    return await read_json(data) if data else {}


async def object_of(request: Request, bytes_max: int) -> dict[str, Any]:
    """The same, where nothing but an object will do."""
    found = await body_of(request, bytes_max)
    if not isinstance(found, dict):
        raise UsageError("the body is no JSON object", hint='send one, such as {"title": "x"}')
    return found


def respond(document: Mapping[str, Any], status: int) -> Response:
    """An envelope."""
    headers = {**HEADERS, "Retry-After": _RETRY_AFTER_S} if status == 503 else HEADERS
    return Response(dump(document), status, media_type=JSON_TYPE, headers=headers)


def refuse(error: MeshError) -> Response:
    """An error in its envelope."""
    return respond(failure(error), status_of(error))


def answering(endpoint: Endpoint) -> Endpoint:
    """*endpoint*, whose errors of the mesh become answers."""

    @wraps(endpoint)
    async def answer(request: Request) -> Response:
        try:
            response = await endpoint(request)
        except MeshError as error:
            return refuse(error)
        except ClientDisconnect:
            return Response(status_code=400)
        for warning in request.scope.get(_WARNINGS, ()):
            response.headers.append(WARNING_HEADER, json.dumps(warning))
        return response

    return answer


async def ask(calls: Calls, request: Request, name: str, given: dict[str, Any]) -> Any:
    """Do one operation for *request*, and return its data. Raises MeshError."""
    operation = operation_of(name)
    known = {key: value for key, value in given.items() if value is not None}
    arguments = admitted(calls, request, operation, known)
    with calls.place(operation):
        document, status = await calls.answer(operation, arguments)
    if "error" in document:
        raise error_of({**document, "status": status})
    request.scope.setdefault(_WARNINGS, []).extend(document.get("warnings", ()))
    return document["data"]
