"""
New files that git ignores, and that would be lost with a task's worktree.

A pattern such as `lib/` can hide a task's own source. Such files wait beside the worktree, and
return to it for the task's next attempt.
"""

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import Collection
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final

from mesh.storage.replacing import replace_file
from mesh.worker.git.clones.repository import Repository, content
from mesh.worker.git.worktrees.worktree import Worktree
from mesh.worker.watchdog import delete_folder

#: What tools make, and make again.
_CACHE: Final = re.compile(
    r"(?:^|/)(?:__pycache__|node_modules|\.?venv|\.tox|\.nox|\.gradle|\.hypothesis|\.DS_Store"
    r"|\.coverage[^/]*|[^/]*\.(?:[\w-]*cache|egg-info|py[co]|o|class|tsbuildinfo))(?:/|$)"
)
#: A folder with more is the output of a build. Guesses.
_FILES_MAX: Final = 1_000
_BYTES_MAX: Final = 20 * 1024 * 1024
#: In the clone's state: the ignored paths that the trial run's check has made.
_OF_CHECK: Final = "ignored.json"


def listed(worktree: Worktree) -> list[str]:
    """Return the ignored files of *worktree*, and the folders that hold only such files."""
    listing = ("--others", "--ignored", "--exclude-standard", "--directory")
    paths: list[str] = []
    for path in sorted(worktree.git.paths("ls-files", *listing)):
        # Git may list a folder, and then what is in it.
        if not (paths and paths[-1].endswith("/") and path.startswith(paths[-1])):
            paths.append(path)
    return paths


def note_those_of_check(worktree: Worktree) -> None:
    """Remember the ignored paths of a *worktree* in which the check has run."""
    replace_file(worktree.repository.state / _OF_CHECK, json.dumps(listed(worktree)))


def place(worktree: Worktree) -> Path:
    return worktree.folder.with_name(f"{worktree.folder.name}.ignored")


def keep(worktree: Worktree, earlier: Collection[str]) -> list[str]:
    """Move the ignored files that the command has added to their `place`, and return them."""
    paths = [path for path in listed(worktree) if path not in earlier and not _CACHE.search(path)]
    made = _of_check(worktree.repository) if paths else []
    kept = []
    for path in paths:
        if path not in made and (files := _files(worktree.folder / path)):
            for file in files:
                _move(file, place(worktree) / file.relative_to(worktree.folder))
            kept += [str(file.relative_to(worktree.folder)) for file in files]
    return kept


def bring_back(worktree: Worktree) -> None:
    """Move the kept files into *worktree*, except where it has newer ones."""
    kept = place(worktree)
    for folder, _, names in kept.walk():
        for name in names:
            target = worktree.folder / (folder / name).relative_to(kept)
            if target.resolve() == target and not target.exists():
                with suppress(FileExistsError, NotADirectoryError):
                    _move(folder / name, target)
    delete_folder(kept)


def _of_check(repository: Repository) -> list[str]:
    return list(json.loads(content(repository.state / _OF_CHECK) or "[]"))


def _files(path: Path) -> list[Path]:
    """Return the plain files at or below *path*; none if they are a cache or a build."""
    if path.is_symlink() or (path / "CACHEDIR.TAG").exists():
        return []
    below = (folder / name for folder, _, names in path.walk() for name in names)
    found = (it for it in below if not _CACHE.search(str(it.relative_to(path))))
    files = list(islice(found, _FILES_MAX + 1)) if path.is_dir() else [path]
    files = sorted(file for file in files if file.is_file() and not file.is_symlink())
    is_build = len(files) > _FILES_MAX or sum(map(os.path.getsize, files)) > _BYTES_MAX
    return [] if is_build and path.is_dir() else files


def _move(file: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.move(file, target)
