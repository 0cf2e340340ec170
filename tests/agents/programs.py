"""How to point each real coding agent at the scripted model, and the steps that it understands."""

from __future__ import annotations

import json
from pathlib import Path

from tests.agents.billing import MODELS
from tests.agents.model import Reject, ToolCall

#: When the scripted quotas reset: 2033-05-18, 03:33:20 UTC.
RESET_AT_S = 2_000_000_000
RETRY_AFTER_S = 7_200
_WEEK_S = 7 * 86_400


def configure(agent: str, home: Path, url: str, *, is_subscriber: bool = False) -> dict[str, str]:
    """Write the agent's user settings into *home*, and return its environment."""
    match agent:
        case "claude":
            key = "CLAUDE_CODE_OAUTH_TOKEN" if is_subscriber else "ANTHROPIC_API_KEY"
            quiet = {"CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1"}
            return {"ANTHROPIC_BASE_URL": url, key: "dummy", **quiet}
        case "codex":
            _write(
                home / ".codex" / "config.toml",
                'model_provider = "scripted"\ncheck_for_update_on_startup = false\n'
                "[analytics]\nenabled = false\n[features]\nplugins = false\n"
                f'[model_providers.scripted]\nname = "scripted"\nbase_url = "{url}/v1"\n'
                'env_key = "OPENAI_API_KEY"\nwire_api = "responses"\n',
            )
            return {"OPENAI_API_KEY": "dummy"}
        case "gemini":
            settings = {
                "security": {"auth": {"selectedType": "gemini-api-key"}},
                "model": {"name": "gemini-2.5-pro"},
                "agents": {
                    "overrides": {"generalist": {"modelConfig": {"model": MODELS[agent][1]}}}
                },
                "privacy": {"usageStatisticsEnabled": False},
            }
            _write(home / ".gemini" / "settings.json", json.dumps(settings))
            return {"GOOGLE_GEMINI_BASE_URL": url, "GEMINI_API_KEY": "dummy"}
    provider = {"anthropic": {"options": {"baseURL": f"{url}/v1", "apiKey": "dummy"}}}
    settings = {"provider": provider, "model": "anthropic/claude-sonnet-4-6"}
    settings["small_model"] = f"anthropic/{MODELS[agent][1]}"
    settings["agent"] = {"general": {"model": f"anthropic/{MODELS[agent][1]}"}}
    _write(home / ".config" / "opencode" / "opencode.json", json.dumps(settings))
    off = ("AUTOUPDATE", "MODELS_FETCH", "DEFAULT_PLUGINS")
    return {**{f"OPENCODE_DISABLE_{name}": "1" for name in off}, "npm_config_offline": "true"}


def trust(agent: str, home: Path, folder: Path) -> None:
    """Accept the agent's question whether to trust the settings in *folder*."""
    if agent == "claude":
        projects = {str(folder): {"hasTrustDialogAccepted": True}}
        _write(home / ".claude.json", json.dumps({"projects": projects}))
    elif agent == "gemini":
        _write(home / ".gemini" / "trustedFolders.json", json.dumps({str(folder): "TRUST_FOLDER"}))


def _write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def edit(agent: str, path: Path, line: str) -> ToolCall:
    """Create a file with the agent's own editing tool."""
    if agent == "codex":
        patch = f"*** Begin Patch\n*** Add File: {path}\n+{line}\n*** End Patch"
        return ToolCall("exec", f"text(await tools.apply_patch({json.dumps(patch)}))")
    tool, key = {
        "claude": ("Write", "file_path"),
        "gemini": ("write_file", "file_path"),
        "opencode": ("write", "filePath"),
    }[agent]
    return ToolCall(tool, {key: str(path), "content": f"{line}\n"})


def shell(agent: str, command: str) -> ToolCall:
    """Run a command with the agent's own shell tool."""
    if agent == "codex":
        arguments = json.dumps({"cmd": command, "yield_time_ms": 30_000})
        pragma = '// @exec: {"yield_time_ms": 60000}'
        return ToolCall("exec", f"{pragma}\ntext(await tools.exec_command({arguments}))")
    tool = {"claude": "Bash", "gemini": "run_shell_command", "opencode": "bash"}[agent]
    return ToolCall(tool, {"command": command, "description": "Run it"})


def mesh_tool(agent: str, name: str, **arguments: object) -> ToolCall:
    """Call one of the mesh's MCP tools."""
    if agent == "codex":
        return ToolCall("exec", f"text(await tools.mcp__mesh__{name}({json.dumps(arguments)}))")
    prefix = {"claude": "mcp__mesh__", "gemini": "mcp_mesh_", "opencode": "mesh_"}[agent]
    return ToolCall(prefix + name, arguments)


def main_model(agent: str) -> str:
    """The value of `--model` for the first of the agent's `MODELS`."""
    return "anthropic/" * (agent == "opencode") + MODELS[agent][0]


