"""
Files of a repository, and the patterns that say which of them are meant.

As git's own: `*` and `?` stay within one folder, `**` goes through any number of them, a name alone
means that name anywhere, and a folder means all that is in it.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

import trio

from mesh.core.errors import UsageError

#: Patterns of one scope, and characters of each. Guesses.
PATTERNS_MAX: Final = 64
PATTERN_CHARACTERS_MAX: Final = 256
#: Timeout for git, after which commits go unchecked. A log of several days takes under a second.
GIT_S: Final = 10.0
_ANY: Final = "**"
#: Whoever asks names the folder, and the settings of a repository may name programs.
_QUIET: Final = ("-c", "log.showSignature=false", "-c", "core.fsmonitor=false")


def checked(text: str) -> list[str]:
    """The patterns of `src/**, *.md`. Raises UsageError."""
    found = [part.strip() for part in text.split(",") if part.strip()]
    if not found or len(found) > PATTERNS_MAX:
        raise UsageError(f"{text!r:.80} names no files", hint="write src/**, docs/*.md")
    for each in found:
        if len(each) > PATTERN_CHARACTERS_MAX or each.startswith("/") or ".." in each.split("/"):
            raise UsageError(
                f"{each!r:.80} is no pattern of a repository's files", hint="begin at its top"
            )
    return found


def is_within(path: str, patterns: Iterable[str]) -> bool:
    """Whether one of *patterns* means the file at *path*, which begins at the repository's top."""
    parts = path.split("/")
    return any(_matches(parts, _parts(pattern)) for pattern in patterns)


def _parts(pattern: str) -> list[str]:
    parts = pattern.removeprefix("./").rstrip("/").split("/")
    return [_ANY, *parts] if len(parts) == 1 and not pattern.endswith("/") else parts


def _matches(path: Sequence[str], pattern: Sequence[str]) -> bool:
    """Cost: O(parts of both), whatever the pattern: what members write is no trap."""
    # After each part of the pattern: how much of the path may have been read.
    reached = {0}
    for part in pattern:
        if part == _ANY:
            reached = set(range(min(reached), len(path) + 1))
        else:
            reached = {at + 1 for at in reached if at < len(path) and fnmatchcase(path[at], part)}
        if not reached:
            return False
    # What is in a folder that is meant is meant, too.
    return True


def in_repository(folder: str, path: str) -> str | None:
    """Where *path*, as it was named in *folder*, is in its repository; None outside of any."""
    whole = Path(folder) / path
    # A link is another name of what it leads to.
    real = Path(os.path.realpath(whole))
    top = next((up for up in real.parents if (up / ".git").exists()), None)
    return None if top is None else real.relative_to(top).as_posix()


async def committed(folder: str, branch: str | None, since_s: int) -> list[str]:
    """
    The files in the commits since then, on *branch* if there is one, else on what is checked out.

    Empty where git has nothing to say: outside of a repository, or without git.
    """
    since = (f"--since=@{since_s}", "--no-merges", "--no-renames", "--format=", "--name-only", "-z")
    for name in filter(None, (branch, "HEAD")):
        printed = await _git(folder, "log", *since, "--end-of-options", name, "--")
        if printed is not None:
            names = printed.replace("\n", "").split("\0")
            return sorted({name for name in names if name})
    return []


async def revision(folder: str, branch: str | None) -> str | None:
    """The last commit of *branch*, else the one that is checked out; None if there is none."""
    for name in filter(None, (branch, "HEAD")):
        words = ("rev-parse", "--verify", "--quiet", "--end-of-options", f"{name}^{{commit}}")
        printed = await _git(folder, *words)
        if printed is not None:
            return printed.strip().splitlines()[-1]
    return None


async def _git(folder: str, *words: str) -> str | None:
    """What git prints; None if it fails, is not there, or takes too long."""
    with trio.move_on_after(GIT_S):
        try:
            done = await trio.run_process(
                ["git", *_QUIET, "-C", folder, *words],
                capture_stdout=True,
                capture_stderr=True,
                check=False,
            )
        except OSError:
            return None
        return done.stdout.decode(errors="surrogateescape") if done.returncode == 0 else None
    return None
