"""
Which login or key pays for an agent's runs, by each vendor's documented order of precedence.

This reads the user's own settings. Those of a project or an administrator can still override them.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from mesh.worker import confinement
from mesh.worker.agents.codex import provider_in, user_settings
from mesh.worker.agents.gemini import auth_type
from mesh.worker.agents.transcript import Profile
from mesh.worker.git.clones.project_values import STATE_FILE
from mesh.worker.sandbox.layout import Layout
from mesh.worker.sandbox.lender import stored_login
from mesh.worker.sandbox.logins import Document, Login, parse_document

_KEY: Final = "ANTHROPIC_API_KEY"
#: Claude Code records its user's answer about a key under the key's end.
_KEY_END: Final = slice(-20, None)
#: For each agent, its vendor's own way for scripts, and its terms.
_FOR_SCRIPTS: Final = {
    "claude": (
        "run `claude setup-token` and export CLAUDE_CODE_OAUTH_TOKEN, or use an API key",
        "https://code.claude.com/docs/en/legal-and-compliance",
    ),
    "codex": ("export CODEX_API_KEY", "https://openai.com/policies/terms-of-use"),
    "gemini": (
        "export GEMINI_API_KEY and choose it with /auth, as a personal account must",
        "https://geminicli.com/docs/resources/tos-privacy",
    ),
    "opencode": ("use an API key", "https://opencode.ai/docs/providers"),
}


class _Payer(NamedTuple):
    name: str
    is_stored_subscription: bool = False


_TOKEN: Final = "CLAUDE_CODE_OAUTH_TOKEN"  # noqa: S105 - a name
_TOKEN_PAYER: Final = _Payer(f"the subscription of {_TOKEN}")


def declined(profile: Profile, folder: Path) -> dict[str, None]:
    """Return the variables to unset for an agent whose worker runs in *folder*."""
    if profile.name != "claude" or not _is_declined(profile.login, os.environ.get(_KEY, "")):
        return {}
    layout = Layout.of(folder)
    is_set_up = layout is not None and (layout.common / STATE_FILE).exists()
    others = {**os.environ, _KEY: ""}
    has_login = any(_claude(profile.login, stored_login(profile.login), others))
    return {_KEY: None} if is_set_up and has_login else {}


def who_pays(profile: Profile, folder: Path) -> list[str]:
    """Return a sentence that names the login or key, and any advice. Empty for a custom agent."""
    if (name := profile.name) not in _READERS:
        return []
    payer = _payer(profile, folder)
    instead = f", and not {_KEY}, which you declined" if declined(profile, folder) else ""
    lines = [f"{name} uses {payer.name}{instead}"]
    if payer.is_stored_subscription:
        way, terms = _FOR_SCRIPTS[name]
        if confinement.is_confined():
            way += "; otherwise each sandbox gets a copy of your login's token"
        lines.append(f"for unattended runs, {way}. The terms: {terms}")
    return lines


def reports_allowances(profile: Profile, folder: Path) -> bool:
    """Whether a subscription pays, and the agent says how much of it is used."""
    if profile.name not in {"claude", "codex"}:
        return False
    payer = _payer(profile, folder)
    return payer.is_stored_subscription or payer == _TOKEN_PAYER


def login_key(profile: Profile, folder: Path) -> str:
    """Return a name for the agent's login, which changes with the account and holds no secret."""
    if profile.name not in _READERS:
        return profile.name
    payer = _payer(profile, folder)
    tokens = stored_login(profile.login).get("tokens")
    account = tokens.get("account_id") if isinstance(tokens, dict) else None
    token = os.environ.get(_TOKEN) if payer == _TOKEN_PAYER else None
    digest = hashlib.sha256(ascii((payer.name, account, token)).encode()).hexdigest()
    return f"{profile.name}-{digest[:12]}"


