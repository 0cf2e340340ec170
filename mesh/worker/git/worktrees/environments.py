"""
Installing once: when an agent in a set-up clone may have what `setup` left in a check's worktree.

A check never gets a kept environment, since nothing tells an installed file from a generated one.
Its own is saved between its set-up and its check, and so follows from a commit alone. An agent on
the same tree gets that instead of a set-up. Any other runs `setup` over the target's environment.
"""

from __future__ import annotations

import json
import os
import re
import time
from collections.abc import Iterator
from contextlib import suppress
from enum import Enum, auto
from pathlib import Path
from typing import Any, Final

from attrs import define, field

from mesh.worker.confinement import is_confined
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.worktrees import spares
from mesh.worker.git.worktrees.installed_files import (
    STORE,
    Entry,
    InstalledFiles,
    digest,
    is_plain,
    read,
)
from mesh.worker.git.worktrees.local_files import SETTINGS
from mesh.worker.git.worktrees.worktree import Worktree
from mesh.worker.machine import is_full
from mesh.worker.watchdog import delete_folder

#: Environments that are kept. They share equal files. A guess.
KEPT_MAX: Final = 6
#: After this long a set-up starts from nothing, since unpinned dependencies change.
AGE_S_MAX: Final = 86_400
#: The target's commits among which an environment is looked for.
_COMMITS_MAX: Final = 30
#: An installer may keep a dependency that such a file no longer lists.
_DEPENDENCIES: Final = re.compile(
    r"requirements|constraints|[.-]lock|shrinkwrap|-versions?$|(^|/)(package.json|composer.json"
    r"|pyproject.toml|setup.(py|cfg)|Pipfile|Gemfile|go.mod|Cargo.toml|CMakeLists.txt|\w*akefile)$"
)
#: These tools may keep a project's environment elsewhere, under a name made from its path.
_BY_PATH: Final = re.compile(r"\b(poetry|pipenv|hatch|pdm|conda|mamba)\b")


class Use(Enum):
    """What a worktree is prepared for."""

    #: A check or gate.
    CHECK = auto()
    #: A check of a tree that will never land, whose environment nobody needs.
    EXPERIMENT = auto()
    #: A reviewer, a judge or the hook for a task's branch. Its set-up has the checks' cache.
    READER = auto()
    TASK = auto()

    @property
    def gives_verdict(self) -> bool:
        return self in {Use.CHECK, Use.EXPERIMENT}


