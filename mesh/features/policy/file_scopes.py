"""
File scopes: matching a repository's paths against patterns.

Patterns work as in git: `*` and `?` stay within one folder, `**` spans any number of folders, a
bare name matches at any depth, and a folder matches everything in it. Brackets also
stand for themselves, as in `app/[id]/page.tsx`. Braces list alternatives, as in a shell.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from itertools import islice, product
from pathlib import Path
from typing import Final

from mesh.core.errors import UsageError

#: Patterns per scope, and characters per pattern. Guesses.
PATTERNS_MAX: Final = 64
PATTERN_CHARACTERS_MAX: Final = 256
_ANY: Final = "**"
#: A comma that is not within braces.
_SEPARATOR: Final = re.compile(r",(?![^{}]*\})")
_ALTERNATIVES: Final = re.compile(r"\{([^{}]*,[^{}]*)\}")


def split_patterns(text: str) -> list[str]:
    return [part.strip() for part in _SEPARATOR.split(text) if part.strip()]


def parse_patterns(text: str) -> list[str]:
    """Parse a list of patterns such as `src/**, *.md`. Raises UsageError."""
    patterns = split_patterns(text)
    if len(patterns) > PATTERNS_MAX:
        raise UsageError(
            f"too many file patterns: {len(patterns)}",
            hint=f"use at most {PATTERNS_MAX}; a pattern such as src/** covers a whole folder",
        )
    if not patterns:
        raise UsageError(
            f"{text!r:.80} contains no file pattern", hint="list patterns such as src/**, docs/*.md"
        )
    for pattern in patterns:
        _check(pattern)
    return patterns


def _check(pattern: str) -> None:
    spellings = list(islice(_spellings(pattern), PATTERNS_MAX + 1))
    leaves_root = any(it.startswith("/") or ".." in it.split("/") for it in spellings)
    if len(pattern) > PATTERN_CHARACTERS_MAX or leaves_root:
        hint = "write it relative to the repository's root, such as src/**"
    elif len(spellings) > PATTERNS_MAX or pattern.count("{") != pattern.count("}"):
        hint = f"close each brace, nest none, and list at most {PATTERNS_MAX} alternatives"
    else:
        return
    raise UsageError(f"{pattern!r:.80} is not a valid file pattern", hint=hint)


def _spellings(pattern: str) -> Iterator[str]:
    """Yield the patterns without alternatives that *pattern* stands for."""
    pieces = _ALTERNATIVES.split(pattern)
    choices = (piece.split(",") if index % 2 else [piece] for index, piece in enumerate(pieces))
    return map("".join, product(*choices))


def is_within(path: str, patterns: Iterable[str]) -> bool:
    """Return whether any pattern matches *path*, relative to the repository's root."""
    parts = path.split("/")
    spellings = (it for pattern in patterns for it in islice(_spellings(pattern), PATTERNS_MAX))
    return any(_matches(parts, _parts(it)) for it in spellings)


def _parts(pattern: str) -> list[str]:
    parts = pattern.removeprefix("./").rstrip("/").split("/")
    return [_ANY, *parts] if len(parts) == 1 and not pattern.endswith("/") else parts


def _matches(path: Sequence[str], pattern: Sequence[str]) -> bool:
    """
    Match path components against glob components, where `**` spans any number of folders.

    There is no backtracking, so a malicious pattern cannot make this slow.
    """
    # The numbers of path components that the pattern so far can have consumed.
    reached = {0}
    for part in pattern:
        if part == _ANY:
            reached = set(range(min(reached), len(path) + 1))
        else:
            reached = {
                index + 1 for index in reached if index < len(path) and _is_named(path[index], part)
            }
        if not reached:
            return False
    # A matching folder matches its contents.
    return True


def _is_named(name: str, part: str) -> bool:
    if fnmatchcase(name, part):
        return True
    spelt = part.replace("\\[", "[").replace("\\]", "]")
    return "[" in part and fnmatchcase(name, spelt.replace("[", "[[]"))


def in_repository(folder: str, path: str) -> str | None:
    """
    Resolve *path* against *folder*, and return it relative to its git repository's root.

    Returns None if the path is not in a repository.
    """
    absolute = Path(folder) / path
    # Judge a symbolic link by its target.
    real = Path(os.path.realpath(absolute))
    root = next((parent for parent in real.parents if (parent / ".git").exists()), None)
    return None if root is None else real.relative_to(root).as_posix()
