"""
The Model Context Protocol for a tools-only server, with or without the `initialize` handshake.

The server is stateless: `initialize` is a request like any other, so transports keep nothing
between messages. This module imports nothing from the node. When no node is running, `mesh mcp`
uses it to answer the requests that need none, so that the agent does not drop the server.

Source: modelcontextprotocol.io, revisions 2024-11-05 to 2026-07-28.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple, TypeGuard

from mesh.operations.version import VERSION

#: Revisions that start with `initialize`, and those that name the revision in every request.
HANDSHAKES: Final = ("2024-11-05", "2025-03-26", "2025-06-18", "2025-11-25")
MODERN: Final = ("2026-07-28",)
#: How long clients may cache the tool list, which changes only with the node's version.
LIST_TTL_MS: Final = 3_600_000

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
    "This project's tasks are shared with other agents and people, on this machine and others. "
    "`prime` shows your identity, your claimed tasks and past decisions; `ready` lists the "
    "available tasks. A session's claims are released when it ends."
)


class Tool(NamedTuple):
    """An MCP tool's description, argument schemas and required arguments, and what it may do."""

    help: str
    arguments: dict[str, dict[str, Any]]
    required: tuple[str, ...] = ()
    is_read: bool = False
    #: Whether it may overwrite or end something, so that a client may want to ask its user first.
    is_destructive: bool = False


class Call(NamedTuple):
    """An MCP tool call: the JSON-RPC request, the tool's name and its arguments."""

    request: Mapping[str, Any]
    tool: str
    arguments: dict[str, Any]


def _text(help_: str, *choices: str) -> dict[str, Any]:
    return {
        "type": "string",
        **({"description": help_} if help_ else {}),
        **({"enum": list(choices)} if choices else {}),
    }


_ID: Final = _text("An id or a unique prefix.")
_IDS: Final = {"type": "array", "items": {"type": "string"}}
_LIMIT: Final = {"type": "integer", "minimum": 1, "maximum": 100, "default": 10}

