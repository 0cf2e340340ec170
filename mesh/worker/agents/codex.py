"""The profile of Codex: `codex exec --json` in its own sandbox."""

from __future__ import annotations

import json
import os
import re
from base64 import urlsafe_b64decode
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from functools import lru_cache
from pathlib import Path
from typing import Any, Final
lazy import tomllib

from mesh.core.allowances import INCLUDED_USAGE, Allowance
from mesh.core.report_texts import counted
from mesh.core.sessions import MCP_VARIABLES
from mesh.observe.masking import COPIED_VARIABLE, TRACKED_VARIABLE, is_secret_name
from mesh.worker.agents.conversations import Conversation
from mesh.worker.agents.metering import Counts
from mesh.worker.agents.requests import LINE_BYTES_MAX, Request
from mesh.worker.agents.transcript import AgentError, Launch, Profile, Transcript, count, number
from mesh.worker.clock import Clock
from mesh.worker.sandbox.errands import run_errand
from mesh.worker.sandbox.logins import Credentials, Document, Login, Renewal, below, parse_document

#: "Try again at May 18th, 2033 3:33 AM", in local time; the date is left out if it is today.
_RESET: Final = re.compile(
    r"try again at (?:(\w{3})\w* (\d{1,2})\w\w, (\d{4}) )?(\d{1,2}:\d\d [AP]M)", re.IGNORECASE
)
#: Unlike "Reconnecting... 1/5", this is repeated without a limit.
_RECONNECTING: Final = re.compile(r"Reconnecting\W+(?![\W\d])")
_ROLLOUTS_MAX: Final = 16_384
#: Parts the length of a window from the family of a model's own limit, in an allowance's name.
_FAMILY_MARK: Final = ", "
_APP_SERVER: Final = ("codex", "app-server")
_INITIALIZE: Final = (
    b'{"id":1,"method":"initialize","params":{"clientInfo":{"name":"mesh","version":"1"}}}\n'
    b'{"method":"initialized"}\n'
)
#: How long the app server may take to name the limits. A guess; it usually takes a second.
_LIMITS_S_MAX: Final = 30.0
_SANDBOX_OPTIONS: Final = ("-s", "--yolo", "--dangerously-bypass-approvals-and-sandbox")
#: The service tiers that cost more than the standard one.
_FAST_TIERS: Final = ("priority", "fast", "ultrafast")


def _argv(launch: Launch) -> list[str]:
    secrets = sorted(filter(is_secret_name, os.environ))
    # The sandbox blocks the node's socket, but MCP servers run outside it.
    server = {
        "command": launch.mcp_server[0],
        "args": launch.mcp_server[1:],
        # With what it needs to mask the text that it is given.
        "env_vars": [*MCP_VARIABLES, "MESH_TASK_ID", COPIED_VARIABLE, TRACKED_VARIABLE, *secrets],
        "default_tools_approval_mode": "approve",
    }
    table = ", ".join(f"{key}={json.dumps(v, ensure_ascii=False)}" for key, v in server.items())
    return [
        *("codex", "exec", *launch.default("--json")),
        *_sandbox(launch),
        *launch.default("--skip-git-repo-check"),
        *("--config", f"mcp_servers.mesh={{{table}}}"),
        *(word for setting in _restrictions(launch) for word in ("--config", setting)),
        *launch.model_option,
    ]


def _restrictions(launch: Launch) -> Iterator[str]:
    """Yield the settings that take from it what the user has not asked for."""
    settings = user_settings(_LOGIN)
    for key in launch.private("CODEX_API_KEY", str(provider_in(settings).get("env_key", ""))):
        # Unlike `exclude`, this adds to the user's own policy.
        yield f'shell_environment_policy.set.{key}=""'
    match settings:
        case {"features": {"image_generation": True}}:
            pass
        case _:
            # No budget could count what an image costs.
            yield "features.image_generation=false"
    if launch.is_confined:
        # It would reach the account's mail and drives through the model's host.
        yield "features.apps=false"
        # Without its own sandbox, it turns the default, `cached`, into live access to the web.
        if settings.get("web_search") not in ("live", "indexed"):
            yield 'web_search="disabled"'


