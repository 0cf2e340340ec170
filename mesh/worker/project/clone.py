"""
The value of each setting in a clone, and where it comes from.

A list in git's configuration adds to the project file's, whereas other settings override it. The
remedy for a refused host is `git config --add`, and one `--protect` must not lift the project's
protection.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from enum import Enum
from pathlib import Path

from attrs import field, frozen

from mesh.core.errors import LocalError, UsageError
from mesh.worker.git.clones.process import Git
from mesh.worker.project import validation
from mesh.worker.project.acceptance import Accepted
from mesh.worker.project.file import PATH, Values
from mesh.worker.project.setting import Kind, Value, as_git
from mesh.worker.project.table import SETTINGS
from mesh.worker.services import Services


class Source(Enum):
    """Where a value comes from, strongest first."""

    OPTION = "option"
    GIT = "git config"
    FILE = "project file"
    DEFAULT = "default"


@frozen
class Resolved:
    """A setting's value. A list can have several sources."""

    value: Value | None
    sources: tuple[Source, ...]


@frozen
class CloneSettings:
    """
    The settings of one clone, as they were when it was read.

    Attributes:
        configured: The entries of git's `mesh.*` keys, which are in lower case.
        project: The project file's values that are in force; None before `mesh setup`.
        typed: The values of options, by the name of their setting.
    """

    configured: Mapping[str, Sequence[str]] = field(factory=dict)
    project: Values | None = None
    typed: Values = field(factory=dict)

    @classmethod
    def read(cls, folder: Path) -> CloneSettings:
        """Read those of the clone that contains *folder*. Outside one, git's global keys count."""
        configured: dict[str, list[str]] = {}
        git = Git(folder)
        common = ""
        with suppress(LocalError, OSError):
            listed = git.run("config", "-z", "--get-regexp", r"^mesh\.").output
            for entry in filter(None, listed.split("\0")):
                key, has_value, value = entry.partition("\n")
                # Git reads a key without a value as true.
                configured.setdefault(key, []).append(value if has_value else "true")
            common = git.run("rev-parse", "--git-common-dir").output.removesuffix("\n")
        accepted = Accepted.read(folder / common) if common else None
        return cls(configured, accepted.values if accepted else None)

    def resolve(self, name: str) -> Resolved:
        """Return the setting *name*. Raises UsageError for an invalid value in git."""
        setting = SETTINGS[name]
        proposed = (self.project or {}).get(name)
        texts = self.configured.get(setting.git_key.lower(), ())
        if name in self.typed:
            own = self.typed[name]
            source = Source.OPTION
        elif texts:
            own = self._from_git(name, texts)
            source = Source.GIT
        elif proposed is not None:
            return Resolved(proposed, (Source.FILE,))
        else:
            return Resolved(setting.unset, (Source.DEFAULT,))
        if setting.kind is Kind.SET and proposed and "" not in texts:
            entries = dict.fromkeys((*as_git(proposed), *as_git(own)))
            return Resolved(tuple(entries), (source, Source.FILE))
        return Resolved(own, (source,))

    def is_set(self, name: str) -> bool:
        return self.resolve(name).sources != (Source.DEFAULT,)

    def value(self, name: str) -> Value | None:
        return self.resolve(name).value

    def text(self, name: str) -> str | None:
        """Return a setting of the kind TEXT; None if it is empty."""
        return str(self.value(name) or "") or None

    def number(self, name: str) -> float:
        value = self.value(name)
        assert isinstance(value, int | float), "such a setting has a default"
        return value

    def entries(self, name: str) -> tuple[str, ...]:
        """Return a list, such as `models.claude.implement`."""
        return tuple(as_git(self.value(name) or ()))

    @property
    def has_agent(self) -> bool:
        return self.text("agent") is not None

    def wants_sandbox(self, *, is_for_agent: bool) -> bool:
        """Whether commands are confined. Unless a setting decides, agents and their work are."""
        return bool(self.value("sandbox")) if self.is_set("sandbox") else is_for_agent

    @property
    def protect(self) -> tuple[str, ...]:
        """The protected patterns. In a clone that is set up, the project file is among them."""
        own = () if self.project is None else (PATH,)
        return tuple(dict.fromkeys((*self.entries("protect"), *own)))

    @property
    def services(self) -> Services:
        """Raises UsageError for a variable in git that the file could not have either."""
        for entry in self.entries("env"):
            validation.assignment(entry)
        return Services(self.text("start"), self.entries("env"))

    @property
    def agent_words(self) -> tuple[str, ...]:
        """What follows `--` in a bare `mesh work`."""
        try:
            return tuple(shlex.split(self.text("agent-command") or ""))
        except ValueError as error:
            raise UsageError(
                f"the git setting {SETTINGS['agent-command'].git_key} is invalid: {error}",
                hint="name the agent again: mesh setup --agent NAME -- COMMAND",
            ) from None

    def _from_git(self, name: str, texts: Sequence[str]) -> Value:
        setting = SETTINGS[name]
        try:
            return setting.from_git(texts)
        except UsageError as error:
            key = setting.git_key
            option = f", or pass {setting.flag}" if setting.flag else ""
            raise UsageError(
                f"the git setting {key} is invalid: {error.message}",
                hint=f"correct it with `git config {key} VALUE`{option}",
            ) from None
