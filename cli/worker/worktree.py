"""
A git work tree and branch for each task, so that workers never overwrite each other's files.

The branch stays when the work ends, and its name is on the task: whoever takes the task over finds
there what has been committed. A work tree with nothing uncommitted is removed.
"""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path
from typing import Final

from mesh.core.errors import LocalError, Precondition

#: Work trees stand in this folder at the top of the repository, which git is told to ignore.
FOLDER: Final = ".worktrees"
GIT: Final = shutil.which("git") or "git"
_SLUG_CHARACTERS: Final = 40


def branch_of(short: str, title: str) -> str:
    """The branch of a task: `mesh/4ozx4c3n-draw-the-logo`."""
    words = "".join(c if c.isascii() and c.isalnum() else " " for c in title.lower()).split()
    slug = "-".join(words)[:_SLUG_CHARACTERS].strip("-")
    return f"mesh/{short}-{slug}".rstrip("-")


class Repository:
    """The repository in which `mesh work` was started."""

    def __init__(self, place: Path) -> None:
        self.top = Path(_git(place, "rev-parse", "--show-toplevel"))
        common = _git(place, "rev-parse", "--path-format=absolute", "--git-common-dir")
        ignored = Path(common) / "info" / "exclude"
        line = f"/{FOLDER}/"
        if not ignored.exists() or line not in ignored.read_text().splitlines():
            ignored.parent.mkdir(exist_ok=True)
            with ignored.open("a") as file:
                file.write(f"{line}\n")

    def begin(self, short: str, branch: str) -> Path:
        """A work tree on *branch*, made from what is checked out if there is no such branch."""
        place = self.top / FOLDER / short
        if place.exists():
            return place
        is_known = _runs(self.top, "rev-parse", "--verify", "--quiet", f"refs/heads/{branch}")
        made = (str(place), branch) if is_known else ("-b", branch, str(place))
        _git(self.top, "worktree", "add", "--quiet", *made)
        return place

    def end(self, place: Path) -> bool:
        """Remove a work tree in which nothing is left to commit; whether that is so."""
        return _runs(self.top, "worktree", "remove", str(place))


def _git(place: Path, *words: str) -> str:
    try:
        done = subprocess.run(  # noqa: S603 - git, and words of ours
            (GIT, "-C", str(place), *words), capture_output=True, text=True, check=False
        )
    except FileNotFoundError:
        raise LocalError(
            "git is not installed", hint="install it, or leave out --worktree"
        ) from None
    if done.returncode:
        said = done.stderr.strip().splitlines()
        raise Precondition(
            f"git {words[0]}: {said[-1] if said else done.returncode}",
            hint="run `mesh work --worktree` within a git repository that has a commit",
        )
    return done.stdout.strip()


def _runs(place: Path, *words: str) -> bool:
    done = subprocess.run(  # noqa: S603 - as above
        (GIT, "-C", str(place), *words), capture_output=True, check=False
    )
    return done.returncode == 0
