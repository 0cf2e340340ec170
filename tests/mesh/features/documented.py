"""
The hook output formats that coding agents document, and a validator for them.

Claude Code 2.1 (code.claude.com/docs/en/hooks), Codex 0.177 (codex-rs/hooks/schema/generated, and
`output_parser.rs` for what its schema allows but it rejects), Gemini CLI 0.56
(docs/hooks/reference.md), Cursor 3 (cursor.com/docs/agent/hooks).
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any, Final

#: For each key: the type of its value, the set of allowed values, or a nested schema.
Schema = Mapping[str, Any]

#: The most text that Claude Code adds to an agent's context; the rest is truncated.
CHARACTERS_MAX: Final = 10_000
#: Pairs of keys that must appear together: a decision and its reason.
_REASONS: Final = {"decision": "reason", "permissionDecision": "permissionDecisionReason"}

_COMMON: Final[Schema] = {
    "continue": bool,
    "stopReason": str,
    "suppressOutput": bool,
    "systemMessage": str,
}
_BLOCKS: Final[Schema] = {**_COMMON, "decision": {"block"}, "reason": str}
_DENIES: Final[Schema] = {**_COMMON, "decision": {"allow", "deny", "block"}, "reason": str}
_NOTHING: Final[Schema] = {}


def _with(schema: Schema, event: str, **more: Any) -> Schema:
    return {**schema, "hookSpecificOutput": {"hookEventName": {event}, **more}}


#: Codex rejects the decisions `allow` and `ask` here.
_PERMISSION_KEYS: Final = {"permissionDecision": {"deny"}, "permissionDecisionReason": str}
DOCUMENTED: Final[dict[str, dict[str, Schema]]] = {
    "claude": {
        "SessionStart": _with(_COMMON, "SessionStart", additionalContext=str),
        "UserPromptSubmit": _with(_BLOCKS, "UserPromptSubmit", additionalContext=str),
        "PreToolUse": _with(_COMMON, "PreToolUse", additionalContext=str, **_PERMISSION_KEYS),
        "PostToolUseFailure": _with(_COMMON, "PostToolUseFailure", additionalContext=str),
        "Stop": _BLOCKS,
        "SessionEnd": _NOTHING,
    },
    "codex": {
        "SessionStart": _with(_COMMON, "SessionStart", additionalContext=str),
        "PreToolUse": _with(_COMMON, "PreToolUse", additionalContext=str, **_PERMISSION_KEYS),
        "PostToolUse": _with(_BLOCKS, "PostToolUse", additionalContext=str),
        "Stop": _BLOCKS,
        "SessionEnd": _NOTHING,
    },
    "gemini": {
        "SessionStart": _with(_COMMON, "SessionStart", additionalContext=str),
        "BeforeAgent": _with(_DENIES, "BeforeAgent", additionalContext=str),
        "BeforeTool": _DENIES,
        "AfterTool": _with(_DENIES, "AfterTool", additionalContext=str),
        "AfterAgent": _DENIES,
        "PreCompress": {"systemMessage": str},
        "SessionEnd": {"systemMessage": str},
    },
    "cursor": {
        "sessionStart": {"env": dict, "additional_context": str},
        "preToolUse": {
            "permission": {"allow", "deny"},
            "user_message": str,
            "agent_message": str,
        },
        "stop": {"followup_message": str},
        "sessionEnd": _NOTHING,
    },
}


def read(tool: str, event: str, output: str) -> dict[str, Any]:
    """Parse a hook's output as *tool* would, and fail if it would reject any of it."""
    if not output.strip():
        # Cursor may treat empty output as a denial.
        assert (tool, event) != ("cursor", "preToolUse")
        return {}
    document = json.loads(output)
    assert isinstance(document, dict)
    assert list(_violations(DOCUMENTED[tool][event], document)) == []
    return document


def text_in(document: Mapping[str, Any]) -> str:
    """Return the text that a hook's response shows to the agent."""
    texts = [
        text_in(value) if isinstance(value, dict) else value
        for key, value in document.items()
        if key not in {"hookEventName", "decision", "permissionDecision", "permission"}
    ]
    assert len(set(texts)) <= 1
    return str(texts[0]) if texts else ""


def _violations(schema: Schema, document: Mapping[str, Any]) -> Iterator[str]:
    for key, value in document.items():
        match schema.get(key):
            case None:
                yield f"{key} is unknown"
            case set() as values if value not in values:
                yield f"{key} is {value!r}"
            case type() as type_ if not isinstance(value, type_):
                yield f"{key} is {value!r}"
            case dict() as inner:
                yield from _violations(inner, value)
        if isinstance(value, str) and not 0 < len(value.strip()) <= CHARACTERS_MAX:
            yield f"{key} has {len(value)} characters"
    if "hookEventName" in schema and "hookEventName" not in document:
        yield "hookEventName is missing"
    for key, reason in _REASONS.items():
        if (key in document) != (reason in document):
            yield f"{key} without {reason}, or the reverse"
