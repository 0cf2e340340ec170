"""The profile of Claude Code: `claude -p` with its stream of JSON events."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from mesh.core.allowances import INCLUDED_USAGE, Allowance, latest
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
    number,
)
from mesh.worker.sandbox.logins import (
    Credentials,
    Document,
    Login,
    Renewal,
    below,
    parse_document,
    urls_in,
)

#: It retries a rejected key for minutes. One retry lets it renew an expired token.
_LOGIN_TRIES_MAX: Final = 2
#: The endings of a turn that was stopped, even if it is not reported as an error.
_ABORTED: Final = re.compile(r"max_|abort|refusal|exceeded|exhausted|too_long|^error")
_WINDOW_NAMES: Final = {"five_hour": "5 hours", "seven_day": "7 days"}
_KEYS: Final = ("ANTHROPIC_API_KEY", "ANTHROPIC_AUTH_TOKEN", "CLAUDE_CODE_OAUTH_TOKEN")
#: Keeps its keys from its shell commands. A hook in `--settings` would give way to the user's own
#: option. `CLAUDE_CODE_SUBPROCESS_ENV_SCRUB` would also remove the task's token, and leave empty
#: files such as `package.json` in the worktree.
_PLUGIN: Final = Path(__file__).with_name("claude_plugin")


def _argv(launch: Launch) -> list[str]:
    server = {"command": launch.mcp_server[0], "args": launch.mcp_server[1:]}
    return [
        *("claude", "--mcp-config", json.dumps({"mcpServers": {"mesh": server}})),
        *("--allowedTools", "Bash,mcp__mesh", "--permission-mode", "acceptEdits"),
        *(("--plugin-dir", str(_PLUGIN)) if launch.private(*_KEYS) else ()),
        *launch.model_option,
        *("--output-format", "stream-json", "--verbose", "-p"),
    ]


def _variables(launch: Launch) -> dict[str, str]:
    return {
        # It kills subagents in the background after ten minutes, and reports success. Without that
        # limit it would wait for ever for a server that it has started.
        "CLAUDE_CODE_DISABLE_BACKGROUND_TASKS": "1",
        "MESH_UNSET": " ".join(launch.private(*_KEYS)),
    }


def _read_event(transcript: Transcript, event: Mapping[str, Any]) -> None:
    if isinstance(session := event.get("session_id"), str):
        transcript.session = session
    match event:
        case {"type": "system", "subtype": "init", "model": str(model)}:
            transcript.model = model
        case {"type": "system", "subtype": "api_retry", "error_status": 401 | 403 as status}:
            if count(event, "attempt") >= _LOGIN_TRIES_MAX:
                transcript.error = AgentError(f"{event.get('error')} (status {status})", status)
                transcript.is_fatal = True
        case {"type": "rate_limit_event", "rate_limit_info": {"status": status} as limit}:
            transcript.reset_at_s = number(limit, "resetsAt") if status == "rejected" else None
            reported = _allowances(event["rate_limit_info"])
            transcript.allowances = latest((*transcript.allowances, *reported))
        case {"type": "system", "subtype": "compact_boundary"}:
            transcript.is_compacted = True
        case {"type": "assistant"} if request := _read_request(event):
            # Each content block repeats the counts.
            if request.key not in transcript.requests:
                _add_usage(transcript, event["message"]["usage"])
            request.add_to(transcript.requests)
        case {"type": "result"}:
            _read_result(transcript, event)


def _allowances(limit: Mapping[str, Any]) -> list[Allowance]:
    """
    Read the `rate_limit_info` of an event, as Claude Code 2.1.361 prints it.

    `unifiedWindows` repeats the headers `anthropic-ratelimit-unified-*-utilization`, as fractions.
    Version 2.1.207 lacks it (claude-code issue 77018), and tells of one window, `rateLimitType`.
    Of the limits that single models have, `usageScopes.claimed` is the one of this request.
    """
    listed = limit.get("unifiedWindows")
    windows = dict(listed) if isinstance(listed, dict) else {}
    kind = limit.get("rateLimitType")
    # Paid credits are no allowance of the subscription.
    if isinstance(kind, str) and kind != "overage":
        used_up = {"utilization": 1} if limit["status"] == "rejected" else {}
        windows.setdefault(kind, {**used_up, **limit})
    if limit.get("isUsingOverage") is True:
        resets_at_s = None if kind == "overage" else limit.get("resetsAt")
        windows[INCLUDED_USAGE] = {"utilization": 1, "resetsAt": resets_at_s}
    match limit.get("usageScopes"):
        case {"claimed": dict(own)}:
            windows["model's own limit"] = {**own, "resetsAt": own.get("resets_at")}
    return [
        Allowance(_window_name(key), 100 * used, number(window, "resetsAt") or None)
        for key, window in windows.items()
        if (used := number(window, "utilization")) is not None
    ]


def _window_name(key: str) -> str:
    """Turn `seven_day_opus` into "7 days, opus"."""
    for start, name in _WINDOW_NAMES.items():
        key = key.replace(f"{start}_", f"{name}, ").replace(start, name)
    return key.replace("_", " ")


def _read_result(transcript: Transcript, result: Mapping[str, Any]) -> None:
    text = result.get("result")
    models = result.get("modelUsage")
    if "usage" in result:
        transcript.reset_tokens()
        _add_usage(transcript, result["usage"])
    cost_usd = number(result, "total_cost_usd")
    if isinstance(models, dict) and models:
        # Unlike `usage`, these include subagents, and the earlier turns of the session.
        def total(*keys: str) -> int:
            return sum(count(usage, key) for usage in models.values() for key in keys)

        fresh = total("inputTokens", "cacheCreationInputTokens")
        cached = total("cacheReadInputTokens")
        # It also puts a price on a model that it does not know.
        free_usd = sum(number(models, name, "costUSD") or 0 for name in transcript.free_models)
        cost_usd = cost_usd and max(0, cost_usd - free_usd)
        transcript.totals = Counts(fresh, cached, total("outputTokens"), cost_usd)
        transcript.summed = transcript.own
    else:
        transcript.cost_usd = cost_usd
    denials = result.get("permission_denials")
    for denial in denials if isinstance(denials, list) else ():
        transcript.record_refusal(
            str(denial.get("tool_name")) if isinstance(denial, dict) else "a tool"
        )
    # `subtype` is "success" for API errors too.
    if result.get("is_error"):
        message = text or result.get("errors") or result.get("subtype") or "unknown error"
        status = count(result, "api_error_status") or None
        ending = result.get("terminal_reason")
        transcript.error = AgentError(str(message), status, is_of_request=ending == "api_error")
        # Its own limits, such as `--max-budget-usd`, may end a turn that has counted no tokens.
        transcript.has_responded |= str(result.get("subtype")).startswith("error_max_")
    else:
        transcript.set_answer(text if isinstance(text, str) else "")
        transcript.has_ended = True
        transcript.error = None
        endings = (str(result.get(key)) for key in ("stop_reason", "terminal_reason", "subtype"))
        transcript.aborted = next(filter(_ABORTED.search, endings), None)


def _add_usage(transcript: Transcript, usage: object) -> None:
    transcript.add_tokens(
        fresh=count(usage, "input_tokens") + count(usage, "cache_creation_input_tokens"),
        cached=count(usage, "cache_read_input_tokens"),
        output=count(usage, "output_tokens"),
    )


def _read_request(line: Mapping[str, Any]) -> Request | None:
    match line:
        case {"type": "assistant", "message": {"id": str(message), "usage": dict(usage)}}:
            _add_usage(alone := Transcript(), usage)
            model = line["message"].get("model")
            alias = line.get("requestedModel")
            model, alias = (name if isinstance(name, str) else None for name in (model, alias))
            # Bedrock answers with the plain name, but its prices depend on the region in the alias.
            is_bedrock = model and alias and f"anthropic.{model}" in alias
            return Request(
                message,
                alone.own,
                alias if is_bedrock else model,
                alias,
                written=count(usage, "cache_creation_input_tokens"),
                written_1h=count(usage, "cache_creation", "ephemeral_1h_input_tokens"),
                is_fast=usage.get("speed") == "fast",
            )
    return None


def _lent(stored: Document) -> Document:
    # The rest of the file has the tokens of MCP servers, which rotate too.
    tokens = stored.get("claudeAiOauth")
    if not isinstance(tokens, dict):
        return {}
    return {"claudeAiOauth": {**tokens, "refreshToken": None}}


def _expiry_s(stored: Document) -> float | None:
    match stored:
        case {
            "claudeAiOauth": {"expiresAt": int(at_ms) | float(at_ms), "refreshToken": str(token)}
        }:
            return at_ms / 1_000 if token and at_ms < 10**15 else None
    return None


def _gateways(login: Login) -> list[str]:
    own = (parse_document(login.text(".claude/settings.json")) or {}).get("env")
    return urls_in({**os.environ, **(own if isinstance(own, dict) else {})}, login)


def _lack(login: Login, passed: Mapping[str, str]) -> str | None:
    settings = parse_document(login.text(".claude/settings.json")) or {}
    variables = {**passed, **(own if isinstance(own := settings.get("env"), dict) else {})}
    for cloud, (keys, names, more) in _CLOUDS.items():
        is_used = str(variables.get(f"CLAUDE_CODE_USE_{cloud.upper()}", "")).lower() in {
            "1",
            "true",
        }
        if is_used and variables.keys().isdisjoint(
            (*keys, f"CLAUDE_CODE_SKIP_{cloud.upper()}_AUTH")
        ):
            return (
                f"the sandbox hides your credentials for {cloud}; pass them with `git config "
                f"--add mesh.allowEnv '{names}'`, and allow {more}"
            )
    if "apiKeyHelper" in settings:
        return (
            "the apiKeyHelper of Claude Code runs in the sandbox, without your files and "
            "keychain; try it with `mesh sandbox --agent claude`, or export ANTHROPIC_API_KEY"
        )
    return None


#: The variables of which one must be passed, those to recommend, and what else to allow.
_CLOUDS: Final = {
    "Bedrock": (
        ("AWS_BEARER_TOKEN_BEDROCK", "AWS_ACCESS_KEY_ID", "AWS_PROFILE"),
        "AWS_REGION AWS_BEARER_TOKEN_BEDROCK",
        "the host bedrock-runtime.REGION.amazonaws.com",
    ),
    "Vertex": (
        ("GOOGLE_APPLICATION_CREDENTIALS",),
        "CLOUD_ML_REGION GOOGLE_APPLICATION_CREDENTIALS",
        "that file and the hosts oauth2.googleapis.com and REGION-aiplatform.googleapis.com",
    ),
}
_LOGIN: Final = Login(
    ("api.anthropic.com", "console.anthropic.com", "platform.claude.com"),
    ("ANTHROPIC_*", "CLAUDE_CODE_*", "DISABLE_*", "MAX_THINKING_TOKENS", "BASH_*_TIMEOUT_MS"),
    Credentials(
        ".claude/.credentials.json",
        _lent,
        # Earlier versions exit before they have saved the new token (claude-code issue 95822).
        Renewal(("claude", "auth", "status"), _expiry_s, version_min="2.1.301"),
        keychain="Claude Code-credentials",
    ),
    below(".claude", "settings.json CLAUDE.md agents commands hooks rules skills"),
    (".claude", "CLAUDE_CONFIG_DIR"),
    ((".claude.json", ("primaryApiKey", "oauthAccount")),),
    _lack,
    fixed=(("ENABLE_CLAUDEAI_MCP_SERVERS", "false"),),
    gateways=_gateways,
)
PROFILE: Final = Profile(
    "claude",
    "edit files in its folder, run any shell command, and use the mesh's tools",
    _argv,
    _read_event,
    resume=lambda session: ["--resume", session],
    escape=lambda prompt: escape_mentions(prompt, after=r"(?<!\S)"),
    variables=_variables,
    login=_LOGIN,
    conversation=Conversation(
        ".claude/projects",
        # Not `memory/`, which it reads as instructions.
        r"[^/]+/[0-9a-f-]{36}(\.jsonl|/(subagents|tool-results)/.+)",
        lambda session: f"*/{session}*",
        read_request=_read_request,
    ),
)
