"""What a coding agent needs in a sandbox. Each agent's `Profile` has its `Login`."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from attrs import frozen

from mesh.worker.file_secrets import without_forge_tokens
from mesh.worker.sandbox.hosts import Host, parse_rules

_URL_VARIABLE: Final = re.compile(
    r"(ANTHROPIC(_BEDROCK|_VERTEX|_FOUNDRY)?|OPENAI|GOOGLE_GEMINI|GOOGLE_VERTEX)_BASE_URL"
)

Document = dict[str, Any]


@frozen
class Renewal:
    """
    How the agent's own program renews a stored login, without a request to the model.

    Attributes:
        expiry_s: Returns when a login's access token expires, in Unix seconds; None if it has none.
        answer: For a program that serves requests: the output after which *stdin* may be closed.
        version_min: An older program would lose the login.
    """

    argv: tuple[str, ...]
    expiry_s: Callable[[Document], float | None]
    stdin: bytes = b""
    answer: bytes = b""
    version_min: str = ""


@frozen
class Credentials:
    """
    A login that the agent stores as JSON in the file *name*, relative to the user's home.

    Attributes:
        lent: Returns the part that a confined agent gets: nothing that works only once.
        keychain: The service under which macOS keeps it instead.
    """

    name: str
    lent: Callable[[Document], Document] = dict
    renewal: Renewal | None = None
    keychain: str = ""


def urls_in(variables: Mapping[str, object], login: Login) -> list[str]:
    """Return the URLs in those of the agent's *variables* that are named like `*_BASE_URL`."""
    prefixes = tuple(pattern.rstrip("*") for pattern in login.variables)
    return [
        str(url)
        for name, url in variables.items()
        if _URL_VARIABLE.fullmatch(name) and name.startswith(prefixes)
    ]


@frozen
class Login:
    """
    The needs of one agent. Paths are relative to the user's home.

    Attributes:
        variables: Patterns for the names of environment variables.
        settings: Files and folders of which the agent cannot change the original. The rest of its
            folder, such as the transcripts of the user's own sessions, stays hidden.
        folder: The agent's folder, and the variable with which users move it.
        excerpts: JSON files of which the agent gets only the named keys.
        lack: Given this login and the variables that are passed, returns what the agent will miss
            in a sandbox, with the remedy; None if nothing.
        fixed: Variables to set, which turn off the account's connected apps.
        gateways: Given this login, returns the URLs to which the agent sends its requests instead.
        needless_hosts: The agent tries these by itself, and works without them.
    """

    hosts: tuple[str, ...] = ()
    variables: tuple[str, ...] = ()
    credentials: Credentials | None = None
    settings: tuple[str, ...] = ()
    folder: tuple[str, str] = ("", "")
    excerpts: tuple[tuple[str, tuple[str, ...]], ...] = ()
    lack: Callable[[Login, Mapping[str, str]], str | None] = lambda *_: None
    fixed: tuple[tuple[str, str], ...] = ()
    gateways: Callable[[Login], Iterable[str]] = lambda login: urls_in(os.environ, login)
    needless_hosts: tuple[str, ...] = ()

    def rules(self) -> tuple[Host, ...]:
        """Return the model's hosts, including those of its gateways."""
        named = []
        for url in self.gateways(self):
            with suppress(ValueError):
                named.append(Host.parse(urlsplit(url).netloc.rpartition("@")[2]))
        return (*parse_rules(self.hosts), *filter(None, named))

    def source(self, name: str) -> Path:
        """Return where the file that the agent sees as `~/NAME` is on this machine."""
        folder, variable = self.folder
        if (moved := os.environ.get(variable)) and name.startswith(folder):
            return Path(moved) / name.removeprefix(f"{folder}/")
        return Path.home() / name

    def text(self, name: str) -> str:
        """Return the contents of `~/NAME`; empty if it is unreadable."""
        with suppress(OSError):
            return self.source(name).read_text(encoding="utf-8-sig", errors="replace")
        return ""

    def copy_settings(self, home: Path) -> None:
        """Copy the agent's settings files into its private *home*, without forge tokens."""
        for name in self.settings:
            if self.source(name).is_file():
                (home / name).parent.mkdir(parents=True, exist_ok=True)
                (home / name).write_bytes(without_forge_tokens(self.source(name).read_bytes()))
        for name, keys in self.excerpts:
            if document := parse_document(self.text(name)):
                excerpt = {key: document[key] for key in keys if key in document}
                (home / name).write_text(json.dumps(excerpt))


def parse_document(text: str | bytes) -> Document | None:
    """Return the JSON object in *text*; None for anything else."""
    with suppress(ValueError, RecursionError):
        if isinstance(document := json.loads(text), dict):
            return document
    return None


def below(folder: str, names: str) -> tuple[str, ...]:
    return tuple(f"{folder}/{name}" for name in names.split())
