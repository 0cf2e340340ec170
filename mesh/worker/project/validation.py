"""The rules for texts in a project file. Each raises UsageError, with a hint."""

from __future__ import annotations

import re
from difflib import get_close_matches
from fnmatch import fnmatchcase
from pathlib import PurePosixPath
from typing import Final

from mesh.core.errors import UsageError

#: What `git check-ref-format` refuses, and what git could take for something else.
_NO_NAME: Final = re.compile(
    r"^([-+/.]|refs/|HEAD$|@$)|[\s~^:?*\[\\]|\.\.|//|/\.|@\{|\.lock(/|$)|[/.]$"
)
_LABEL_BYTES_MAX: Final = 200
#: Besides those of the logins: what chooses an agent's program, settings or connection.
_RESERVED: Final = (
    *("MESH_*", "PATH", "HOME", "PWD", "SHELL", "TMPDIR", "XDG_*", "GIT_*", "BASH_ENV", "ZDOTDIR"),
    *("LD_*", "DYLD_*", "NODE_OPTIONS", "BUN_OPTIONS", "NODE_TLS_*", "CLAUDE*", "CODEX_*"),
    *("*HTTP_PROXY", "*HTTPS_PROXY", "ALL_PROXY", "NO_PROXY", "NODE_USE_ENV_PROXY"),
    *("JAVA_TOOL_OPTIONS", "CODE_ASSIST_*", "GOOGLE_VERTEX_*"),
)


def git_name(text: str) -> None:
    if _NO_NAME.search(text):
        raise UsageError(
            f"{text!r:.60} is not a name that git allows", hint="use one such as main or origin"
        )


def inner_path(text: str) -> None:
    path = PurePosixPath(text)
    if path.is_absolute() or text.startswith("~") or {"..", ".git"} & set(path.parts):
        raise UsageError(
            f"{text!r:.60} is not among the repository's files",
            hint="write it relative to the repository's root",
        )


def label(text: str) -> None:
    if "," in text or not text.strip() or len(text.encode()) > _LABEL_BYTES_MAX:
        raise UsageError(f"{text!r:.60} is not one label", hint="name one label, without a comma")


def model(text: str) -> None:
    if text.startswith("-"):
        raise UsageError(f"{text!r:.60} is not a model's name", hint="write it as --model takes it")


def host(text: str) -> None:
    from mesh.worker.sandbox.hosts import Host  # noqa: PLC0415 - few commands read the file
    from mesh.worker.sandbox.registries import SETS  # noqa: PLC0415 - as above

    if text.lower() not in SETS and Host.parse(text) is None:
        near = get_close_matches(text.lower(), SETS, n=1)
        raise UsageError(
            f"{text!r:.60} is not a host",
            hint=f"did you mean {near[0]}?"
            if near
            else f"use HOST, HOST:PORT or *.DOMAIN, without a scheme; or {', '.join(SETS)}",
        )


def variable(text: str) -> None:
    from mesh.worker.sandbox.policy import require_variable  # noqa: PLC0415 - as above

    require_variable(text, "it")


def assignment(text: str) -> None:
    from mesh.worker.agents.driver import PROFILES  # noqa: PLC0415 - as above
    from mesh.worker.sandbox.toolchains import CERTIFICATES  # noqa: PLC0415 - as above

    name, has_value, _ = text.partition("=")
    if not (has_value and re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", name)):
        raise UsageError(
            f"{name!r:.60} is not a variable with a value",
            hint='write NAME = "VALUE" under [env], or: git config --add mesh.env NAME=VALUE',
        )
    logins = (pattern for profile in PROFILES.values() for pattern in profile.login.variables)
    if any(fnmatchcase(name.upper(), pattern) for pattern in (*_RESERVED, *CERTIFICATES, *logins)):
        raise UsageError(
            f"{name:.60} would also change the agent or its connection",
            hint=f'set it for one command instead: check = "{name:.60}=VALUE COMMAND"',
        )
