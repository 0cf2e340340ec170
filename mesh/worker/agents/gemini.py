"""The profile of Gemini CLI, with its stream of JSON events."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from mesh.worker.agents.conversations import Conversation
from mesh.worker.agents.metering import Counts
from mesh.worker.agents.requests import Request
from mesh.worker.agents.transcript import (
    AgentError,
    Launch,
    Profile,
    Transcript,
    count,
    escape_mentions,
)
from mesh.worker.sandbox.logins import Credentials, Login, below

#: A tool that a policy denies is not even registered.
_REFUSALS: Final = ("policy_violation", "tool_not_registered", "path_not_in_workspace")
_LAST_REWIND: Final = re.compile(
    rb'(?P<line>\{"\$rewindTo":(?P<id>"[\w-]+")\})\n(?:\{"\$set":.*\n)*'
)


def _argv(launch: Launch) -> list[str]:
    return [
        *("gemini", "--allowed-tools", "run_shell_command"),
        *launch.default("--approval-mode", "auto_edit", unless=["--yolo", "-y"]),
        *launch.model_option,
        *("--output-format", "stream-json", "--skip-trust"),
    ]


def _read_event(transcript: Transcript, event: Mapping[str, Any]) -> None:
    match event:
        case {"type": "init", "session_id": str(session)}:
            transcript.session = session
            transcript.model = (
                model if isinstance(model := event.get("model"), str) else transcript.model
            )
        case {"type": "message", "role": "assistant", "content": str(text)}:
            transcript.set_answer(transcript.answer + text)
            transcript.aborted = None
        case {"type": "error", "message": str(message)}:
            # Such as a loop or the limit of turns. The result that follows may still say "success".
            transcript.aborted = message
        case {"type": "tool_use"}:
            # What it said before using a tool is not its final answer.
            transcript.set_answer("")
            transcript.has_responded = True
        case {"type": "tool_result", "tool_id": str(call), "error": {"message": str(message)}}:
            if event["error"].get("type") in _REFUSALS or "Path not in workspace" in message:
                transcript.record_refusal(call.partition("__")[0])
        case {"type": "result"}:
            _read_result(transcript, event)


def _tokens(stats: object) -> dict[str, int]:
    prompt = count(stats, "input_tokens")
    cached = count(stats, "cached")
    # Only the total includes the reasoning.
    output = max(count(stats, "total_tokens") - prompt, 0) or count(stats, "output_tokens")
    return {"fresh": max(0, prompt - cached), "cached": cached, "output": output}


def _read_result(transcript: Transcript, result: Mapping[str, Any]) -> None:
    transcript.add_tokens(**_tokens(result.get("stats")))
    match result:
        case {"stats": {"models": dict(models)}}:
            transcript.by_model = {name: Counts(**_tokens(it)) for name, it in models.items()}
    match result:
        case {"status": "success"}:
            transcript.has_ended = True
        case {"error": {"message": str(message)}}:
            transcript.error = AgentError(message, is_of_request=message.startswith("[API Error"))


def auth_type(login: Login) -> str | None:
    # The settings may have comments, so they are not parsed.
    chosen = re.search(
        r'"selected(?:Auth)?Type"\s*:\s*"(.*?)"', login.text(".gemini/settings.json")
    )
    return chosen[1] if chosen else None


def _read_request(line: Mapping[str, Any]) -> Request | None:
    match line:
        case {"id": str(message), "tokens": dict(tokens), "model": str(model)}:
            prompt = count(tokens, "input")
            cached = count(tokens, "cached")
            output = max(count(tokens, "total") - prompt, count(tokens, "output"))
            return Request(message, Counts(max(0, prompt - cached), cached, output), model)
    return None


def _lack(login: Login, passed: Mapping[str, str]) -> str | None:
    match auth_type(login):
        case "gemini-api-key" if "GEMINI_API_KEY" not in f"{[*passed]}{login.text('.gemini/.env')}":
            return "the sandbox hides the key that Gemini CLI has stored; export GEMINI_API_KEY"
        case "oauth-personal" if not login.text(".gemini/oauth_creds.json"):
            return (
                "the sandbox hides the keyring, where Gemini CLI keeps its login; choose an API "
                "key with its /auth, and export GEMINI_API_KEY"
            )
        case "vertex-ai" if not {"GOOGLE_API_KEY", "GOOGLE_APPLICATION_CREDENTIALS"} & {*passed}:
            return (
                "the sandbox hides your credentials for Vertex; export GOOGLE_API_KEY, and: git "
                "config --add mesh.allowHost aiplatform.googleapis.com"
            )
    return None


def undo_rewind(chat: Path) -> None:
    """
    Blank out a rewind at the end of a conversation, if it discards answers of the model.

    A Gemini CLI that is stopped during a request rewinds to before its prompt, although the work
    since then has been done and paid for.
    """
    with chat.open("r+b") as file:
        data = file.read()
        start = data.rfind(b'\n{"$rewindTo":') + 1
        if (rewind := _LAST_REWIND.fullmatch(data, start)) is None:
            return
        prompt_at = data.find(b'\n{"id":' + rewind["id"])
        if prompt_at >= 0 and data.find(b'"type":"gemini"', prompt_at, start) >= 0:
            file.seek(start)
            file.write(b'{"$set":{}}'.ljust(len(rewind["line"])))


_LOGIN: Final = Login(
    tuple(f"{name}.googleapis.com" for name in ("generativelanguage", "cloudcode-pa", "oauth2")),
    ("GEMINI_*", "GOOGLE_API_KEY", "GOOGLE_GEMINI_*", "GOOGLE_GENAI_*", "GOOGLE_CLOUD_PROJECT"),
    # Google's refresh tokens work any number of times, so each copy renews itself.
    Credentials(".gemini/oauth_creds.json"),
    below(".gemini", "settings.json trustedFolders.json google_accounts.json GEMINI.md .env")
    + below(".gemini", "commands skills"),
    lack=_lack,
)
PROFILE: Final = Profile(
    "gemini",
    "edit files in its folder, which it trusts for the run, and run any shell command",
    _argv,
    _read_event,
    resume=lambda session: ["--resume", session],
    escape=escape_mentions,
    hides_cut_off=True,
    login=_LOGIN,
    conversation=Conversation(
        ".gemini/tmp",
        r"[^/]+/chats/.+",
        lambda session: f"*/chats/session-*-{session[:8]}.json*",
        mend=undo_rewind,
        subagents=lambda chat, session: chat.parent.glob(f"{session}/**/*.jsonl"),
        read_request=_read_request,
    ),
)