def user_settings(login: Login) -> Document:
    """Return the user's config.toml; empty if it is missing or malformed."""
    with suppress(ValueError):
        return tomllib.loads(login.text(".codex/config.toml"))
    return {}


def provider_in(settings: Document) -> Document:
    """Return the table of the chosen provider; empty for a built-in one."""
    match settings:
        case {"model_provider": str(name), "model_providers": dict(providers)}:
            return provider if isinstance(provider := providers.get(name), dict) else {}
    return {}


def _gateways(login: Login) -> list[str]:
    settings = user_settings(login)
    url = provider_in(settings).get("base_url") or settings.get("openai_base_url")
    return [str(it) for it in (url, settings.get("chatgpt_base_url")) if it]


def _sandbox(launch: Launch) -> list[str]:
    """Return the options that let it commit, but not write git's hooks or configuration."""
    mode = "danger-full-access" if launch.is_confined else "workspace-write"
    option = launch.default("--sandbox", mode, unless=_SANDBOX_OPTIONS)
    git = launch.git
    if launch.is_confined or git is None:
        return option
    if git.is_linked or not option:
        folders = git.for_commits()[0 if git.is_linked else 1 :]
        return [*option, *(word for folder in folders for word in ("--add-dir", str(folder)))]
    # In the main checkout, git creates files next to its configuration. Only a permission profile
    # can make exceptions inside a writable folder.
    access = {git.directory: "write", **dict.fromkeys(git.protected(), "read")}
    rules = (f'{json.dumps(str(path), ensure_ascii=False)}="{to}"' for path, to in access.items())
    profile = f'permissions.mesh={{extends=":workspace", filesystem={{{", ".join(rules)}}}}}'
    return ["--config", 'default_permissions="mesh"', "--config", profile]


def _read_connection(transcript: Transcript, event: Mapping[str, Any]) -> None:
    match event:
        case {"type": "error", "message": str(message)} if _RECONNECTING.match(message):
            transcript.retrying = message
            transcript.reconnections += 1
        case {"item": {"type": kind}} if kind != "error":
            transcript.retrying = None
            transcript.has_responded = True


def _read_event(transcript: Transcript, event: Mapping[str, Any]) -> None:
    _read_connection(transcript, event)
    # Events and items of the type "error" are retries and warnings; only `turn.failed` is final.
    match event:
        case {"type": "thread.started", "thread_id": str(thread)}:
            transcript.session = thread
        case {"type": "item.completed", "item": {"type": "agent_message", "text": str(text)}}:
            transcript.set_answer(text)
        case {"type": "item.started", "item": {"type": "command_execution" | "file_change"}}:
            transcript.set_answer("")
        case {"type": "item.completed", "item": {"type": "file_change", "status": "failed"}}:
            transcript.record_refusal("apply_patch")
        case {"type": "item.completed", "item": {"type": str(tool), "status": "declined"}}:
            transcript.record_refusal(tool)
        case {"type": "turn.completed"}:
            # These omit its subagents.
            transcript.totals = _counts(event.get("usage"))
            transcript.has_ended = True
        case {"type": "turn.failed", "error": {"message": str(message)}}:
            transcript.error = AgentError(message, is_of_request=True)
            transcript.reset_at_s = reset_time(message, datetime.now().astimezone())


def reset_time(message: str, now: datetime) -> float | None:
    """
    Return the Unix time at which Codex's usage limit resets, parsed from its error *message*.

    The message names only a minute, so the end of that minute is returned.
    """
    match = _RESET.search(message)
    if match is None:
        return None
    month, day, year, clock = match.groups()
    date = f"{year} {month} {day}" if year else f"{now:%Y %b %d}"
    with suppress(ValueError, OverflowError, OSError):
        moment = datetime.strptime(f"{date} {clock}", "%Y %b %d %I:%M %p").astimezone()
        return (moment + timedelta(minutes=1)).timestamp()
    return None


def _rollout(session: str) -> str:
    return f"*/*/*/rollout-*-{session}.jsonl*"


