"""What a proposal leaves out of the check, why, and how much that matters."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from enum import IntEnum, StrEnum
from typing import Final

from attrs import frozen

#: A longer list is not read. A guess.
SHOWN_MAX: Final = 5
_QUOTE_CHARACTERS_MAX: Final = 70


class Reason(StrEnum):
    """The values of the JSON key `left_out`."""

    FAILS = "fails here"
    LACKS_PROGRAM = "needs a missing program"
    CHANGES_FILES = "changes files"
    NO_TESTS = "no test command is known"
    MEMBER = "checked only as far as its workspace's scripts go"
    TOO_MUCH = "too much for one command"
    UNREAD = "not read"
    NOT_PLAIN = "no plain check"
    CONDITION = "has a condition"
    UNKNOWN_KEY = "has an unknown key"
    ACTION = "an action"
    SECRET = "needs a secret"  # noqa: S105
    PRIVILEGED = "needs containers or root"
    REWRITES = "changes files or never ends"
    SHIPS = "may deploy or publish"
    ADVISORY = "may fail in CI"
    OTHER_SYSTEM = "for another system"
    NOT_ON_CHANGES = "not run on changes"
    NOT_IN_CI = "not found in CI"
    NOT_IN_FILE = "not in the project file"
    ASIDE = "not the product"


class Rank(IntEnum):
    """How much an omission matters, the most first. All but the last leave a gap."""

    DROPPED = 0
    SUITE = 1
    LIKELY_CHECK = 2
    UNKNOWN = 3
    NOT_REQUIRED = 4


@frozen
class Omission:
    """People are shown the *evidence*, if there is any, since a *reason* may be a guess from it."""

    reason: Reason
    evidence: str = ""
    rank: Rank = Rank.UNKNOWN

    def __str__(self) -> str:
        return self.evidence or self.reason


def quoted(value: object) -> str:
    """Return the start of *value*, on one line."""
    text = " ".join(str(value).split())
    if len(text) > _QUOTE_CHARACTERS_MAX:
        return f"`{text[:_QUOTE_CHARACTERS_MAX]}…`"
    return f"`{text}`"


def listing(left_out: Mapping[str, Omission], shown_max: int = SHOWN_MAX) -> Iterator[str]:
    """Yield the lines that name the most important omissions."""
    names = sorted(left_out, key=lambda name: left_out[name].rank)
    if names:
        yield "left out of the check:"
    for name in names[:shown_max]:
        yield f"  {name}: {left_out[name]}"
    if rest := names[shown_max:]:
        yield f"  and {len(rest)} more: mesh setup --left-out"


def as_data(left_out: Mapping[str, Omission]) -> dict[str, str]:
    return {name: omission.reason.value for name, omission in left_out.items()}
