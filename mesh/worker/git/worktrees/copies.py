"""The files of `copy` in a clone that is set up: untracked ones of the user's checkout."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from mesh.worker.git.clones.repository import WORKTREES, Repository
from mesh.worker.git.worktrees.worktree import Worktree

#: The files of one entry. More are dependencies, which `setup` installs. A guess.
FILES_MAX: Final = 1_000
#: A pattern finds nothing in these folders, unless it names them.
INSTALLED: Final = (WORKTREES, "node_modules", ".venv")


def listed(repository: Repository) -> list[str]:
    return sorted({name for _, names in _found(repository) for name in names[:FILES_MAX]})


def warnings(repository: Repository) -> Iterator[str]:
    for entry, names in _found(repository):
        if not names:
            yield f"copy has {entry!r}, but no untracked file in {repository.top} matches it"
        elif len(names) > FILES_MAX:
            yield f"copy has {entry!r}, of whose files only {FILES_MAX:,} are copied; name fewer"


def copy_into(worktree: Worktree, names: list[str]) -> None:
    """Copy *names* into a worktree from which nothing is committed. The commit's files stay."""
    tracked = set(worktree.git.paths("ls-files")) if names else ()
    for name in names:
        copy = worktree.folder / name
        if name not in tracked and os.path.realpath(copy) == str(copy):
            with suppress(FileExistsError, NotADirectoryError, IsADirectoryError):
                copy.parent.mkdir(parents=True, exist_ok=True)
                copy.unlink(missing_ok=True)
                shutil.copy(worktree.repository.top / name, copy)


def _found(repository: Repository) -> Iterator[tuple[str, list[str]]]:
    for entry in filter(None, repository.setting("mesh.copy") if repository.is_set_up else ()):
        wanted = (f":(glob){entry}", f":(glob){entry.rstrip('/')}/**")
        found = repository.git.run("ls-files", "-z", "--others", "--", *wanted).output.split("\0")
        skipped = set(INSTALLED).difference(entry.split("/"))
        names = (name for name in found if skipped.isdisjoint(name.split("/")))
        yield entry, [name for name in names if (repository.top / name).is_file()]