TOOLS: Final[dict[str, Tool]] = {
    "prime": Tool(
        "Show your identity, claimed tasks, ready tasks, decisions and known fixes.",
        {},
        is_read=True,
    ),
    "ready": Tool(
        "List the tasks that can start now, most urgent first. claim=true claims the first, so "
        "that no one else takes it, and returns its details; id claims that task.",
        {
            "claim": {"type": "boolean"},
            "id": _ID,
            "under": _text("Only this subtree."),
            "limit": _LIMIT,
            "after": _text("Continue after this id."),
        },
    ),
    "show": Tool(
        "Show a task, decision, error or note.",
        {"id": _ID, "detail": _text("", "short", "full")},
        ("id",),
        is_read=True,
    ),
    "create": Tool(
        "Create a task.",
        {
            "title": _text(""),
            "description": _text(""),
            "under": _text("The parent project or task."),
            "priority": {
                "type": "integer",
                "minimum": 0,
                "maximum": 4,
                "description": "0 is highest",
            },
            "after": {**_IDS, "description": "Tasks that must be done first."},
        },
        ("title",),
    ),
    "update": Tool(
        "Report progress on a task, or change it.",
        {
            "id": _ID,
            "progress": {"type": "integer", "minimum": 0, "maximum": 100},
            "note": _text("A note for the next agent."),
            "answer": _text("The answer to the task's open question. The task becomes ready."),
            "tell": _text("Your user's correction, for the agent that works on the task."),
            "now": {"type": "boolean", "description": "Interrupt that agent with it."},
            "fields": {"type": "object", "description": "Such as title, description, priority."},
            "after": {**_IDS, "description": "Tasks that must be done first."},
        },
        ("id",),
        is_destructive=True,
    ),
    "finish": Tool(
        "End your work on a task: done; failed, to be retried later; released for others; "
        "postponed for a time; or asked, to wait until a person answers your question.",
        {
            "id": _ID,
            "outcome": _text("", "done", "failed", "released", "postponed", "asked"),
            "text": _text("The result, the reason, what is left to do, or the question."),
            "until": _text("The delay for postponed: 30m, 2h, 3 days."),
            "next": {"type": "boolean", "description": "Claim the next task, too."},
        },
        ("id", "outcome"),
        is_destructive=True,
    ),
    "search": Tool(
        "Search tasks, decisions, notes, and errors with their fixes. You can pass a whole error "
        "message: its paths and numbers are ignored.",
        {"text": _text(""), "limit": _LIMIT},
        ("text",),
        is_read=True,
    ),
    "remember": Tool(
        "Record something for all agents: a decision (text is the question; set choice), an error "
        "(text is the message; set fix), or a note.",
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
    """
    Interpret an MCP message: return a `Call` for a tool call, or else the response to send.

    Return None for a notification or a response, which need no reply.
    """
    if not isinstance(message, dict) or not isinstance(method := message.get("method"), str):
        is_response = isinstance(message, dict) and ("result" in message or "error" in message)
        return (
            None
            if is_response
            else error_reply(message, INVALID_REQUEST, "this is not a valid request")
        )
    if "id" not in message:
        return None
    raw_params = message.get("params")
    params: dict[str, Any] = raw_params if isinstance(raw_params, dict) else {}
    revision = revision_of(message)
    if revision is not None and revision not in MODERN:
        return unsupported(message, revision)
    match method:
        case "initialize":
            requested = params.get("protocolVersion")
            version = requested if requested in HANDSHAKES else HANDSHAKES[-1]
            greeting = {"protocolVersion": version, "serverInfo": _SERVER}
            return _result(message, {**greeting, **_ABOUT})
        case "server/discover":
            return _result(
                message, {"supportedVersions": list(MODERN), **_ABOUT}, is_cacheable=True
            )
        case "ping":
            return _result(message, {})
        case "tools/list":
            return _result(message, {"tools": _tool_definitions()}, is_cacheable=True)
        case "tools/call":
            return _call(message, params)
    return error_reply(message, METHOD_NOT_FOUND, f"no method {method!r:.80}")


_ABOUT: Final = {"capabilities": _CAPABILITIES, "instructions": INSTRUCTIONS}


def _call(message: Mapping[str, Any], params: dict[str, Any]) -> Call | dict[str, Any]:
    name = params.get("name")
    arguments = params.get("arguments") or {}
    if not isinstance(name, str) or name not in TOOLS or not isinstance(arguments, dict):
        names = ", ".join(TOOLS)
        return error_reply(message, INVALID_PARAMS, f"no tool {name!r:.80}; there are {names}")
    return Call(message, name, arguments)


def answer(call: Call, text: str, *, is_error: bool = False) -> dict[str, Any]:
    """
    Build the JSON-RPC response to an MCP tool call.

    It contains only text, because some agents hide the text from the model if there is structured
    content too.
    """
    content = [{"type": "text", "text": text}]
    return _result(call.request, {"content": content, "isError": is_error})


def is_batch(message: object) -> TypeGuard[list[object]]:
    """Whether *message* is a JSON-RPC batch: a non-empty array within the size limit."""
    return isinstance(message, list) and 0 < len(message) <= BATCH_MESSAGES_MAX


def unsupported(message: object, revision: str) -> dict[str, Any]:
    """Build the JSON-RPC error for an unsupported MCP version, listing the supported ones."""
    data = {"supported": list(MODERN), "requested": revision}
    return error_reply(message, UNSUPPORTED_REVISION, f"revision {revision} is not supported", data)


def revision_of(message: object) -> str | None:
    """
    Return the MCP protocol version in a request's `_meta`, or None if it has none.

    Older versions have none, because they negotiate the version in `initialize`.
    """
    params = message.get("params") if isinstance(message, Mapping) else None
    meta = params.get("_meta") if isinstance(params, dict) else None
    revision = meta.get(f"{_META}/protocolVersion") if isinstance(meta, dict) else None
    return None if revision is None else str(revision)[:64]


def _result(
    message: Mapping[str, Any], result: dict[str, Any], *, is_cacheable: bool = False
) -> dict[str, Any]:
    if message["method"] == "server/discover" or revision_of(message):
        result = {**result, "resultType": "complete", "_meta": {f"{_META}/serverInfo": _SERVER}}
        if is_cacheable:
            result |= {"ttlMs": LIST_TTL_MS, "cacheScope": "public"}
    return {"jsonrpc": "2.0", "id": message["id"], "result": result}


def error_reply(message: object, code: int, text: str, data: object = None) -> dict[str, Any]:
    """Build a JSON-RPC error in reply to *message*."""
    request_id = message.get("id") if isinstance(message, dict) else None
    error = {"code": code, "message": text, **({} if data is None else {"data": data})}
    return {"jsonrpc": "2.0", "id": request_id, "error": error}


def _tool_definitions() -> list[dict[str, Any]]:
    """Return the tool definitions for MCP's `tools/list`, in a stable order."""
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
                "destructiveHint": tool.is_destructive,
                "openWorldHint": False,
            },
        }
        for name, tool in TOOLS.items()
    ]
