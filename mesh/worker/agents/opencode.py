"""The profile of OpenCode: `opencode run --format json`, and its error log."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from mesh.worker.agents import opencode_database
from mesh.worker.agents.conversations import Conversation
from mesh.worker.agents.metering import NOTHING, Counts
from mesh.worker.agents.transcript import AgentError, Launch, Profile, Transcript, count, number
from mesh.worker.sandbox.logins import Credentials, Document, Login, below, parse_document

#: A failed request to the main model. Requests for a title have `small=true`.
_STREAM_ERROR: Final = re.compile(r'message="stream error".* small=false .*error\.error="(.*)"')
_REFUSAL: Final = re.compile(r"rejected permission|rule which prevents|unavailable tool")
_ABORTED: Final = {
    "length": "the answer reached the model's output limit",
    "content-filter": "the provider's content filter ended the answer",
    "error": "the model's answer ended in an error",
}


def _argv(launch: Launch) -> list[str]:
    # It waits for as long as a quota's `retry-after` says, and reports that only in its log.
    return [
        *("opencode", "run", "--format", "json", "--print-logs", "--log-level", "ERROR"),
        *launch.model_option,
    ]


def _read_event(transcript: Transcript, event: Mapping[str, Any]) -> None:
    if isinstance(session := event.get("sessionID"), str):
        transcript.session = transcript.session or session
    transcript.retrying = None
    match event:
        case {"type": "step_start"}:
            transcript.set_answer("")
            # Its usage comes only after its tools, too late for a budget to stop the next request.
            transcript.unreported = transcript.repeated
        case {"type": "tool_use", "part": {"tool": "task", "state": {"status": "completed"}}}:
            # The requests of a subagent are not among the events.
            transcript.omits_usage = True
        case {"type": "text", "part": {"text": str(text)}}:
            transcript.set_answer(text)
        case {"type": "tool_use", "part": {"tool": str(tool), "state": {"error": str(error)}}}:
            if _REFUSAL.search(error):
                transcript.record_refusal(tool)
        case {"type": "step_finish", "part": dict(step)}:
            tokens = step.get("tokens")
            transcript.add_tokens(
                fresh=count(tokens, "input") + count(tokens, "cache", "write"),
                cached=count(tokens, "cache", "read"),
                output=count(tokens, "output") + count(tokens, "reasoning"),
            )
            transcript.repeated, transcript.unreported = _repeated(tokens), NOTHING
            if (cost := number(step, "cost")) is not None:
                transcript.cost_usd = (transcript.cost_usd or 0) + cost
            reason = step.get("reason")
            transcript.has_ended = reason != "tool-calls"
            transcript.aborted = _ABORTED.get(str(reason))
        case {"type": "error", "error": dict(error)}:
            data = error["data"] if isinstance(error.get("data"), dict) else {}
            message = f"{error.get('name', 'error')}: {data.get('message', '')}"
            status, name = count(data, "statusCode") or None, error.get("name")
            transcript.error = AgentError(message, status, is_of_request=name == "APIError")
            transcript.unreported = NOTHING


def _repeated(tokens: object) -> Counts:
    """Return a step's input as the next step would count it: from the cache, if there is one."""
    cached = count(tokens, "cache", "read") + count(tokens, "cache", "write")
    return Counts(0 if cached else count(tokens, "input"), cached, 0, None)


def _read_log(transcript: Transcript, line: str) -> None:
    if match := _STREAM_ERROR.search(line):
        transcript.retrying = match[1]


def _rotating(stored: Document) -> list[str]:
    """Return the providers whose refresh token may work only once. Copilot's is a lasting one."""
    logins = (name for name, it in stored.items() if isinstance(it, dict) and it.get("refresh"))
    return [name for name in logins if not name.startswith("github-copilot")]


def _lent(stored: Document) -> Document:
    return {**stored, **{name: {**stored[name], "refresh": ""} for name in _rotating(stored)}}


def _lack(login: Login, _passed: Mapping[str, str]) -> str | None:
    if names := _rotating(parse_document(login.text(_STORE)) or {}):
        return (
            f"OpenCode cannot renew its login to {', '.join(names)} in the sandbox; when that "
            "expires, send a message with `opencode` yourself, or use an API key"
        )
    return None


_STORE: Final = ".local/share/opencode/auth.json"
_LOGIN: Final = Login(
    (
        *("opencode.ai", "models.opencode.ai", "models.dev", "api.anthropic.com", "openrouter.ai"),
        *("api.openai.com", "chatgpt.com", "api.githubcopilot.com"),
        "generativelanguage.googleapis.com",
    ),
    ("OPENCODE_*", "ANTHROPIC_*", "OPENAI_*", "OPENROUTER_*", "GOOGLE_GENERATIVE_AI_API_KEY"),
    Credentials(_STORE, _lent),
    below(".config/opencode", "opencode.json opencode.jsonc AGENTS.md agents commands plugins"),
    lack=_lack,
)
PROFILE: Final = Profile(
    "opencode",
    "do what its own settings allow: by default, edit files in its folder and run any shell "
    "command",
    _argv,
    _read_event,
    _read_log,
    resume=lambda session: ["--session", session],
    login=_LOGIN,
    conversation=Conversation(
        ".local/share/opencode",
        opencode_database.FILES,
        clean=opencode_database.keep_conversations,
        model=opencode_database.model_of,
    ),
)
