"""A sandbox's policy. It comes from this clone's settings, never from the mesh."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping, Sequence
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from attrs import evolve, field, frozen

from mesh.core.errors import UsageError
from mesh.worker.forge.discovery import TOKEN_VARIABLES
from mesh.worker.sandbox.hosts import Host, parse_rules
from mesh.worker.sandbox.logins import Login
from mesh.worker.sandbox.registries import SETS, Registry, registries_in
from mesh.worker.sandbox.toolchains import CERTIFICATES, VARIABLES

_VARIABLES: Final = (
    *("PATH", "HOME", "USER", "LOGNAME", "SHELL", "TERM", "TZ", "CI", "NO_COLOR"),
    *("LANG", "LANGUAGE", "LC_*", "GIT_AUTHOR_*", "GIT_COMMITTER_*"),
    *("MESH_SESSION", "MESH_TASK_*", "MESH_ROLE", "MESH_MODEL", "MESH_INPUT_FILE"),
    *(*CERTIFICATES, *VARIABLES),
)
#: The worker pushes and talks to the forge. No setting passes these on.
WITHHELD: Final = (*TOKEN_VARIABLES, "SSH_AUTH_SOCK")
_PATTERN: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_*]*")


@frozen
class Policy:
    """
    What confined commands may use. Only a task's command gets *login* and *scripts*.

    A fallback agent gets its login from *other_logins* instead.
    """

    hosts: tuple[Host, ...] = ()
    variables: tuple[str, ...] = ()
    readable: tuple[Path, ...] = ()
    writable: tuple[Path, ...] = ()
    login: Login = field(factory=Login)
    scripts: tuple[Path, ...] = ()
    registries: tuple[Registry, ...] = ()
    other_logins: Mapping[str, Login] = field(factory=dict)

    @classmethod
    def read(cls, setting: Callable[[str], Sequence[str]], top: Path, login: Login) -> Policy:
        """Read the `mesh.allow*` keys; relative paths start at *top*. Raises UsageError."""
        names = [n for value in setting("mesh.allowEnv") for n in value.replace(",", " ").split()]
        for name in names:
            require_variable(name, "the git setting mesh.allowEnv")
        readable, writable = (
            tuple(_path(key, value, top) for value in setting(key) if value)
            for key in ("mesh.allowRead", "mesh.allowWrite")
        )
        words = [w for value in setting("mesh.allowHost") for w in value.replace(",", " ").split()]
        registries = registries_in(words)
        listed = [word for word in words if word.lower() not in SETS]
        hosts = parse_rules([*listed, *(host for found in registries for host in found.hosts)])
        return cls(hosts, tuple(names), readable, writable, login, registries=registries)

    def for_agent(self, name: str | None) -> Policy:
        return evolve(self, login=self.other_logins.get(name or "", self.login))

    def rules(self, *, is_agent: bool) -> tuple[Host, ...]:
        return (*self.hosts, *self.login.rules()) if is_agent else self.hosts

    def patterns(self, *, is_agent: bool) -> tuple[str, ...]:
        return (*_VARIABLES, *self.variables, *(self.login.variables if is_agent else ()))

    def environment(self, full: Mapping[str, str], *, is_agent: bool) -> dict[str, str]:
        """Return the listed variables of *full*, and those that the worker has set itself."""
        patterns = self.patterns(is_agent=is_agent)
        kept = {
            name: value
            for name, value in full.items()
            if name not in WITHHELD
            and (value != os.environ.get(name) or any(fnmatchcase(name, p) for p in patterns))
        }
        # The worker adds its settings to those that it inherited, which may hold credentials.
        if (settings := kept.get(name := "GIT_CONFIG_PARAMETERS")) is not None:
            kept[name] = settings.removeprefix(os.environ.get(name, "").strip()).strip()
        return kept


def require_variable(name: str, place: str) -> None:
    """Raise UsageError unless confined commands may be given *name*, which *place* lists."""
    if name in WITHHELD:
        raise UsageError(
            f"{place} has {name}, which no confined command may see",
            hint="remove it; pass a token with fewer rights under another name",
        )
    if not _PATTERN.fullmatch(name):
        # It may be NAME=SECRET, so it is not quoted.
        raise UsageError(
            f"{place} has something other than a variable's name",
            hint="use NAME or PREFIX*; the value comes from the worker's environment",
        )


def _path(key: str, value: str, top: Path) -> Path:
    path = Path(os.path.normpath(top / os.path.expanduser(value)))  # noqa: PTH111 - it never raises
    if not path.exists():
        raise UsageError(
            f"the setting {key} has {value!r:.200}, but {path} does not exist",
            hint="create it, or correct the setting; `mesh work --dry-run` shows its source",
        )
    if Path.home().resolve().is_relative_to(path.resolve()):
        raise UsageError(
            f"the setting {key} has {value!r:.200}, which contains your whole home",
            hint="name the files and folders that the commands need",
        )
    return path
