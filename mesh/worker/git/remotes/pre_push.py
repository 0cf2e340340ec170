"""
Running the repository's pre-push hook as a step of its own, before a push without hooks.

Git would run it in the user's checkout, where it would test or even change their files. Here it
runs in a worktree of the commit, like a check, and needs no credentials.
"""

from __future__ import annotations

import os
import re
import shutil
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from attrs import define, evolve, field

from mesh.core.errors import Unavailable
from mesh.core.excerpts import last_lines
from mesh.worker.git.clones import configured_hooks, hooks
from mesh.worker.git.clones.process import GIT
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.worktrees import local_files
from mesh.worker.git.worktrees.environments import Use
from mesh.worker.git.worktrees.preparation import prepare, throwaway
from mesh.worker.git.worktrees.worktree import Worktree
from mesh.worker.shell import Shell

#: The hook's time limit for a checkpoint, because the end of the attempt waits for it.
CHECKPOINT_S_MAX: Final = 60.0
#: The time limit of the set-up and of the hook while the worker is being stopped.
SHUTDOWN_S_MAX: Final = 10.0
_NAME: Final = "pre-push"
_PASSES_KEPT: Final = 64
_QUOTED_CHARACTERS_MAX: Final = 2_000
#: Gives the hook the input and the PATH that git would. `ServerRemote` uploads Git LFS files.
_LAUNCHER: Final = 'printf "%s\\n" "$0" | PATH="$(git --exec-path):$PATH" GIT_LFS_SKIP_PUSH=1 "$@"'
#: A line of the script that `git lfs install` writes.
_LFS_LINE: Final = re.compile(
    rb'#.*|git lfs pre-push "\$@"|command -v git-lfs >/dev/null 2>&1 \|\| \{.*exit 2; \}|'
)


@define
class PrePush:
    """The pre-push hook of a clone, for pushes to the remote *via*."""

    repository: Repository
    via: str
    shell: Shell
    setup: str | None = None
    _passed: deque[tuple[str, str]] = field(factory=lambda: deque(maxlen=_PASSES_KEPT))

    def for_checkpoints(self) -> PrePush:
        """Return a variant that skips the set-up and has a short time limit."""
        limit_s = min(self.shell.timeout_s, CHECKPOINT_S_MAX)
        return PrePush(self.repository, self.via, evolve(self.shell, timeout_s=limit_s))

    def refusal(
        self, commit: str, branch: str, old: str | None, worktree: Worktree | None = None
    ) -> str | None:
        """Return why the hook refuses to move *branch* from *old* to *commit*, if it does."""
        if (commit, branch) in self._passed or not has_hook(self.repository):
            return None
        folder = Path(hooks.previous_folder(self.repository))
        shell = self.shell
        is_stopping = worktree is None and self.shell.stopping.is_set()
        if is_stopping:
            # The work of an interrupted attempt should still reach the next worker.
            shell = evolve(shell, timeout_s=SHUTDOWN_S_MAX, stopping=shell.clock.event())
        with ExitStack() as resources:
            result = None
            if worktree is None:
                worktree = resources.enter_context(throwaway(self.repository, commit))
                result = prepare(worktree, shell, self.setup, Use.READER)
            step = "the set-up for the pre-push hook" if result else "the pre-push hook"
            if result is None:
                local_files.copy_for_hooks(worktree, folder)
                launcher = "sh", "-c", _LAUNCHER, update_line(commit, branch, old)
                runs = (
                    shell.run((*launcher, *hook, self.via, self._url()), worktree.folder)
                    for hook in self._hooks(folder, worktree)
                )
                result = next((run for run in runs if run.has_failed), None)
        if result is None:
            self._passed.append((commit, branch))
            return None
        if is_stopping:
            raise Unavailable(f"{step} {result.ending} during a shutdown")
        output = last_lines(result.output, _QUOTED_CHARACTERS_MAX)
        return f"{step} {result.ending}{': ' if output else ''}{output}"

    def _hooks(self, folder: Path, worktree: Worktree) -> Iterator[tuple[str, ...]]:
        """Yield the command of each hook, in git's order."""
        for command in _configured(self.repository):
            yield "sh", "-c", f'{command} "$@"', _NAME
        if _needs_running(self.repository.top / folder):
            yield (str(self._place(folder, worktree)),)

    def _place(self, folder: Path, worktree: Worktree) -> Path:
        """
        Return the script to run, given the configured hooks *folder*.

        One inside the checkout runs from the worktree, because scripts find the project by their
        own path. It is copied there if the commit lacks it: husky's is not committed.
        """
        source = self.repository.top / folder
        is_inside = Path(os.path.normpath(source)).is_relative_to(self.repository.top)
        if not is_inside or source.is_relative_to(self.repository.common):
            return source / _NAME
        copy = worktree.folder / os.path.relpath(source, self.repository.top)
        if _needs_running(copy):
            return copy / _NAME
        # The commit decides what is in the worktree, so a link there may lead anywhere.
        if copy == worktree.folder or copy.resolve() != copy or copy.is_file():
            return source / _NAME
        shutil.rmtree(copy, ignore_errors=True)
        shutil.copytree(source, copy, ignore_dangling_symlinks=True)
        return copy / _NAME

    def _url(self) -> str:
        url = self.repository.git.run("remote", "get-url", "--push", self.via).output.strip()
        return re.sub(r"^(https?://)[^/]*@", r"\1", url) or self.via


def has_hook(repository: Repository) -> bool:
    folder = repository.top / hooks.previous_folder(repository)
    return _needs_running(folder) or bool(_configured(repository))


def _configured(repository: Repository) -> list[str]:
    if not configured_hooks.are_supported(GIT):
        return []
    return configured_hooks.commands(repository.config(*configured_hooks.LISTING).output, _NAME)


def update_line(commit: str, branch: str, old: str | None) -> str:
    """Return the line by which git tells a pre-push hook about an update of *branch*."""
    return f"{commit} {commit} refs/heads/{branch} {old or '0' * len(commit)}"


def _needs_running(folder: Path) -> bool:
    """Whether *folder* has a hook that does more than upload Git LFS files."""
    hook = folder / _NAME
    if not (hook.is_file() and os.access(hook, os.X_OK)):
        return False
    return not all(map(_LFS_LINE.fullmatch, hook.read_bytes().splitlines()))
