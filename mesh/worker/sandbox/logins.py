"""What each coding agent needs in a sandbox: its model's hosts, its login and its settings."""

from __future__ import annotations

import json
import os
import re
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from attrs import frozen

from mesh.worker.sandbox.hosts import Host, parse_rules

_URL_VARIABLE: Final = re.compile(r"(ANTHROPIC|OPENAI|GOOGLE_GEMINI|GOOGLE_VERTEX)_BASE_URL")


@frozen
class Login:
    """
    The needs of one agent. Paths are relative to the user's home.

    Attributes:
        variables: Patterns for the names of environment variables.
        credentials: Files that are shared and writable. A copy would log the user out when a token
            is renewed.
        settings: Files and folders of which the agent cannot change the original. The rest of its
            folder, such as the transcripts of the user's own sessions, stays hidden.
        folder: The agent's folder, and the variable with which users move it.
        excerpts: JSON files of which the agent gets only the named keys.
    """

    hosts: tuple[str, ...] = ()
    variables: tuple[str, ...] = ()
    credentials: tuple[str, ...] = ()
    settings: tuple[str, ...] = ()
    folder: tuple[str, str] = ("", "")
    excerpts: tuple[tuple[str, tuple[str, ...]], ...] = ()

    def rules(self) -> tuple[Host, ...]:
        """Return the model's hosts, including any that a variable such as `*_BASE_URL` names."""
        prefixes = tuple(pattern.rstrip("*") for pattern in self.variables)
        named = [
            Host.parse(urlsplit(url).netloc.rpartition("@")[2])
            for name, url in os.environ.items()
            if _URL_VARIABLE.fullmatch(name) and name.startswith(prefixes)
        ]
        return (*parse_rules(self.hosts), *filter(None, named))

    def source(self, name: str) -> Path:
        """Return where the file that the agent sees as `~/NAME` is on this machine."""
        folder, variable = self.folder
        if (moved := os.environ.get(variable)) and name.startswith(folder):
            return Path(moved) / name.removeprefix(f"{folder}/")
        return Path.home() / name

    def copy_settings(self, home: Path) -> None:
        """Copy the agent's settings files into its private *home*."""
        for name in self.settings:
            if self.source(name).is_file():
                (home / name).parent.mkdir(parents=True, exist_ok=True)
                shutil.copyfile(self.source(name), home / name)
        for name, keys in self.excerpts:
            with suppress(OSError, ValueError, TypeError):
                document = json.loads(self.source(name).read_bytes())
                excerpt = {key: document[key] for key in keys if key in document}
                (home / name).write_text(json.dumps(excerpt))


def _below(folder: str, names: str) -> tuple[str, ...]:
    return tuple(f"{folder}/{name}" for name in names.split())


LOGINS: Final = {
    "claude": Login(
        ("api.anthropic.com", "console.anthropic.com", "platform.claude.com"),
        ("ANTHROPIC_*", "CLAUDE_CODE_*", "DISABLE_*", "MAX_THINKING_TOKENS", "BASH_*_TIMEOUT_MS"),
        (".claude/.credentials.json",),
        _below(".claude", "settings.json CLAUDE.md agents commands hooks rules skills"),
        (".claude", "CLAUDE_CONFIG_DIR"),
        ((".claude.json", ("primaryApiKey", "oauthAccount")),),
    ),
    "codex": Login(
        ("api.openai.com", "auth.openai.com", "chatgpt.com"),
        ("OPENAI_*", "CODEX_API_KEY"),
        (".codex/auth.json",),
        _below(".codex", "config.toml hooks.json AGENTS.md prompts rules"),
        (".codex", "CODEX_HOME"),
    ),
    "gemini": Login(
        tuple(
            f"{name}.googleapis.com" for name in ("generativelanguage", "cloudcode-pa", "oauth2")
        ),
        ("GEMINI_*", "GOOGLE_API_KEY", "GOOGLE_GEMINI_*", "GOOGLE_GENAI_*", "GOOGLE_CLOUD_PROJECT"),
        (".gemini/oauth_creds.json",),
        _below(".gemini", "settings.json trustedFolders.json google_accounts.json GEMINI.md .env")
        + _below(".gemini", "commands skills"),
    ),
    "opencode": Login(
        (
            *("opencode.ai", "models.dev", "api.anthropic.com", "api.openai.com"),
            *("generativelanguage.googleapis.com", "openrouter.ai"),
        ),
        ("OPENCODE_*", "ANTHROPIC_*", "OPENAI_*", "OPENROUTER_*", "GOOGLE_GENERATIVE_AI_API_KEY"),
        (".local/share/opencode/auth.json",),
        _below(
            ".config/opencode", "opencode.json opencode.jsonc AGENTS.md agents commands plugins"
        ),
    ),
}