@define
class Environment:
    """The environment of one new *worktree*, as the *inputs* of its set-up determine it."""

    worktree: Worktree
    use: Use
    setup: str
    inputs: object
    #: The paths that `restore` has filled.
    restored: list[str] = field(factory=list)
    #: When these dependencies were first installed.
    _born_s: float = field(factory=time.time)

    @property
    def is_possible(self) -> bool:
        repository = self.worktree.repository
        return (
            repository.is_set_up
            and not repository.setting("mesh.keep")
            and repository.flag("mesh.reuseWorktrees", default=True)
            and not (self.worktree.folder / ".gitmodules").exists()
        )

    @property
    def _files(self) -> InstalledFiles:
        return InstalledFiles(self.worktree.repository.state / STORE, self.worktree.folder)

    @property
    def _warm(self) -> Path:
        """Exists once the tasks' cache has what this set-up downloads, such as a browser."""
        return self._files.store / f"warm-{self._born_s}"

    def _path(self, tree: str) -> Path:
        key = digest(tree, self.setup, self.inputs, is_confined(), spares.boot())
        return self._files.store / f"tree-{key}"

    def restore(self) -> bool:
        """Give the worktree a kept environment, if one fits; return whether that is complete."""
        assert not self.use.gives_verdict
        repository = self.worktree.repository
        folder = self.worktree.folder
        if (found := self._nearest()) is None:
            return False
        tree, kept, changed = found
        self.restored, self._born_s = kept["tops"], kept["born_s"]
        try:
            with repository.lock(STORE):
                os.utime(self._path(tree))
                entries = {name: Entry(*entry) for name, entry in kept["entries"].items()}
                self._files.restore(self.restored, entries)
            # A build tool must find them newer than what was built without them.
            for name in changed:
                os.utime(folder / name, follow_symlinks=False)
        except OSError:
            self.discard()
            return False
        # Unconfined, a set-up may also install elsewhere, where another has run since.
        return not changed and is_confined() and (self.use is not Use.TASK or self._warm.exists())

    def _nearest(self) -> tuple[str, dict[str, Any], list[str]] | None:
        """Return a tree whose environment fits, that environment, and the files that differ."""
        repository = self.worktree.repository
        own = repository.tree_of(self.worktree.head())
        tree = next((tree for tree in self._trees(own) if self._path(tree).exists()), None)
        if tree is None or not (kept := read(self._path(tree))):
            return None
        changed = repository.changed_files(tree, own)
        return (tree, kept, changed) if self._fits(kept, changed) else None

    def discard(self) -> None:
        for path in (self.worktree.folder / top for top in self.restored):
            if path.parent.resolve() != path.parent:
                continue
            if path.is_dir() and not path.is_symlink():
                delete_folder(path)
            else:
                path.unlink(missing_ok=True)
        self.restored, self._born_s = [], time.time()

    def keep(self, copies: list[str]) -> None:
        """Note that the set-up has succeeded, and save a check's environment."""
        worktree = self.worktree
        repository = self.worktree.repository
        with suppress(OSError):
            if self.use is Use.TASK and self.restored:
                self._warm.touch()
            if self.use is not Use.CHECK or not worktree.git.succeeds("diff", "--quiet", "HEAD"):
                return
            tops = [
                p.rstrip("/") for p in worktree.git.paths("ls-files", "--others", "--directory")
            ]
            # A task has the user's settings for agents there, which must not be replaced.
            tops = [t for t in tops if not any(name.startswith(f"{t}/") for name in SETTINGS)]
            path = self._path(repository.tree_of(worktree.head()))
            if set(tops) - set(copies):
                if found := self._nearest():
                    self._born_s = found[1]["born_s"]
                with repository.lock(STORE):
                    self._save(path, tops)

    def _save(self, path: Path, tops: list[str]) -> None:
        folder = self.worktree.folder
        entries = self._files.save(tops)
        has_own = any(name.endswith("/pyvenv.cfg") for name in entries)
        is_movable = is_plain(folder) and (has_own or not _BY_PATH.search(self.setup))
        is_movable = is_movable and all(entry.is_movable for entry in entries.values())
        place = {"folder": str(folder), "is_movable": is_movable, "born_s": self._born_s}
        path.write_text(json.dumps({**place, "tops": tops, "entries": entries}))
        _trim(path.parent)

    def _trees(self, own: str) -> Iterator[str]:
        yield own
        repository = self.worktree.repository
        via = ["origin", *repository.setting("mesh.via")][-1]
        for target in repository.setting("mesh.target")[-1:]:
            listing = ("log", "--first-parent", "--format=%T", f"--max-count={_COMMITS_MAX}")
            yield from repository.git.run(*listing, f"refs/remotes/{via}/{target}").output.split()

    def _fits(self, kept: dict[str, Any], changed: list[str]) -> bool:
        folder = self.worktree.folder
        tops = tuple(f"{top}/" for top in kept["tops"])
        return (
            0 <= time.time() - kept["born_s"] < AGE_S_MAX
            and (kept["folder"] == str(folder) or (kept["is_movable"] and is_plain(folder)))
            and not any(_DEPENDENCIES.search(name) or name in self.setup for name in changed)
            and not any(f"{name}/".startswith(tops) for name in changed)
            # What was built from a removed file would stay, and a new link may lead anywhere.
            and all((folder / n).is_file() and not (folder / n).is_symlink() for n in changed)
        )


def expire(repository: Repository) -> None:
    """Delete the store if nothing has used it for a day, or if its disk is full."""
    store = repository.state / STORE
    with suppress(OSError):
        if time.time() - store.stat().st_mtime > AGE_S_MAX or is_full(store):
            with repository.lock(STORE):
                delete_folder(store)


def _trim(store: Path) -> None:
    """Once there are twice as many as are kept, delete those that were used longest ago."""

    def surplus(pattern: str) -> list[Path]:
        return sorted(store.glob(pattern), key=lambda path: -path.stat().st_mtime)[KEPT_MAX:]

    for used in surplus("used-*"):
        delete_folder(used)
    if len(old := surplus("tree-*")) >= KEPT_MAX:
        for path in (*old, *surplus("warm-*")):
            path.unlink()
        kept = (read(path).get("entries", {}).values() for path in store.glob("tree-*"))
        needed = {Entry(*entry).content for entries in kept for entry in entries}
        for path in (store / "files").iterdir():
            if path.name not in needed:
                path.unlink()