def _payer(profile: Profile, folder: Path) -> _Payer:
    unset = declined(profile, folder)
    variables = {key: value for key, value in os.environ.items() if key not in unset}
    found = _READERS[profile.name](profile.login, stored_login(profile.login), variables)
    return next(found, _Payer("the login in its own settings, if it has one"))


def _keys(variables: Mapping[str, object], *names: str) -> Iterator[_Payer]:
    return (_Payer(f"the API key in {name}") for name in names if variables.get(name))


def _is_declined(login: Login, key: str) -> bool:
    match parse_document(login.text(".claude.json")) if key else None:
        case {"customApiKeyResponses": {"rejected": list(ends)} as answers}:
            end = key.strip()[_KEY_END]
            return end in ends and end not in str(answers.get("approved"))
    return False


def _claude(login: Login, stored: Document, variables: Mapping[str, str]) -> Iterator[_Payer]:
    settings = parse_document(login.text(".claude/settings.json")) or {}
    variables = {**variables, **(own if isinstance(own := settings.get("env"), dict) else {})}
    for cloud in ("Bedrock", "Vertex", "Foundry"):
        if str(variables.get(f"CLAUDE_CODE_USE_{cloud.upper()}")).lower() in {"1", "true"}:
            yield _Payer(f"your {cloud} account")
    yield from _keys(variables, "ANTHROPIC_AUTH_TOKEN")
    if _is_declined(login, str(variables.get(_KEY) or "")):
        yield _Payer(f"the API key in {_KEY}, although you declined it; unset it to use a login")
    yield from _keys(variables, _KEY)
    if settings.get("apiKeyHelper"):
        yield _Payer("the API key from its apiKeyHelper")
    if variables.get(_TOKEN):
        yield _TOKEN_PAYER
    account = parse_document(login.text(".claude.json")) or {}
    match stored.get("claudeAiOauth"), account:
        case {"accessToken": _}, {"oauthAccount": {"emailAddress": str(address)}}:
            yield _Payer(f"the subscription of {address}", is_stored_subscription=True)
        case {"accessToken": _}, _:
            yield _Payer("your subscription", is_stored_subscription=True)
        case _, {"primaryApiKey": str()}:
            yield _Payer("the API key of your Console login")


def _codex(login: Login, stored: Document, variables: Mapping[str, str]) -> Iterator[_Payer]:
    settings = user_settings(login)
    if provider := provider_in(settings):
        yield from _keys(variables, str(provider.get("env_key", "")))
        if not provider.get("requires_openai_auth"):
            yield _Payer(f"the provider {settings['model_provider']} of its config.toml")
    yield from _keys(variables, "CODEX_API_KEY")
    if stored.get("OPENAI_API_KEY") and stored.get("auth_mode") != "chatgpt":
        yield _Payer("the API key of `codex login`")
    if stored.get("tokens"):
        yield _Payer("your ChatGPT subscription", is_stored_subscription=True)


def _gemini(login: Login, _stored: Document, variables: Mapping[str, str]) -> Iterator[_Payer]:
    match auth_type(login):
        case "oauth-personal":
            yield _Payer("your Google login", is_stored_subscription=True)
        case "vertex-ai":
            yield _Payer("your Vertex account")
    yield from _keys(variables, "GEMINI_API_KEY", "GOOGLE_API_KEY")


def _opencode(login: Login, stored: Document, variables: Mapping[str, str]) -> Iterator[_Payer]:
    prefixes = tuple(pattern.rstrip("*") for pattern in login.variables)
    keys = sorted(it for it in variables if it.startswith(prefixes) and it.endswith("_API_KEY"))
    if names := [*(f"its login to {name}" for name in stored), *keys]:
        has_token = any(isinstance(it, dict) and "refresh" in it for it in stored.values())
        yield _Payer(f"{' or '.join(names)}, depending on the model", has_token)


_READERS: Final[dict[str, Callable[[Login, Document, Mapping[str, str]], Iterator[_Payer]]]] = {
    "claude": _claude,
    "codex": _codex,
    "gemini": _gemini,
    "opencode": _opencode,
}
