"""Turning the words after `mesh service install` into the definition of a service."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from cli.commands.landing import land
from cli.commands.work import work
from cli.daemon.worker_service import Definition, ServiceFiles
from mesh.core.errors import Conflict, UsageError

#: A service manager gives no useful value for these, and they hold no secret.
_KEPT: Final = ("PATH", "LANG", "LC_ALL")
#: Options that make no sense in a command that is started again and again.
_ONE_OFF: Final = ("--until-empty", "--dry-run", "--take-over", "--home")
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,63}")
_LOGIN: Final = re.compile(
    r"(ANTHROPIC|CLAUDE_CODE|OPENAI|CODEX|GEMINI|GH|GITHUB|GITEA|FORGEJO)_\w*(KEY|TOKEN)"
)


def define_service(words: Sequence[str], variables: Sequence[str]) -> Definition:
    """Validate the command *words*, and save the *variables* of this environment with it."""
    name, *rest = words
    command = {"work": work, "land": land}.get(name)
    if command is None:
        raise UsageError(
            f"a service can run `work` or `land`, not {name!r:.60}",
            hint="for example: mesh service install work --agent claude --land main",
        )
    options = rest[: rest.index("--")] if "--" in rest else rest
    for option in set(_ONE_OFF).intersection(word.partition("=")[0] for word in options):
        raise UsageError(
            f"a service cannot run `mesh {name}` with {option}",
            hint=f"put {option} before `service`" if option == "--home" else f"leave out {option}",
        )
    command.make_context(name, list(rest), click.get_current_context()).close()
    for variable in variables:
        if variable not in os.environ:
            raise UsageError(
                f"the variable {variable.partition('=')[0]!r:.60} is not set, or --env has a value",
                hint="export the variable, and pass only its name",
            )
    kept = {name: os.environ[name] for name in (*_KEPT, *variables) if name in os.environ}
    return Definition(
        str(Path.cwd()), [name, *(["--watch"] if command is land else []), *rest], kept
    )


def files_for(home: Path, definition: Definition, name: str | None) -> ServiceFiles:
    """Choose the service's name, by default from its command and folder, as in `work-shop`."""
    if name is not None:
        return named(home, name)
    folder = re.sub(r"[^A-Za-z0-9_]+", "-", Path(definition.folder).name)[:40]
    files = ServiceFiles(home, f"{definition.arguments[0]}-{folder}".rstrip("-"))
    if files.path("json").exists() and (other := files.load().folder) != definition.folder:
        raise Conflict(
            f"the service {files.name} already runs in {other}", hint="name this one: --name NAME"
        )
    return files


def named(home: Path, name: str) -> ServiceFiles:
    if not _NAME.fullmatch(name):
        raise UsageError(
            f"{name!r:.80} is not a valid name for a service",
            hint="use up to 64 letters, digits, - and _",
        )
    return ServiceFiles(home, name)


def missing_logins(definition: Definition) -> list[str]:
    """Return the variables of this environment that hold a login, and that the service lacks."""
    return sorted(set(filter(_LOGIN.fullmatch, os.environ)) - set(definition.environment))
