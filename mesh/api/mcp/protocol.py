"""
The Model Context Protocol, as far as a server of tools needs it: both generations in one.

Neither needs a memory of the connection: `initialize` is a question like any other. So a message is
answered by itself, and whoever carries it here keeps nothing. This loads nothing of the mesh: where
no node runs, `mesh mcp` answers by itself what needs none, so that no agent gives up its server.

Source: modelcontextprotocol.io, revisions 2024-11-05 to 2026-07-28.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple, TypeGuard

from mesh.operations.version import VERSION

#: Revisions that begin with `initialize`, and those whose every request names its revision.
HANDSHAKES: Final = ("2024-11-05", "2025-03-26", "2025-06-18", "2025-11-25")
MODERN: Final = ("2026-07-28",)
#: The tools change with the version of the node alone.
LISTS_LAST_MS: Final = 3_600_000

#: The revision that has JSON-RPC batches, and the number of messages in one.
BATCH_REVISION: Final = "2025-03-26"
BATCH_MESSAGES_MAX: Final = 100
INVALID_REQUEST: Final = -32600
METHOD_NOT_FOUND: Final = -32601
INVALID_PARAMS: Final = -32602
HEADER_MISMATCH: Final = -32020
UNSUPPORTED_REVISION: Final = -32022

_META: Final = "io.modelcontextprotocol"
_SERVER: Final = {"name": "worknode-mesh", "version": VERSION}
_CAPABILITIES: Final[dict[str, Any]] = {"tools": {}}
INSTRUCTIONS: Final = (
    "The work of this project is shared with other agents and people, on this machine and others. "
    "`prime` says who you are there, what you hold and what was decided; `ready` what is free. "
    "What a session holds is offered to others when it ends."
)


class Tool(NamedTuple):
    """A tool: its help, its arguments as JSON schemas, those required, and what it may change."""

    help: str
    arguments: dict[str, dict[str, Any]]
    required: tuple[str, ...] = ()
    is_read: bool = False


class Call(NamedTuple):
    """A tool that is to be called, and the request to answer."""

    request: Mapping[str, Any]
    tool: str
    arguments: dict[str, Any]


def _text(help_: str, *choices: str) -> dict[str, Any]:
    return {
        "type": "string",
        **({"description": help_} if help_ else {}),
        **({"enum": list(choices)} if choices else {}),
    }


_ID: Final = _text("The first characters of an id are enough.")
_IDS: Final = {"type": "array", "items": {"type": "string"}}
_LIMIT: Final = {"type": "integer", "minimum": 1, "maximum": 100, "default": 10}

TOOLS: Final[dict[str, Tool]] = {
    "prime": Tool(
        "Who you are here, what you hold, what is ready, what was decided and solved.",
        {},
        is_read=True,
    ),
    "ready": Tool(
        "Tasks that can be started now, best first. With claim=true the best is yours, so that "
        "nobody else does it, and you get all that is known of it; with id that one.",
        {
            "claim": {"type": "boolean"},
            "id": _ID,
            "under": _text("Only below this one."),
            "limit": _LIMIT,
            "after": _text("Go on behind this id."),
        },
    ),
    "show": Tool(
        "One task, decision, error or note.",
        {"id": _ID, "detail": _text("", "short", "full")},
        ("id",),
        is_read=True,
    ),
    "create": Tool(
        "Make a task.",
        {
            "title": _text(""),
            "description": _text(""),
            "under": _text("The project or task that it is a part of."),
            "priority": {"type": "integer", "minimum": 0, "maximum": 4, "description": "0 first"},
            "after": {**_IDS, "description": "Tasks that have to be done before."},
        },
        ("title",),
    ),
    "update": Tool(
        "Report on a task that you hold, or change one.",
        {
            "id": _ID,
            "progress": {"type": "integer", "minimum": 0, "maximum": 100},
            "note": _text("What whoever goes on should know."),
            "answer": _text("The answer to the task's open question. The task becomes ready."),
            "fields": {"type": "object", "description": "Such as title, description, priority."},
            "after": {**_IDS, "description": "Tasks that have to be done before."},
        },
        ("id",),
    ),
    "finish": Tool(
        "End your work on a task: done; failed, to be tried again later; released for others; "
        "postponed by a time; or asked, to wait until a person answers your question.",
        {
            "id": _ID,
            "outcome": _text("", "done", "failed", "released", "postponed", "asked"),
            "text": _text("The result, the reason, what is left to do, or the question."),
            "until": _text("Of postponed: 30m, 2h, 3 days."),
            "next": {"type": "boolean", "description": "Claim the next task, too."},
        },
        ("id", "outcome"),
    ),
    "search": Tool(
        "Tasks, decisions, errors with what solved them, and notes. An error message may be given "
        "whole: paths and numbers in it do not matter.",
        {"text": _text(""), "limit": _LIMIT},
        ("text",),
        is_read=True,
    ),
    "remember": Tool(
        "Keep something for all agents: a decision (text is the question, with choice), an error "
        "(text is the message, with fix), or a note.",
        {
            "text": _text(""),
            "choice": _text(""),
            "why": _text(""),
            "rejected": _IDS,
            "fix": _text(""),
        },
        ("text",),
    ),
}


def read(message: object) -> Call | dict[str, Any] | None:
    """The answer to *message*, the tool that it calls, or None where none is expected."""
    if not isinstance(message, dict) or not isinstance(method := message.get("method"), str):
        is_answer = isinstance(message, dict) and ("result" in message or "error" in message)
        return (
            None
            if is_answer
            else error_reply(message, INVALID_REQUEST, "this is not a valid request")
        )
    if "id" not in message:
        return None
    given = message.get("params")
    params: dict[str, Any] = given if isinstance(given, dict) else {}
    revision = revision_of(message)
    if revision is not None and revision not in MODERN:
        return unsupported(message, revision)
    match method:
        case "initialize":
            asked = params.get("protocolVersion")
            version = asked if asked in HANDSHAKES else HANDSHAKES[-1]
            answer = {"protocolVersion": version, "serverInfo": _SERVER}
            return _result(message, {**answer, **_ABOUT})
        case "server/discover":
            return _result(message, {"supportedVersions": list(MODERN), **_ABOUT}, is_kept=True)
        case "ping":
            return _result(message, {})
        case "tools/list":
            return _result(message, {"tools": _listed()}, is_kept=True)
        case "tools/call":
            return _call(message, params)
    return error_reply(message, METHOD_NOT_FOUND, f"no method {method!r:.80}")


_ABOUT: Final = {"capabilities": _CAPABILITIES, "instructions": INSTRUCTIONS}


def _call(message: Mapping[str, Any], params: dict[str, Any]) -> Call | dict[str, Any]:
    name, arguments = params.get("name"), params.get("arguments") or {}
    if not isinstance(name, str) or name not in TOOLS or not isinstance(arguments, dict):
        known = ", ".join(TOOLS)
        return error_reply(message, INVALID_PARAMS, f"no tool {name!r:.80}; there are {known}")
    return Call(message, name, arguments)


def answer(call: Call, text: str, *, is_error: bool = False) -> dict[str, Any]:
    """
    The answer to a call of a tool.

    Text alone: where there is structured content, too, some agents hide the text from the model.
    """
    content = [{"type": "text", "text": text}]
    return _result(call.request, {"content": content, "isError": is_error})


def is_batch(message: object) -> TypeGuard[list[object]]:
    """Whether *message* is a batch. Transports answer its members one by one, in an array."""
    return isinstance(message, list) and 0 < len(message) <= BATCH_MESSAGES_MAX


def unsupported(message: object, revision: str) -> dict[str, Any]:
    """The error for an unknown revision, from which a client learns which one to use."""
    data = {"supported": list(MODERN), "requested": revision}
    return error_reply(message, UNSUPPORTED_REVISION, f"revision {revision} is not supported", data)


def revision_of(message: object) -> str | None:
    """The revision that a request names; None in the revisions that use `initialize`."""
    params = message.get("params") if isinstance(message, Mapping) else None
    meta = params.get("_meta") if isinstance(params, dict) else None
    found = meta.get(f"{_META}/protocolVersion") if isinstance(meta, dict) else None
    return None if found is None else str(found)[:64]


def _result(
    message: Mapping[str, Any], result: dict[str, Any], *, is_kept: bool = False
) -> dict[str, Any]:
    if message["method"] == "server/discover" or revision_of(message):
        result = {**result, "resultType": "complete", "_meta": {f"{_META}/serverInfo": _SERVER}}
        if is_kept:
            result |= {"ttlMs": LISTS_LAST_MS, "cacheScope": "public"}
    return {"jsonrpc": "2.0", "id": message["id"], "result": result}


def error_reply(message: object, code: int, text: str, data: object = None) -> dict[str, Any]:
    """A JSON-RPC error in reply to *message*."""
    known = message.get("id") if isinstance(message, dict) else None
    error = {"code": code, "message": text, **({} if data is None else {"data": data})}
    return {"jsonrpc": "2.0", "id": known, "error": error}


def _listed() -> list[dict[str, Any]]:
    """The tools, always in the same order."""
    return [
        {
            "name": name,
            "description": tool.help,
            "inputSchema": {
                "type": "object",
                "properties": tool.arguments,
                **({"required": list(tool.required)} if tool.required else {}),
                "additionalProperties": False,
            },
            "annotations": {
                "readOnlyHint": tool.is_read,
                "destructiveHint": False,
                "openWorldHint": False,
            },
        }
        for name, tool in TOOLS.items()
    ]
