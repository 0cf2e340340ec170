"""
A coding agent's log as a transcript: its messages, tool calls and their results.

Claude Code, Codex, Gemini CLI and OpenCode each print one JSON event per line. Every line is read
by itself, so a transcript can start anywhere in a log and follow it. Lines that are no known event
are kept as they are.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, Literal, TypedDict

#: Of a tool's input or result, the first and last lines are kept. The raw log has all of them.
LINES_MAX: Final = 20
LINE_CHARACTERS_MAX: Final = 400

Kind = Literal["prompt", "message", "thinking", "call", "result", "error", "note", "output"]
_PREFIXES: Final[Mapping[Kind, str]] = {
    "prompt": "prompt: ",
    "message": "agent: ",
    "thinking": "thinking: ",
    "call": "→ ",
    "result": "    ",
    "error": "error: ",
    "note": "note: ",
}
#: The arguments that say what a tool call is about, the most telling first.
_SUBJECTS: Final = ("command", "file_path", "filePath", "pattern", "path", "url", "query")
#: Colours in a tool's output, and what a shell may print before an event.
_ESCAPES: Final = re.compile(r"\x1b\[[0-?]*[ -/]*[@-~]")


class Entry(TypedDict):
    """One part of a transcript. `output` is text that is no event, with its line ends."""

    kind: Kind
    text: str


_Part = tuple[Kind, str]


def entries_of(log: str) -> list[Entry]:
    """Parse a piece of a log, which starts at the beginning of a line."""
    entries: list[Entry] = []
    # Gemini CLI streams a message in pieces.
    was_delta = False
    *lines, rest = log.split("\n")
    for line in filter(None, [*(f"{line}\n" for line in lines), rest]):
        event = _event(_ESCAPES.sub("", line))
        raw: list[_Part] = [("output", line)]
        parts = _parts(event)
        is_delta = event.get("delta") is True
        for kind, text in raw if parts is None else parts:
            continues = kind == "output" or (is_delta and was_delta)
            if continues and entries and entries[-1]["kind"] == kind:
                entries[-1]["text"] += text
            elif text:
                entries.append({"kind": kind, "text": text})
        was_delta = is_delta
    for entry in entries:
        if entry["kind"] != "output":
            # JSON can hold half of a surrogate pair, which cannot be sent or printed.
            text = _ESCAPES.sub("", entry["text"]).encode(errors="replace").decode().strip("\n")
            entry["text"] = text if entry["kind"] == "message" else _abridged(text)
    return entries


def text_of(entries: Iterable[Entry]) -> str:
    """Render a transcript for a terminal. Only the first line of an entry starts at the margin."""
    return "".join(
        entry["text"]
        if entry["kind"] == "output"
        else _PREFIXES[entry["kind"]] + entry["text"].replace("\n", "\n    ") + "\n"
        for entry in entries
    )


def _event(line: str) -> Mapping[str, Any]:
    try:
        return json.loads(line) if line.startswith("{") else {}
    except ValueError, RecursionError:
        return {}


def _parts(event: Mapping[str, Any]) -> list[_Part] | None:
    """Return what an event says, which may be nothing; None if no agent prints such an event."""
    for read in (_opencode, _claude, _codex, _gemini):
        if (parts := read(event)) is not None:
            return parts
    return None


def _claude(event: Mapping[str, Any]) -> list[_Part] | None:
    match event:
        case {"type": "system", "subtype": "init", "model": str(model)}:
            return [("note", f"started with {model}")]
        case {"type": "system", "subtype": "api_retry", "error": str(error)}:
            return [("error", f"{error}; trying again")]
        case {"type": "rate_limit_event", "rate_limit_info": {"status": "rejected"}}:
            return [("error", "the usage limit is reached")]
        case {"type": "system" | "rate_limit_event" | "stream_event", "session_id": _}:
            return []
        case {"type": "assistant" | "user" as role, "message": {"content": content}}:
            kind: Kind = "message" if role == "assistant" else "prompt"
            blocks = content if isinstance(content, list) else [{"text": content}]
            return [_claude_block(kind, block) for block in blocks]
        case {"type": "result", "is_error": True, "session_id": _}:
            reason = event.get("result") or event.get("errors") or event.get("subtype")
            return [("error", _plain(reason))]
        case {"type": "result", "is_error": False, "session_id": _}:
            return [("note", "finished")]
    return None


def _claude_block(kind: Kind, block: object) -> _Part:
    match block:
        case {"type": "tool_use", "name": str(tool), "input": arguments}:
            return _call(tool, arguments)
        case {"type": "tool_result", "is_error": True, "content": content}:
            return "error", _plain(content)
        case {"type": "tool_result", "content": content}:
            return "result", _plain(content)
        case {"thinking": str(text)}:
            return "thinking", text
    return kind, _plain(block)


def _codex(event: Mapping[str, Any]) -> list[_Part] | None:
    match event:
        case {"type": "thread.started" | "turn.started" | "item.updated"}:
            return []
        case {"type": "item.started", "item": dict(item)}:
            return _codex_call(item)
        case {"type": "item.completed", "item": dict(item)}:
            return _codex_result(item)
        case {"type": "turn.completed"}:
            return [("note", "finished")]
        case {"type": "turn.failed", "error": {"message": str(message)}}:
            return [("error", f"the run failed: {message}")]
        case {"type": "error", "message": str(message)}:
            return [("error", message)]
    return None


def _codex_call(item: Mapping[str, Any]) -> list[_Part]:
    match item:
        case {"type": "command_execution"}:
            return [_call("shell", item)]
        case {"type": "mcp_tool_call", "tool": str(tool)}:
            return [_call(tool, item.get("arguments"))]
    return []


def _codex_result(item: Mapping[str, Any]) -> list[_Part]:
    status = item.get("status")
    failure: list[_Part] = [("error", str(status))] if status in ("failed", "declined") else []
    match item:
        case {"type": "agent_message" | "reasoning" as kind, "text": str(text)}:
            return [("message" if kind == "agent_message" else "thinking", text)]
        case {"type": "command_execution", "aggregated_output": str(output)}:
            code = item.get("exit_code")
            return [("result", output), *([("error", f"exit code {code}")] if code else failure)]
        case {"type": "file_change", "changes": list(changes)}:
            files = (change for change in changes if isinstance(change, dict))
            return [*(_call(str(file.get("kind")), file) for file in files), *failure]
        case {"type": "web_search"}:
            return [_call("search", item)]
        case {"error": {"message": str(message)}} | {"type": "error", "message": str(message)}:
            return [("error", message)]
        case {"result": {"content": content}}:
            return [("result", _plain(content))]
    return failure


def _gemini(event: Mapping[str, Any]) -> list[_Part] | None:
    match event:
        case {"type": "init", "session_id": _, "model": str(model)}:
            return [("note", f"started with {model}")]
        case {"type": "message", "role": "user" | "assistant" as role, "content": str(text)}:
            return [("prompt" if role == "user" else "message", text)]
        case {"type": "tool_use", "tool_name": str(tool)}:
            return [_call(tool, event.get("parameters"))]
        case {"type": "tool_result" | "result", "error": {"message": str(message)}}:
            return [("error", message)]
        case {"type": "tool_result", "tool_id": _}:
            return [("result", _plain(event.get("output")))]
        case {"type": "result", "status": "success", "stats": _}:
            return [("note", "finished")]
    return None


def _opencode(event: Mapping[str, Any]) -> list[_Part] | None:
    if "sessionID" not in event:
        return None
    match event:
        case {"type": "text" | "reasoning" as kind, "part": {"text": str(text)}}:
            return [("message" if kind == "text" else "thinking", text)]
        case {"type": "tool_use", "part": {"tool": str(tool), "state": dict(state)}}:
            error = state.get("error")
            result: _Part = ("error" if error else "result", _plain(error or state.get("output")))
            return [_call(tool, state.get("input")), result]
        case {"type": "step_finish", "part": {"reason": "stop"}}:
            return [("note", "finished")]
        case {"type": "step_finish", "part": {"reason": "length"}}:
            return [("error", "the answer was cut off")]
        case {"type": "step_start" | "step_finish"}:
            return []
        case {"type": "error", "error": {"data": {"message": str(message)}}}:
            return [("error", message)]
    return None


def _call(tool: str, arguments: object) -> _Part:
    if not isinstance(arguments, dict) or not arguments:
        return "call", tool
    subjects = (arguments[name] for name in _SUBJECTS if isinstance(arguments.get(name), str))
    return "call", f"{tool} {next(subjects, None) or json.dumps(arguments, ensure_ascii=False)}"


def _plain(content: object) -> str:
    """Return the text of a string, a content block or a list of them."""
    texts = []
    for block in content if isinstance(content, list) else [content]:
        match block:
            case str(text) | {"text": str(text)}:
                texts.append(text)
            case {"type": str(kind)}:
                texts.append(f"[{kind}]")
    return "\n".join(texts)


def _abridged(text: str) -> str:
    lines = text.split("\n")
    kept = LINES_MAX // 2
    if len(lines) > LINES_MAX + 1:
        lines = [*lines[:kept], f"… {len(lines) - 2 * kept} more lines …", *lines[-kept:]]
    return "\n".join(_cut(lines))


def _cut(lines: Iterable[str]) -> Iterator[str]:
    for line in lines:
        yield line if len(line) <= LINE_CHARACTERS_MAX else f"{line[:LINE_CHARACTERS_MAX]}…"
