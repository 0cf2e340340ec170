"""
The OpenAPI document at `GET /v1/openapi.json`, generated from the operation registry.

`GET /v1/openapi-typed.json` is the same document with a schema for each result. It has its own path
because generators turn those schemas into classes, which would break programs that read dicts.

Source: OpenAPI Specification 3.1.0, spec.openapis.org/oas/v3.1.0
"""

from __future__ import annotations

from copy import deepcopy
from functools import cache
from typing import Any, Final

import trio
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from mesh.api.http.result_schemas import ResultSchemas, Schema, result_type
from mesh.core.event_types import EVENT_TYPES
from mesh.operations.arguments import COMMON, ITEMS_MAX
from mesh.operations.envelope import STATUS, dump
from mesh.operations.spec import Argument, Operation
from mesh.operations.specs import FAMILIES, OPERATIONS
from mesh.operations.version import JSON_TYPE, OPERATIONS_PATH, SCHEMA_VERSION, VERSION

PATH: Final = "/v1/openapi.json"
TYPED_PATH: Final = "/v1/openapi-typed.json"
_TEXTS: Final = {"type": "array", "items": {"type": "string"}, "maxItems": ITEMS_MAX}
_TYPES: Final[dict[str, dict[str, Any]]] = {
    "text": {"type": "string"},
    "int": {"type": "integer"},
    "number": {"type": "number"},
    "flag": {"type": "boolean"},
    "texts": _TEXTS,
    "pairs": {
        "type": "array",
        "items": {"type": "array", "items": {}, "minItems": 2, "maxItems": 2},
        "maxItems": ITEMS_MAX,
    },
}
_ERROR: Final[Schema] = {
    "type": "object",
    "required": ["schema_version", "error"],
    "properties": {
        "schema_version": {"type": "integer"},
        "error": {
            "type": "object",
            "required": ["code", "message", "hint", "retryable"],
            "properties": {
                "code": {"type": "string"},
                "message": {"type": "string"},
                "hint": {"type": "string"},
                "retryable": {"type": "boolean"},
                "file": {"type": "string"},
            },
        },
    },
}
_FAILED_ITEM: Final = {
    "description": "In a request on several items, the result of one that failed.",
    "type": "object",
    "required": ["error", "status"],
    "properties": {"error": _ERROR["properties"]["error"], "status": {"type": "integer"}},
}


def routes() -> list[Route]:
    """Return the routes that serve the OpenAPI documents."""

    async def show(_: Request) -> Response:
        return Response(dump(document()), media_type=JSON_TYPE)

    async def show_typed(_: Request) -> Response:
        # The first call imports every handler.
        typed = await trio.to_thread.run_sync(typed_document)
        return Response(dump(typed), media_type=JSON_TYPE)

    return [Route(PATH, show, methods=["GET"]), Route(TYPED_PATH, show_typed, methods=["GET"])]


@cache
def document() -> dict[str, Any]:
    """Build the OpenAPI document."""
    paths = {
        f"{OPERATIONS_PATH}{operation.name}": {"post": _operation(operation, family.tag)}
        for family in FAMILIES
        for operation in family.operations
    }
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "Worknode mesh",
            "version": VERSION,
            "summary": "One replicated tree of work for AI agents and people",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "/"}],
        "security": [{"token": []}],
        "tags": [{"name": tag} for tag in dict.fromkeys(family.tag for family in FAMILIES)],
        "paths": {
            **paths,
            "/v1/events": {"get": _EVENTS},
            "/v1/stream/{task}": {"get": _STREAM},
            **_FILES,
        },
        "components": {
            "securitySchemes": {
                "token": {
                    "type": "http",
                    "scheme": "bearer",
                    "description": "From `mesh token create`.",
                }
            },
            "schemas": {"Error": _ERROR},
            "responses": {"Error": _error("The request failed; `hint` gives the next step.")},
        },
    }


@cache
def typed_document() -> dict[str, Any]:
    """Build the OpenAPI document in which the `data` of each operation has a schema."""
    typed = deepcopy(document())
    schemas = ResultSchemas()
    operations = {f"{OPERATIONS_PATH}{name}": operation for name, operation in OPERATIONS.items()}
    for path, operation in {**operations, "/v1/files": _UPLOAD}.items():
        response = typed["paths"][path]["post"]["responses"]["200"]["content"][JSON_TYPE]["schema"]
        response["properties"]["data"] |= _data_schema(operation, schemas)
    typed["components"]["schemas"] |= {**schemas.components, "FailedItem": _FAILED_ITEM}
    return typed


def _data_schema(operation: Operation, schemas: ResultSchemas) -> Schema:
    result = schemas.of(result_type(operation))
    if not any(argument.is_multiple for argument in operation.arguments):
        return result
    each = {"anyOf": [result, {"$ref": "#/components/schemas/FailedItem"}]}
    return {"anyOf": [result, {"type": "array", "items": each}]}


