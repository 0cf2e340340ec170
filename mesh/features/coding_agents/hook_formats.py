"""
The hook events and output formats of each supported coding agent.

Agents validate a hook's JSON, so it contains only the keys that they document. Both the CLI and the
node use this module, and it imports nothing from either.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

#: The points in a session ("moments"): start or resumption after compaction, user prompt, before a
#: tool call, after a tool call, stop, compaction, and end.
START, PROMPT, USE, USED, STOP, COMPACT, END = MOMENTS = (
    "start",
    "prompt",
    "use",
    "used",
    "stop",
    "compact",
    "end",
)

#: Agents that accept a message before a tool call without the call being denied.
ACCEPT_PRE_TOOL_MESSAGES: Final = frozenset({"claude", "codex"})

#: Moments by event name, in lower case without separators. A name means the same in every agent.
_EVENTS: Final[Mapping[str, str]] = {
    "sessionstart": START,
    "userpromptsubmit": PROMPT,
    "beforeagent": PROMPT,
    "pretooluse": USE,
    "beforetool": USE,
    "posttooluse": USED,
    "posttoolusefailure": USED,
    "aftertool": USED,
    "stop": STOP,
    "afteragent": STOP,
    "precompact": COMPACT,
    "precompress": COMPACT,
    "sessionend": END,
}
#: Tools that change files (normalized names), and the input keys that name those files.
_EDITING: Final = frozenset(
    {"write", "edit", "multiedit", "notebookedit", "writefile", "replace", "applypatch", "delete"}
    | {"searchreplace", "strreplace", "patch"}
)
_FILES: Final = ("file_path", "notebook_path", "filePath", "path", "target_file")
_PATCH: Final = "*** Begin Patch"
_PATCHED: Final = frozenset({"*** Add File", "*** Update File", "*** Delete File", "*** Move to"})
#: The spelling of each event in hook output.
_NAMES: Final = {
    "sessionstart": "SessionStart",
    "userpromptsubmit": "UserPromptSubmit",
    "beforeagent": "BeforeAgent",
    "pretooluse": "PreToolUse",
    "posttooluse": "PostToolUse",
    "posttoolusefailure": "PostToolUseFailure",
    "aftertool": "AfterTool",
}


class HookResponse(NamedTuple):
    """A hook's response: text for the agent, and whether it blocks the current action."""

    text: str = ""
    halts: bool = False


def files_of(event: Mapping[str, Any]) -> list[str]:
    """Return the files that a tool call is about to change; none for other tools."""
    tool = str(event.get("tool_name") or "").replace("_", "").lower()
    tool_input = event.get("tool_input")
    if tool not in _EDITING or not isinstance(tool_input, dict):
        return []
    paths = [value for name in _FILES if isinstance(value := tool_input.get(name), str) and value]
    for text in tool_input.values():
        if isinstance(text, str) and text.lstrip().startswith(_PATCH):
            lines = (line.partition(": ") for line in text.splitlines())
            paths += [path.strip() for marker, _, path in lines if marker in _PATCHED]
    return list(dict.fromkeys(paths))


def _normalize(event: str) -> str:
    return event.replace("-", "").replace("_", "").lower()


def moment_of(event: str) -> str:
    """
    Map a coding agent's hook event name to a tool-independent one, such as `start`.

    The result is one of `MOMENTS`, or an empty string if the event is not handled.
    """
    return event if event in MOMENTS else _EVENTS.get(_normalize(event), "")


def output(tool: str, event: str, response: HookResponse) -> str:
    """
    Format *response* as the JSON that the coding agent *tool* expects from a hook.

    The result is empty if the hook should print nothing, which lets the agent continue.
    """
    moment = moment_of(event)
    if tool == "opencode":
        # Our own plugin reads it.
        return json.dumps({"text": response.text, "halts": response.halts}) if response.text else ""
    document = (
        _cursor_output(moment, response)
        if tool == "cursor"
        else _default_output(tool, event, moment, response)
    )
    return json.dumps(document) if document else ""


def _cursor_output(moment: str, response: HookResponse) -> dict[str, Any]:
    if moment == USE:
        # Cursor may treat empty output as a denial.
        if not response.halts:
            return {"permission": "allow"}
        return {"permission": "deny", "user_message": response.text, "agent_message": response.text}
    if not response.text or moment in {COMPACT, END}:
        return {}
    return {"followup_message" if moment == STOP else "additional_context": response.text}


def _default_output(tool: str, event: str, moment: str, response: HookResponse) -> dict[str, Any]:
    if not response.text or moment in {COMPACT, END}:
        return {}
    if moment == STOP:
        return {"decision": "deny" if tool == "gemini" else "block", "reason": response.text}
    if moment == USE and tool not in ACCEPT_PRE_TOOL_MESSAGES:
        return {"decision": "deny", "reason": response.text} if response.halts else {}
    specific = {"hookEventName": _NAMES.get(_normalize(event), event)}
    if moment == USE and response.halts:
        specific |= {"permissionDecision": "deny", "permissionDecisionReason": response.text}
    else:
        specific["additionalContext"] = response.text
    return {"hookSpecificOutput": specific}
