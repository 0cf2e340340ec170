"""The profile of OpenCode: `opencode run --format json`, and its error log."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from mesh.worker.agents import opencode_database
from mesh.worker.agents.conversations import Conversation
from mesh.worker.agents.requests import Request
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
            _step(transcript, event.get("part"))._replace(is_pending=True).add_to(
                transcript.requests
            )
            transcript.has_ended = False
            if transcript.error is not None:
                # After an overflow it compacts the conversation, and goes on.
                transcript.is_compacted |= transcript.error.is_overflow
                transcript.error = None
                transcript.has_recovered = True
        case {"type": "tool_use", "part": {"tool": "task", "state": {"status": "completed"}}}:
            # The requests of a subagent are not among the events.
            transcript.omits_usage = True
        case {"type": "text", "part": {"text": str(text)}}:
            transcript.set_answer(text)
        case {"type": "tool_use", "part": {"tool": str(tool), "state": {"error": str(error)}}}:
            if _REFUSAL.search(error):
                transcript.record_refusal(tool)
        case {"type": "step_finish", "part": dict(step)}:
            _step(transcript, step).add_to(transcript.requests)
            _add_usage(transcript, step)
            reason = step.get("reason")
            transcript.has_ended = reason != "tool-calls"
            transcript.aborted = _ABORTED.get(str(reason))
        case {"type": "error", "error": dict(error)}:
            data = error["data"] if isinstance(error.get("data"), dict) else {}
            message = f"{error.get('name', 'error')}: {data.get('message', '')}"
            status = count(data, "statusCode") or None
            name = error.get("name")
            transcript.error = AgentError(message, status, is_of_request=name == "APIError")


def _add_usage(transcript: Transcript, step: object) -> None:
    transcript.add_tokens(
        fresh=count(step, "tokens", "input") + count(step, "tokens", "cache", "write"),
        cached=count(step, "tokens", "cache", "read"),
        output=count(step, "tokens", "output") + count(step, "tokens", "reasoning"),
    )
    if (cost := number(step, "cost")) is not None:
        transcript.cost_usd = (transcript.cost_usd or 0) + cost


def _request(message: str, thread: str, step: object) -> Request:
    _add_usage(alone := Transcript(), step)
    written = count(step, "tokens", "cache", "write")
    return Request(message, alone.own, written=written, thread=thread)


def _step(transcript: Transcript, part: object) -> Request:
    message = part.get("messageID") if isinstance(part, dict) else None
    return _request(str(message or transcript.own.tokens), transcript.session or "", part)


def _stored_requests(folder: Path, session: str) -> Iterator[Request]:
    for key, thread, data in opencode_database.answers(folder, session):
        match message := parse_document(data) or {}:
            case {"providerID": str(provider), "modelID": str(model)}:
                request = _request(key, thread, message)
                is_pending = not request.counts.tokens and "finish" not in message
                yield request._replace(model=f"{provider}/{model}", is_pending=is_pending)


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
        stored_requests=_stored_requests,
        model=opencode_database.model_of,
    ),
)