def _operation(operation: Operation, title: str) -> dict[str, Any]:
    arguments = (*operation.arguments, *COMMON)
    required = [argument.name for argument in arguments if argument.required]
    body = {
        "type": "object",
        "properties": {argument.name: _schema(argument) for argument in arguments},
        "additionalProperties": False,
        **({"required": required} if required else {}),
    }
    errors = {str(STATUS[code]): _error(f"Refused: {when}.") for code, when in operation.errors}
    return {
        "operationId": operation.name,
        "tags": [title],
        "summary": operation.help,
        "description": " ".join(
            filter(None, (operation.text, operation.needs and f"Needs {operation.needs}."))
        ),
        "requestBody": {"required": bool(required), "content": {JSON_TYPE: {"schema": body}}},
        "responses": {
            "200": _json(
                "The operation succeeded, and any writes are durable.", _response_schema(operation)
            ),
            **errors,
            "default": {"$ref": "#/components/responses/Error"},
        },
    }


def _response_schema(operation: Operation) -> dict[str, Any]:
    return {
        "type": "object",
        "required": ["schema_version", "data"],
        "properties": {
            "schema_version": {"type": "integer", "const": SCHEMA_VERSION},
            "data": {"description": operation.answer},
            "warnings": {"type": "array", "items": {"type": "string"}},
        },
    }


def _schema(argument: Argument) -> dict[str, Any]:
    schema: dict[str, Any] = dict(_TYPES[argument.type])
    if argument.choices:
        choices = {"type": "string", "enum": list(argument.choices)}
        schema = {**schema, "items": choices} if argument.type == "texts" else choices
    if argument.is_multiple or argument.is_any_of:
        schema = {"anyOf": [schema, _TEXTS]}
    bounds = {"minimum": argument.least, "maximum": argument.most}
    schema |= {name: bound for name, bound in bounds.items() if bound is not None}
    if argument.default not in {None, ()}:
        schema["default"] = argument.default
    return {**schema, "description": argument.help} if argument.help else schema


def _json(text: str, schema: dict[str, Any]) -> dict[str, Any]:
    return {"description": text, "content": {JSON_TYPE: {"schema": schema}}}


def _error(text: str) -> dict[str, Any]:
    return _json(text, {"$ref": "#/components/schemas/Error"})


def _query(name: str, text: str, schema: dict[str, Any]) -> dict[str, Any]:
    return {"name": name, "in": "query", "description": text, "schema": schema}


_EVENTS: Final = {
    "operationId": "events",
    "tags": ["Worknodes"],
    "summary": "Stream events as they happen.",
    "parameters": [
        _query("under", "Only events in this subtree.", {"type": "string"}),
        _query(
            "type",
            "Only events of this type; repeatable.",
            {"type": "array", "items": {"type": "string", "enum": list(EVENT_TYPES)}},
        ),
        _query("after", "Resume after this event.", {"type": "integer", "minimum": 0}),
    ],
    "responses": {
        "200": {
            "description": "Server-sent events; `id` is the cursor.",
            "content": {"text/event-stream": {"schema": {"type": "string"}}},
        },
        "default": {"$ref": "#/components/responses/Error"},
    },
}

_STREAM: Final = {
    "operationId": "stream",
    "tags": ["Steps"],
    "summary": "Stream what a task's handler emits, until the task has ended.",
    "parameters": [
        {"name": "task", "in": "path", "required": True, "schema": {"type": "string"}},
        _query("after", "Resume after this cursor, `latest` or `part`.", {"type": "string"}),
        {"name": "Last-Event-ID", "in": "header", "schema": {"type": "string"}},
    ],
    "responses": {
        "200": {
            "description": "Server-sent events with `kind, step, name, value`; `id` is the cursor. "
            "The last event has the type `end`.",
            "content": {"text/event-stream": {"schema": {"type": "string"}}},
        },
        "204": {"description": "The caller has received the last event."},
        "default": {"$ref": "#/components/responses/Error"},
    },
}

_BINARY: Final = {"application/octet-stream": {"schema": {"type": "string", "format": "binary"}}}
_UPLOAD: Final = OPERATIONS["file_upload"]
_FILES: Final = {
    "/v1/files": {
        "post": {
            "operationId": "upload",
            "tags": ["Files"],
            "summary": "Attach the request's body to a task as a file.",
            "parameters": [
                {
                    **_query(argument.name, argument.help, _schema(argument)),
                    "required": argument.required,
                }
                for argument in _UPLOAD.arguments
                if argument.name not in {"content", "meta"}
            ],
            "requestBody": {"required": True, "content": _BINARY},
            "responses": {
                "200": _json("The file is stored.", _response_schema(_UPLOAD)),
                "default": {"$ref": "#/components/responses/Error"},
            },
        }
    },
    "/v1/files/{file}": {
        "get": {
            "operationId": "download",
            "tags": ["Files"],
            "summary": "Download an attached file, or a range of it.",
            "parameters": [
                {"name": "file", "in": "path", "required": True, "schema": {"type": "string"}}
            ],
            "responses": {
                "200": {"description": "The content.", "content": {**_BINARY, "*/*": {}}},
                "default": {"$ref": "#/components/responses/Error"},
            },
        }
    },
}
