"""Finding the forge of a git remote, and this machine's token for it."""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final
from urllib.parse import unquote, urlsplit

from attrs import frozen

from mesh.core.errors import UsageError
from mesh.observe import masking
from mesh.worker.clock import SYSTEM, Clock
from mesh.worker.forge.gitea import Gitea
from mesh.worker.forge.github import GitHub
from mesh.worker.forge.http import Http
from mesh.worker.forge.protocol import Forge, ForgeDown, ForgeRefused, TokenRefused

#: The environment variables that may hold a token.
TOKEN_VARIABLES: Final = (*GitHub.token_variables, *Gitea.token_variables)
_SCP_LIKE: Final = re.compile(r"(?:[^@/:]+@)?([^@/:]+):(?!//)(.*)")
_NAME: Final = re.compile(r"(?!\.+$)[\w.-]+", re.ASCII)
_HINT: Final = "name the repository's web page: --forge-url https://HOST/OWNER/NAME"
_COMMAND_S_MAX: Final = 20.0
_TOKEN: Final = re.compile("[!-~]+")


@frozen
class Location:
    """The address of a forge's web pages, and a repository there as `OWNER/NAME`."""

    site: str
    slug: str

    @classmethod
    def parse(cls, url: str) -> Location:
        """Read a repository's web address, or its address for git. Raises UsageError."""
        if scp := _SCP_LIKE.fullmatch(url := url.strip()):
            url = f"ssh://{scp[1]}/{scp[2]}"
        with suppress(ValueError):
            parts = urlsplit(url)
            *folders, owner, name = unquote(parts.path).strip("/").removesuffix(".git").split("/")
            host = parts.hostname or ""
            host = "github.com" if host in {"ssh.github.com", "www.github.com"} else host
            site = f"https://[{host}]" if ":" in host else f"https://{host}"
            if parts.scheme in {"http", "https"} and host != "github.com":
                port = f":{parts.port}" if parts.port else ""
                site = "/".join((f"{parts.scheme}{site.removeprefix('https')}{port}", *folders))
            is_remote = host and parts.scheme in {"http", "https", "ssh", "git", "git+ssh"}
            if is_remote and all(map(_NAME.fullmatch, (*folders, owner, name))):
                return cls(site, f"{owner}/{name}")
        shown = re.sub("//.*@", "//", url)
        raise UsageError(
            f"{shown!r:.100} is not the address of a repository on a forge", hint=_HINT
        )

    @classmethod
    def of_remote(cls, url: str) -> Location:
        """Read a git remote's address, whose host may be an alias in the user's SSH settings."""
        location = cls.parse(url)
        if url.startswith(("http:", "https:")) or location.is_hosted_by_github:
            return location
        # The alias as it was typed, since SSH matches it with its case.
        typed = re.search(re.escape(location.host), url, re.IGNORECASE)
        settings = _output("ssh", "-G", "--", typed[0] if typed else location.host)
        if not (named := re.search(r"(?m)^hostname ([\w.-]+)$", settings)):
            return location
        real = cls.parse(f"ssh://{named[1]}/{location.slug}")
        # A server's full name often stands for an address that serves only SSH.
        return real if real.is_hosted_by_github or "." not in location.host else location

    @property
    def host(self) -> str:
        return urlsplit(self.site).netloc

    @property
    def is_hosted_by_github(self) -> bool:
        return self.host == "github.com" or self.host.endswith(".ghe.com")


def _output(*command: str) -> str:
    """Return what *command* prints; nothing if it fails."""
    with suppress(OSError, ValueError, subprocess.SubprocessError):
        return subprocess.run(  # noqa: S603
            command, input="", capture_output=True, text=True, timeout=_COMMAND_S_MAX, check=True
        ).stdout
    return ""


def printed_token(command: str) -> str:
    """Return the token that the shell *command* prints."""
    if not _TOKEN.fullmatch(token := _output("/bin/sh", "-c", command).strip()):
        raise TokenRefused(
            "the command in the git setting mesh.forgeTokenCommand printed no token",
            hint=f"make it print only the token, and exit with 0 within {_COMMAND_S_MAX:.0f} s",
        )
    # A command that started earlier may still print an earlier token.
    masking.WITHHELD[f"FORGE_TOKEN_{len(masking.WITHHELD)}"] = token
    return token


def find_tokens(location: Location, environment: Mapping[str, str]) -> dict[str, str]:
    """Return the tokens that may be for *location*, by variable. `gh` is asked if there is none."""
    names = GitHub.hosted_token_variables if location.is_hosted_by_github else TOKEN_VARIABLES
    tokens = {name: token for name in names if (token := environment.get(name, "").strip())}
    if not tokens and (program := shutil.which("gh")):
        found = _output(program, "auth", "token", "--hostname", location.host).split()[:1]
        tokens = dict(zip(GitHub.hosted_token_variables, found, strict=False))
    for name, token in tokens.items():
        if not _TOKEN.fullmatch(token):
            raise UsageError(
                f"{name} has spaces or characters that no token has", hint="copy the token again"
            )
    return tokens


def token_of_gh(location: Location) -> str:
    """Return the token of the present `gh` login, which replaces that of an earlier one."""
    for token in find_tokens(location, {}).values():
        masking.WITHHELD[f"FORGE_TOKEN_{len(masking.WITHHELD)}"] = token
        return token
    raise TokenRefused(f"gh has no login for {location.host}", hint="log in: gh auth login")


def connect(
    location: Location,
    tokens: Mapping[str, str],
    clock: Clock = SYSTEM,
    renew: Callable[[], str] | None = None,
) -> Forge:
    """Ask the server what it is, without a token; return its adapter with that kind's token."""
    adapter = _adapter(location, tokens, clock)
    adapter.http.renew = renew
    return adapter


def _adapter(location: Location, tokens: Mapping[str, str], clock: Clock) -> GitHub | Gitea:
    def token(names: tuple[str, ...], kind: str) -> str:
        for name in filter(tokens.__contains__, names):
            return tokens[name]
        raise TokenRefused(
            f"{location.host} is a {kind} server, and this command has no token for it",
            hint=f"restart it with {names[0]} set",
        )

    site = location.site
    slug = location.slug
    if location.is_hosted_by_github:
        return GitHub.at(
            f"https://api.{location.host}",
            slug,
            token(GitHub.hosted_token_variables, "GitHub"),
            clock,
        )
    try:
        answer = Http(site, clock=clock).exchange("GET", "/api/v1/version")
    except ForgeDown as error:
        raise ForgeDown(error.message, hint=f"if that is not the forge, {_HINT}") from None
    if "X-GitHub-Request-Id" not in answer.headers:
        is_json = answer.headers.get_content_type() == "application/json"
        if is_json and answer.status in {200, 401, 403}:
            return Gitea.at(
                f"{site}/api/v1", slug, token(Gitea.token_variables, "Gitea or Forgejo"), clock
            )
        if answer.status < 500 and answer.status != 429:
            answer = Http(site, clock=clock).exchange("GET", "/api/v3/meta")
    if "X-GitHub-Request-Id" in answer.headers:
        return GitHub.at(
            f"{site}/api/v3", slug, token(GitHub.token_variables, "GitHub Enterprise"), clock
        )
    if answer.status >= 500 or answer.status == 429:
        raise ForgeDown(f"{location.host} answered with {answer.status}", hint="it is tried again")
    raise ForgeRefused(
        f"{site} is not a GitHub, Gitea or Forgejo server", status=answer.status, hint=_HINT
    )
