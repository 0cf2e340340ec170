"""What a setting is: its names, its values, and whether a project file may change it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import Enum, auto
from typing import Final

from attrs import field, frozen

from mesh.core.errors import UsageError

type Value = bool | int | float | str | tuple[str, ...]
#: Stands for an agent's name in the name of a setting.
AGENT: Final = "AGENT"
_FLAGS: Final = {
    **dict.fromkeys(("true", "yes", "on", "1", "t", "y"), True),
    **dict.fromkeys(("false", "no", "off", "0", "f", "n", ""), False),
}


class Kind(Enum):
    """The type of a setting. The value completes "must be …"."""

    FLAG = "true or false"
    INTEGER = "a whole number"
    NUMBER = "a number"
    TEXT = "text in quotes"
    #: The entries of git's configuration add to the project's.
    SET = "a list of texts in quotes"
    #: The entries have an order, so those of git's configuration replace the project's.
    SEQUENCE = "one text in quotes, or a list of them"


class Change(Enum):
    """What happens when the target's project file changes a setting."""

    #: Running workers follow. It is no more powerful than the repository's own scripts.
    FOLLOW = auto()
    #: Further entries are followed, and fewer need acceptance.
    FOLLOW_MORE = auto()
    #: It needs `mesh setup`.
    ACCEPT = auto()
    #: It needs a person's answer to `mesh setup`; `--yes` does not accept further entries.
    ASK = auto()
    #: It is never read from the file.
    NEVER = auto()


class Group(Enum):
    """A section of the help and of the reference."""

    AGENTS = "Agents"
    LANDING = "Landing"
    PULL_REQUESTS = "Pull requests"
    SANDBOX = "Sandbox"
    MACHINE = "This machine"


@frozen
class Setting:
    """
    One row of the table.

    Attributes:
        name: Its key in the project file. The option and the git key follow from it.
        option: False if it has none; a text if its spelling does not follow from the name.
        git: The git key without `mesh.`, if that does not follow from the name.
        validate: Raises UsageError for a text, or an entry of a list, that is wrong.
        is_for_landers: Whether `mesh land` has the option too.
        is_bare_only: Only an invocation that names no command and no agent uses the setting.
    """

    name: str
    kind: Kind
    change: Change
    group: Group
    help: str
    default: Value | None = field(default=None, kw_only=True)
    metavar: str | None = field(default=None, kw_only=True)
    bounds: tuple[float, float | None] | None = field(default=None, kw_only=True)
    choices: tuple[str, ...] = field(default=(), kw_only=True)
    option: bool | str = field(default=True, kw_only=True)
    git: str | None = field(default=None, kw_only=True)
    validate: Callable[[str], object] | None = field(default=None, kw_only=True)
    is_for_landers: bool = field(default=True, kw_only=True)
    is_bare_only: bool = field(default=False, kw_only=True)

    @property
    def flag(self) -> str | None:
        """The option, such as `--check-timeout`."""
        if isinstance(self.option, str):
            return self.option
        return f"--{self.name}" if self.option else None

    @property
    def git_key(self) -> str:
        first, *rest = self.name.split("-")
        return f"mesh.{self.git or first + ''.join(map(str.title, rest))}"

    @property
    def is_list(self) -> bool:
        return self.kind in {Kind.SET, Kind.SEQUENCE}

    @property
    def unset(self) -> Value | None:
        """The value where nothing sets it."""
        if self.default is not None:
            return self.default
        return () if self.is_list else False if self.kind is Kind.FLAG else None

    def from_git(self, texts: Sequence[str]) -> Value:
        """Return the value that the entries of its git key amount to. Raises UsageError."""
        if self.is_list and self.change is Change.NEVER:
            return tuple(texts)
        if self.is_list:
            # An empty entry only drops the project's entries.
            return tuple(dict.fromkeys(filter(None, texts)))
        text = texts[-1]
        if self.kind is Kind.TEXT:
            return self.within_limits(text) if text else text
        try:
            if self.kind is Kind.FLAG:
                return _FLAGS[text.strip().lower()]
            return self.within_limits(int(text) if self.kind is Kind.INTEGER else float(text))
        except KeyError, ValueError:
            raise UsageError(f"{text!r:.60} is not {self.kind.value}") from None

    def within_limits(self, value: Value) -> Value:
        """Return *value*, or raise UsageError if it is outside the bounds or the choices."""
        if self.choices and value not in self.choices:
            raise UsageError(f"{value!r:.60} is not one of {', '.join(self.choices)}")
        if self.bounds and isinstance(value, int | float):
            low, high = self.bounds
            if not low <= value <= (value if high is None else high):
                allowed = f"at least {low:g}" if high is None else f"from {low:g} to {high:g}"
                raise UsageError(f"{value!r:.60} is not {allowed}")
        return value


def as_git(value: Value) -> list[str]:
    """Return *value* as the entries of a git key."""
    if isinstance(value, tuple):
        return list(value)
    return [str(value).lower() if isinstance(value, bool) else str(value)]
