"""
How each coding agent wants to be told something by a hook, and which of its events is which moment.

A hook prints JSON that its agent checks, so nothing goes into it but what that agent documents.
Commands and node both read this, and it loads nothing.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

#: The moments: a session begins, or goes on after compaction · somebody has written · a tool is to
#: be used · one has been used · the agent stops · its memory is being compacted · the session ends.
START, PROMPT, USE, USED, STOP, COMPACT, END = MOMENTS = (
    "start",
    "prompt",
    "use",
    "used",
    "stop",
    "compact",
    "end",
)

#: Agents that can be told something before a tool is used without refusing it.
LISTEN_IN_USE: Final = frozenset({"claude", "codex"})

#: Events by their names without case and dashes; a name means the same in every agent.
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
#: Tools that change files, by their names without case and signs, and where they name them.
_EDITING: Final = frozenset(
    {"write", "edit", "multiedit", "notebookedit", "writefile", "replace", "applypatch", "delete"}
    | {"searchreplace", "strreplace", "patch"}
)
_FILES: Final = ("file_path", "notebook_path", "filePath", "path", "target_file")
_PATCH: Final = "*** Begin Patch"
_PATCHED: Final = frozenset({"*** Add File", "*** Update File", "*** Delete File", "*** Move to"})
#: As Claude Code and Codex spell the events in their answers.
_NAMES: Final = {
    "sessionstart": "SessionStart",
    "userpromptsubmit": "UserPromptSubmit",
    "beforeagent": "BeforeAgent",
    "pretooluse": "PreToolUse",
    "posttooluse": "PostToolUse",
    "posttoolusefailure": "PostToolUseFailure",
    "aftertool": "AfterTool",
}


class Said(NamedTuple):
    """What the mesh has to say at a moment: a text for the agent, and whether that stops it."""

    text: str = ""
    halts: bool = False


def files_of(told: Mapping[str, Any]) -> list[str]:
    """The files that a tool is about to change, as its agent names them; none of other tools."""
    tool = str(told.get("tool_name") or "").replace("_", "").lower()
    given = told.get("tool_input")
    if tool not in _EDITING or not isinstance(given, dict):
        return []
    found = [value for name in _FILES if isinstance(value := given.get(name), str) and value]
    for text in given.values():
        if isinstance(text, str) and text.lstrip().startswith(_PATCH):
            lines = (line.partition(": ") for line in text.splitlines())
            found += [path.strip() for mark, _, path in lines if mark in _PATCHED]
    return list(dict.fromkeys(found))


def _plain(event: str) -> str:
    return event.replace("-", "").replace("_", "").lower()


def moment_of(event: str) -> str:
    """The moment of an event; empty for one at which the mesh has nothing to say."""
    return event if event in MOMENTS else _EVENTS.get(_plain(event), "")


def output(tool: str, event: str, said: Said) -> str:
    """What the hook prints; empty where silence lets the agent go on."""
    moment = moment_of(event)
    if tool == "opencode":
        # Our own plugin reads it.
        return json.dumps({"text": said.text, "halts": said.halts}) if said.text else ""
    form = _of_cursor(moment, said) if tool == "cursor" else _of_others(tool, event, moment, said)
    return json.dumps(form) if form else ""


def _of_cursor(moment: str, said: Said) -> dict[str, Any]:
    if moment == USE:
        # Silence may refuse there.
        if not said.halts:
            return {"permission": "allow"}
        return {"permission": "deny", "user_message": said.text, "agent_message": said.text}
    if not said.text or moment in {COMPACT, END}:
        return {}
    return {"followup_message" if moment == STOP else "additional_context": said.text}


def _of_others(tool: str, event: str, moment: str, said: Said) -> dict[str, Any]:
    if not said.text or moment in {COMPACT, END}:
        return {}
    if moment == STOP:
        return {"decision": "deny" if tool == "gemini" else "block", "reason": said.text}
    if moment == USE and tool not in LISTEN_IN_USE:
        return {"decision": "deny", "reason": said.text} if said.halts else {}
    specific = {"hookEventName": _NAMES.get(_plain(event), event)}
    if moment == USE and said.halts:
        specific |= {"permissionDecision": "deny", "permissionDecisionReason": said.text}
    else:
        specific["additionalContext"] = said.text
    return {"hookSpecificOutput": specific}
