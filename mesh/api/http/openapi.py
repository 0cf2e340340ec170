"""
The OpenAPI document at `GET /v1/openapi.json`, generated from the operation registry.

Source: OpenAPI Specification 3.1.0, spec.openapis.org/oas/v3.1.0
"""

from __future__ import annotations

from functools import cache
from typing import Any, Final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from mesh.core.event_types import EVENT_TYPES
from mesh.operations.arguments import COMMON, ITEMS_MAX
from mesh.operations.envelope import STATUS, dump
from mesh.operations.spec import Argument, Operation
from mesh.operations.specs import FAMILIES, OPERATIONS
from mesh.operations.version import JSON_TYPE, OPERATIONS_PATH, SCHEMA_VERSION, VERSION

PATH: Final = "/v1/openapi.json"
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
_ERROR: Final = {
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
            },
        },
    },
}


def routes() -> list[Route]:
    """Return the route that serves the OpenAPI document."""

    async def show(_: Request) -> Response:
        return Response(dump(document()), media_type=JSON_TYPE)

    return [Route(PATH, show, methods=["GET"])]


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
        "paths": {**paths, "/v1/events": {"get": _EVENTS}, **_FILES},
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
