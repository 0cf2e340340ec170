"""Helpers for all HTTP endpoints: the request body, the caller, and the response."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Mapping
from contextlib import aclosing
from functools import wraps
from typing import Any, Final

import trio
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from mesh.api.calls import BODY_S_MAX, Calls, operation_of, read_json, timeout_error, too_long_error
from mesh.api.http.auth import TOKEN
from mesh.api.http.open_call import OpenCall
from mesh.api.sdk.errors import error_of
from mesh.core.errors import MeshError, UsageError
from mesh.operations.envelope import dump, failure, status_of
from mesh.operations.spec import Operation
from mesh.operations.token_scope import require_operation_allowed
from mesh.operations.tokens import Token
from mesh.operations.version import JSON_TYPE, VERSION, VERSION_HEADER

HEADERS: Final = {VERSION_HEADER: VERSION}
#: The `Retry-After` value, in seconds, for a request that had no effect.
_RETRY_AFTER_S: Final = "1"
#: Carries one warning, as a JSON string, for responses whose body has no `warnings` key.
WARNING_HEADER: Final = "Mesh-Warning"
_WARNINGS: Final = "mesh.warnings"
Endpoint = Callable[[Request], Awaitable[Response]]


def token_of(request: Request) -> Token | None:
    """Return the request's bearer token; None on the Unix socket, which needs no token."""
    token: Token | None = request.scope.get(TOKEN)
    return token


def authorized_arguments(request: Request, operation: Operation, args: Any) -> Any:
    """
    Check that the request's token allows *operation*, and return the arguments to use.

    For `create`, an `Idempotency-Key` header is added to *args* as `key`.

    Raises:
        Denied: The token cannot use the operation. Dispatch checks this too, but by then a stream
            has sent its status line.
    """
    if (token := token_of(request)) is not None:
        require_operation_allowed(token, operation, args)
    key = request.headers.get("idempotency-key")
    if key and operation.name == "create" and isinstance(args, dict):
        return {"key": key, **args}
    return args


def with_request_size(request: Request, operation: Operation) -> Operation:
    """
    Return *operation* with its size limit lowered to the request's `Content-Length`.

    A small request then does not count against the strict concurrency limit for large calls.
    """
    length = request.headers.get("content-length", "0")
    if "transfer-encoding" in request.headers or not (length.isascii() and length.isdecimal()):
        return operation
    return operation._replace(bytes_max=min(operation.bytes_max, int(length[:18])))


async def body_of(request: Request, bytes_max: int) -> Any:
    """Parse an HTTP request's JSON body; an empty body is an empty object. Raises UsageError."""
    data = bytearray()
    with trio.move_on_after(BODY_S_MAX) as scope:
        async with aclosing(request.stream()) as chunks:
            async for chunk in chunks:
                data += chunk
                if len(data) > bytes_max:
                    raise too_long_error(bytes_max)
    if scope.cancelled_caught:
        raise timeout_error()
    return await read_json(data) if data else {}


async def object_of(request: Request, bytes_max: int) -> dict[str, Any]:
    """Parse the JSON body, which must be an object. Raises UsageError."""
    body = await body_of(request, bytes_max)
    if not isinstance(body, dict):
        raise UsageError(
            "the request body is not a JSON object", hint='send one, such as {"title": "x"}'
        )
    return body


def respond(document: Mapping[str, Any], status: int) -> Response:
    """Return an HTTP response with *document* as its JSON body; a 503 gets `Retry-After`."""
    headers = {**HEADERS, "Retry-After": _RETRY_AFTER_S} if status == 503 else HEADERS
    return Response(dump(document), status, media_type=JSON_TYPE, headers=headers)


def error_response(error: MeshError) -> Response:
    """Return the HTTP response for *error*, with its status code and a JSON error body."""
    return respond(failure(error), status_of(error))


def with_error_responses(endpoint: Endpoint) -> Endpoint:
    """Wrap *endpoint* so that a `MeshError` becomes an error response."""

    @wraps(endpoint)
    async def handle(request: Request) -> Response:
        try:
            response = await endpoint(request)
        except MeshError as error:
            return error_response(error)
        except ClientDisconnect:
            return Response(status_code=400)
        for warning in request.scope.get(_WARNINGS, ()):
            response.headers.append(WARNING_HEADER, json.dumps(warning))
        return response

    return handle


async def perform_for(
    calls: Calls, request: Request, operation: Operation, args: object
) -> tuple[dict[str, Any], int]:
    """Perform an operation as the request's caller, and return its JSON response and status."""
    OpenCall.of(request.scope).begin_operation(operation)
    return await calls.call(operation, args, token_of(request))


async def call_operation(calls: Calls, request: Request, name: str, args: dict[str, Any]) -> Any:
    """
    Perform the API operation *name* as the HTTP request's caller, and return its result.

    Raises MeshError if the operation fails.
    """
    operation = operation_of(name)
    present = {key: value for key, value in args.items() if value is not None}
    arguments = authorized_arguments(request, operation, present)
    with calls.slot(with_request_size(request, operation)):
        document, status = await perform_for(calls, request, operation, arguments)
    if "error" in document:
        raise error_of({**document, "status": status})
    request.scope.setdefault(_WARNINGS, []).extend(document.get("warnings", ()))
    return document["data"]