def delegate(agent: str, name: str) -> list[ToolCall]:
    """Start a subagent on the second of the agent's `MODELS`, and wait for it."""
    model = MODELS[agent][1]
    job = {"description": name, "prompt": "Do a part."}
    match agent:
        case "claude":
            job |= {"model": model.split("-")[1], "run_in_background": False}
            return [ToolCall("Agent", {**job, "subagent_type": "general-purpose"})]
        case "codex":
            job = {"task_name": name, "message": "Do a part.", "model": model, "fork_turns": "all"}
            calls = {"spawn_agent": job, "wait_agent": {"timeout_ms": 200_000}}
            return [ToolCall(*call, "collaboration") for call in calls.items()]
        case "gemini":
            return [ToolCall("invoke_agent", {"agent_name": "generalist", "prompt": "Do a part."})]
    return [ToolCall("task", {**job, "subagent_type": "general"})]


def bad_key(agent: str) -> Reject:
    """The provider's response to an invalid key."""
    if agent == "gemini":
        message = "API key not valid. Please pass a valid API key."
        return Reject(
            400, {"error": {"code": 400, "message": message, "status": "INVALID_ARGUMENT"}}
        )
    error = {"type": "authentication_error", "message": "invalid x-api-key"}
    return Reject(401, {"type": "error", "error": error})


def quota(agent: str) -> Reject:
    """The provider's response when the allowance is used up."""
    if agent == "codex":
        return Reject(429, {"error": {"type": "usage_limit_reached", "resets_at": RESET_AT_S}})
    if agent == "gemini":
        violation = {"quotaId": "GenerateRequestsPerDayPerProjectPerModel"}
        detail = {"@type": "type.googleapis.com/google.rpc.QuotaFailure", "violations": [violation]}
        error = {"code": 429, "message": "You exceeded your current quota.", "details": [detail]}
        return Reject(429, {"error": {**error, "status": "RESOURCE_EXHAUSTED"}})
    body = {"type": "error", "error": {"type": "rate_limit_error", "message": "Limit reached"}}
    if agent == "opencode":
        return Reject(429, body, {"retry-after": str(RETRY_AFTER_S)})
    limit = {"status": "rejected", "reset": str(RESET_AT_S), "representative-claim": "five_hour"}
    return Reject(429, body, {f"anthropic-ratelimit-unified-{k}": v for k, v in limit.items()})


def allowance_headers(used_percent, reset_s):
    """Return what both providers add to a subscriber's response. The week is far from used up."""
    anthropic = {
        "status": "allowed",
        "representative-claim": "five_hour",
        "reset": reset_s,
        "5h-utilization": used_percent / 100,
        "5h-reset": reset_s,
        "7d-utilization": 0.3,
        "7d-reset": reset_s + _WEEK_S,
    }
    openai = {
        "primary-used-percent": used_percent,
        "primary-window-minutes": 300,
        "primary-reset-at": reset_s,
        "secondary-used-percent": 30,
        "secondary-window-minutes": _WEEK_S // 60,
        "secondary-reset-at": reset_s + _WEEK_S,
    }
    return {
        **{f"anthropic-ratelimit-unified-{key}": str(it) for key, it in anthropic.items()},
        **{f"x-codex-{key}": str(it) for key, it in openai.items()},
    }


def overflow(agent: str) -> Reject:
    """The provider's response to a conversation that exceeds the model's context."""
    if agent == "codex":
        message = "Your input exceeds the context window of this model."
        error = {"type": "invalid_request_error", "code": "context_length_exceeded"}
        return Reject(400, {"error": {**error, "message": message}})
    if agent == "gemini":
        message = "The input token count (1404290) exceeds the maximum number of tokens allowed."
        return Reject(
            400, {"error": {"code": 400, "message": message, "status": "INVALID_ARGUMENT"}}
        )
    message = "prompt is too long: 240429 tokens > 200000 maximum"
    error = {"type": "invalid_request_error", "message": message}
    return Reject(400, {"type": "error", "error": error})


def unknown_model(agent: str) -> Reject:
    """The provider's response when the model does not exist, or has been retired."""
    if agent == "codex":
        message = "The model `old` does not exist or you do not have access to it."
        return Reject(404, {"error": {"code": "model_not_found", "message": message}})
    if agent == "gemini":
        message = "models/old is not found for API version v1beta."
        return Reject(404, {"error": {"code": 404, "message": message, "status": "NOT_FOUND"}})
    error = {"type": "not_found_error", "message": "model: old"}
    return Reject(404, {"type": "error", "error": error})


def refusal() -> Reject:
    """A response whose status and words give no known reason."""
    error = {"type": "invalid_request_error", "code": 400, "message": "Come back tomorrow."}
    return Reject(400, {"type": "error", "error": error})
