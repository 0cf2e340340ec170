"""
What coding agents document of the answers of their hooks, and what they do with others.

Claude Code 2.1 (code.claude.com/docs/en/hooks), Codex 0.177 (codex-rs/hooks/schema/generated, and
`output_parser.rs` for what its schema lets pass and it refuses), Gemini CLI 0.56
(docs/hooks/reference.md), Cursor 3 (cursor.com/docs/agent/hooks).
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any, Final

#: Of a key the type of its value, the values that there are, or the keys in it.
Form = Mapping[str, Any]

#: What Claude Code adds to an agent's context; more of it is cut off.
CHARACTERS_MAX: Final = 10_000
#: Keys that are refused without a text in the other, and the other without them.
_REASONS: Final = {"decision": "reason", "permissionDecision": "permissionDecisionReason"}

_COMMON: Final[Form] = {
    "continue": bool,
    "stopReason": str,
    "suppressOutput": bool,
    "systemMessage": str,
}
_BLOCKS: Final[Form] = {**_COMMON, "decision": {"block"}, "reason": str}
_DENIES: Final[Form] = {**_COMMON, "decision": {"allow", "deny", "block"}, "reason": str}
_NOTHING: Final[Form] = {}


def _with(form: Form, event: str, **more: Any) -> Form:
    return {**form, "hookSpecificOutput": {"hookEventName": {event}, **more}}


#: Codex lets nothing pass by these that allows or asks.
_PERMITS: Final = {"permissionDecision": {"deny"}, "permissionDecisionReason": str}
DOCUMENTED: Final[dict[str, dict[str, Form]]] = {
    "claude": {
        "SessionStart": _with(_COMMON, "SessionStart", additionalContext=str),
        "UserPromptSubmit": _with(_BLOCKS, "UserPromptSubmit", additionalContext=str),
        "PreToolUse": _with(_COMMON, "PreToolUse", additionalContext=str, **_PERMITS),
        "PostToolUseFailure": _with(_COMMON, "PostToolUseFailure", additionalContext=str),
        "Stop": _BLOCKS,
        "SessionEnd": _NOTHING,
    },
    "codex": {
        "SessionStart": _with(_COMMON, "SessionStart", additionalContext=str),
        "PreToolUse": _with(_COMMON, "PreToolUse", additionalContext=str, **_PERMITS),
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


def read(tool: str, event: str, printed: str) -> dict[str, Any]:
    """What *tool* reads in what a hook has printed; fails if it would refuse any of it."""
    if not printed.strip():
        # There silence may refuse what the agent is about to do.
        assert (tool, event) != ("cursor", "preToolUse")
        return {}
    found = json.loads(printed)
    assert isinstance(found, dict)
    assert list(_mistakes(DOCUMENTED[tool][event], found)) == []
    return found


def text_in(found: Mapping[str, Any]) -> str:
    """What the agent is told by an answer."""
    texts = [
        text_in(value) if isinstance(value, dict) else value
        for key, value in found.items()
        if key not in {"hookEventName", "decision", "permissionDecision", "permission"}
    ]
    assert len(set(texts)) <= 1
    return str(texts[0]) if texts else ""


def _mistakes(form: Form, found: Mapping[str, Any]) -> Iterator[str]:
    for key, value in found.items():
        match form.get(key):
            case None:
                yield f"{key} is unknown"
            case set() as values if value not in values:
                yield f"{key} is {value!r}"
            case type() as type_ if not isinstance(value, type_):
                yield f"{key} is {value!r}"
            case dict() as inner:
                yield from _mistakes(inner, value)
        if isinstance(value, str) and not 0 < len(value.strip()) <= CHARACTERS_MAX:
            yield f"{key} has {len(value)} characters"
    if "hookEventName" in form and "hookEventName" not in found:
        yield "hookEventName is missing"
    for key, reason in _REASONS.items():
        if (key in found) != (reason in found):
            yield f"{key} without {reason}, or the reverse"