def _subagents(rollout: Path, session: str) -> Iterator[Path]:
    """Yield the files of the threads that descend from *session*, which are no older than it."""
    days = (day for day in rollout.parents[3].glob("*/*/*") if day >= rollout.parent)
    family = {session}
    for path in sorted(path for day in days for path in day.glob("rollout-*.jsonl")):
        with suppress(OSError, ValueError):
            thread, *ancestors = _lineage(path)
            if thread != session and family.intersection(ancestors):
                family.add(thread)
                yield path


@lru_cache(_ROLLOUTS_MAX)
def _lineage(rollout: Path) -> tuple[str, ...]:
    """Return a file's thread, its parent and its root. Raises ValueError until they are written."""
    with rollout.open("rb") as file:
        match parse_document(file.readline(LINE_BYTES_MAX)):
            case {"payload": {"id": str(thread)} as meta}:
                return thread, str(meta.get("parent_thread_id")), str(meta.get("session_id"))
    raise ValueError(rollout)


def _model(folder: Path, session: str) -> str | None:
    name = None
    for path in folder.glob(_rollout(session)):
        with path.open("rb") as file:
            for line in file:
                match parse_document(line) if b'"turn_context"' in line[:200] else None:
                    case {"payload": {"model": str(model)}}:
                        name = model
    return name


def _read_request(line: Mapping[str, Any]) -> Request | None:
    match line:
        case {"type": "turn_context", "payload": {"model": str(model)}}:
            return Request("", model=model)
        case {"payload": {"thread_settings": dict(settings)}}:
            return Request("", is_fast=settings.get("service_tier") in _FAST_TIERS, sets_tier=True)
        case {"payload": {"usage": usage, "thread_token_usage": totals}}:
            record = line["payload"]
            request = _request(
                f"{record.get('thread_id')} {record.get('response_id')}", usage, totals
            )
            model = record.get("model")
            return request._replace(model=model) if isinstance(model, str) else request
        case {"payload": {"info": {"last_token_usage": usage, "total_token_usage": totals}}}:
            # Older versions have only this form. It has no id, and forked threads repeat it.
            return _request("", usage, totals)._replace(is_echo=True, allowances=_allowances(line))
        case {"payload": {"rate_limits": dict()}}:
            return Request("", allowances=_allowances(line))
    return None


def _allowances(line: Mapping[str, Any]) -> tuple[Allowance, ...]:
    """
    Read the `rate_limits` of a `token_count` line, as Codex 0.183.0 writes it to its rollout.

    They repeat the headers `x-codex-primary-*` and `x-codex-secondary-*`. `codex exec --json` does
    not print them (codex issue 14728). Some plans have their week in the primary slot.
    """
    limits = line["payload"].get("rate_limits")
    if not isinstance(limits, dict):
        return ()
    family = limits.get("limit_name") or limits.get("limit_id")
    suffix = "" if limits.get("limit_id") in (None, "codex") else f"{_FAMILY_MARK}{family}"
    reported_s = 0.0
    with suppress(ValueError, OverflowError, OSError):
        reported_s = datetime.fromisoformat(str(line.get("timestamp"))).timestamp()
    windows = [
        Allowance(
            (_window_name(count(limits, slot, "window_minutes")) or slot) + suffix,
            used,
            number(limits, slot, "resets_at") or None,
            reported_s,
        )
        for slot in ("primary", "secondary")
        if (used := number(limits, slot, "used_percent")) is not None
    ]
    used_up = [it for it in windows if not it.left_percent]
    match limits.get("credits"):
        case {"has_credits": True} if used_up:
            last = max(used_up, key=lambda it: it.holds_until_s)
            windows.append(last._replace(name=INCLUDED_USAGE))
    return tuple(windows)


def _missing_allowances(reported: Sequence[Allowance], clock: Clock) -> list[Allowance]:
    """
    Ask for the general limit if a model's own has been *reported*.

    Of a response with both, Codex 0.183.0 records only the model's own.
    """
    if not any(_FAMILY_MARK in it.name for it in reported):
        return []
    question = _INITIALIZE + b'{"id":"limits","method":"account/rateLimits/read"}\n'
    try:
        output = run_errand(
            _APP_SERVER,
            stdin=question,
            answer=b'"id":"limits"',
            clock=clock,
            seconds_max=_LIMITS_S_MAX,
        )
    except OSError:
        return []
    for line in output.splitlines():
        match parse_document(line):
            case {"id": "limits", "result": {"rateLimits": dict(limits)}}:
                return [
                    Allowance(
                        _window_name(count(limits, slot, "windowDurationMins")) or slot,
                        used,
                        number(limits, slot, "resetsAt") or None,
                    )
                    for slot in ("primary", "secondary")
                    if (used := number(limits, slot, "usedPercent")) is not None
                ]
    return []


