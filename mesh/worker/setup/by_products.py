"""Files that the set-up command and the check create, and that would land with every task."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from typing import Final

from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.worktrees import copies
from mesh.worker.git.worktrees.worktree import Worktree

#: Folders that appear beside whatever a task adds, and are nobody's work.
_ANYWHERE: Final = re.compile(r"(?:.*/)?(__pycache__|node_modules|\.venv)/")


def patterns_in(worktree: Worktree) -> list[str]:
    """Return a pattern for each file or folder of *worktree* that git neither has nor ignores."""
    listing = ("--others", "--exclude-standard", "--directory", "--no-empty-directory")
    paths = set(worktree.git.paths("ls-files", *listing)) - set(copies.listed(worktree.repository))
    # A pattern cannot hold a line break.
    return sorted({_pattern(path) for path in paths if path.isprintable()})


def _pattern(path: str) -> str:
    if known := _ANYWHERE.fullmatch(path):
        return f"{known[1]}/"
    return "/" + re.sub(r"([*?\[\\ ])", r"\\\1", path)


def ignore(repository: Repository, patterns: Sequence[str]) -> None:
    """Have git ignore *patterns* in this clone and its worktrees, without changing a commit."""
    path = repository.common / "info" / "exclude"
    path.parent.mkdir(exist_ok=True)
    lines = "".join(f"{pattern}\n" for pattern in patterns)
    with path.open("ab") as file:
        file.write(os.fsencode(f"\n# Written by the project's set-up command or check\n{lines}"))