def _window_name(minutes: int) -> str | None:
    # A week may be given as 10,079 minutes.
    hours = round(minutes / 60)
    if hours >= 24 and hours % 24 == 0:
        return counted(hours // 24, "day")
    return counted(hours, "hour") if hours else None


def _request(name: str, usage: object, totals: object) -> Request:
    counts = _counts(usage)
    key = f"{name} {count(totals, 'total_tokens')} {counts.fresh} {counts.output}"
    return Request(key, counts, written=count(usage, "cache_write_input_tokens"))


def _counts(usage: object) -> Counts:
    # Its input includes the cached tokens, and its output the reasoning.
    cached = count(usage, "cached_input_tokens")
    return Counts(
        max(0, count(usage, "input_tokens") - cached), cached, count(usage, "output_tokens")
    )


def _lent(stored: Document) -> Document:
    tokens = stored.get("tokens")
    if not isinstance(tokens, dict):
        return stored
    return {**stored, "tokens": {**tokens, "refresh_token": ""}}


def _expiry_s(stored: Document) -> float | None:
    match stored:
        case {"tokens": {"access_token": str(token)}}:
            with suppress(IndexError, ValueError):
                return number(parse_document(urlsafe_b64decode(token.split(".")[1] + "==")), "exp")
    return None


def _lack(login: Login, passed: Mapping[str, str]) -> str | None:
    settings = user_settings(login)
    if "OPENAI_BASE_URL" in passed and not _gateways(login):
        return (
            "Codex does not read OPENAI_BASE_URL, and sends its requests to OpenAI; to use that "
            "gateway, set openai_base_url in its config.toml"
        )
    match provider_in(settings) or None:
        case {"env_key": str(key)} if key not in passed:
            return f"the sandbox has no {key}; export it, and: git config --add mesh.allowEnv {key}"
        case dict(provider) if not provider.get("requires_openai_auth"):
            return None
    is_in_keyring = settings.get("cli_auth_credentials_store") in ("keyring", "auto")
    if is_in_keyring and not login.text(".codex/auth.json") and "CODEX_API_KEY" not in passed:
        return (
            "the sandbox hides the keyring, where Codex keeps its login; export CODEX_API_KEY, or "
            'set cli_auth_credentials_store = "file" in its config.toml and run `codex login`'
        )
    return None


#: Reading the account makes its server renew an expiring token.
_READ_ACCOUNT: Final = (
    _INITIALIZE + b'{"id":"account","method":"account/read","params":{"refreshToken":false}}\n'
)
_LOGIN: Final = Login(
    ("api.openai.com", "auth.openai.com", "chatgpt.com"),
    ("OPENAI_*", "CODEX_API_KEY"),
    Credentials(
        ".codex/auth.json",
        _lent,
        Renewal(_APP_SERVER, _expiry_s, _READ_ACCOUNT, answer=b'"id":"account"'),
    ),
    below(".codex", "config.toml hooks.json AGENTS.md prompts rules"),
    (".codex", "CODEX_HOME"),
    lack=_lack,
    gateways=_gateways,
    # For its experiments and plugins.
    needless_hosts=("ab.chatgpt.com", "github.com", "api.github.com"),
)
PROFILE: Final = Profile(
    "codex",
    "write to its folder and the git data that a commit needs, run shell commands in its sandbox "
    "without network, and use the mesh's tools",
    _argv,
    _read_event,
    resume=lambda session: ["resume", session, "-"],
    missing_allowances=_missing_allowances,
    login=_LOGIN,
    conversation=Conversation(
        ".codex/sessions",
        r"[\d/]+rollout-[^/]+",
        _rollout,
        subagents=_subagents,
        model=_model,
        read_request=_read_request,
    ),
)
