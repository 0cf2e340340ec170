"""The options that `mesh work` and `mesh land` share, and the objects that are built from them."""

from __future__ import annotations

import re
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import click
from attrs import frozen

from mesh.core.errors import LocalError, UsageError
from mesh.worker.git.lander import Lander
from mesh.worker.git.merge import Merger
from mesh.worker.git.remote import DEFAULT_REMOTE
from mesh.worker.git.repository import Repository
from mesh.worker.git.shell import TIMEOUT_S, Shell
from mesh.worker.git.transports import open_remote
from mesh.worker.git.workspace import GitWorkspace
from mesh.worker.git.worktree import Worktree
from mesh.worker.protocols import Workspace
from mesh.worker.workspaces import SharedFolder

_INTERPRETER: Final = re.compile(r"(ba|z)?sh|python[\d.]*|node|ruby|perl")


def git_options(command: Callable[..., Any]) -> Any:
    """Add the click options --setup, --via, --check and --check-timeout to *command*."""
    for option in (
        click.option(
            "--setup",
            metavar="COMMAND",
            help="Run this shell command in each new worktree. Default: `git config mesh.setup`.",
        ),
        click.option(
            "--via",
            metavar="REMOTE|mesh",
            help="Exchange commits through this git remote (default: origin), or with `mesh` "
            "through the mesh itself, where every member can read them.",
        ),
        click.option(
            "--check-timeout",
            type=click.IntRange(1),
            default=TIMEOUT_S,
            show_default=True,
            metavar="SECONDS",
            help="Stop the --check and --setup commands after this long.",
        ),
        click.option(
            "--check",
            metavar="COMMAND",
            help="Push a merge only if this shell command succeeds on it.",
        ),
    ):
        command = option(command)
    return command


@frozen(kw_only=True)
class GitOptions:
    """
    The parsed git options of `mesh work` and `mesh land`.

    *branch* is the branch to merge finished work into, or None to merge nothing.
    """

    worktree: bool = False
    branch: str | None = None
    check: str | None = None
    check_timeout: int = TIMEOUT_S
    via: str | None = None
    setup: str | None = None

    def __attrs_post_init__(self) -> None:
        if self.branch is None and (self.check is not None or self.via is not None):
            raise UsageError(
                "--check and --via control how finished work is merged, but no branch was named",
                hint="name the git branch to merge into: --land BRANCH",
            )
        if self.setup is not None and not self.uses_worktrees:
            raise UsageError(
                "--setup runs in each new worktree, so it needs --worktree or --land",
                hint="add --worktree",
            )

    @property
    def uses_worktrees(self) -> bool:
        return self.worktree or self.branch is not None

    def with_absolute_script(self, command: tuple[str, ...]) -> tuple[str, ...]:
        """Return *command* with its script's path made absolute if a new worktree would lack it."""
        if not self.uses_worktrees or not command:
            return command
        at = 1 if len(command) > 1 and _INTERPRETER.fullmatch(command[0]) else 0
        script, repository = Path(command[at]), Repository.open(Path.cwd())
        if (at == 0 and "/" not in command[0]) or not script.is_file():
            return command
        is_committed = repository.git.succeeds("cat-file", "-e", f"HEAD:./{script}")
        if is_committed and Path.cwd() == repository.top:
            return command
        return (*command[:at], str(script.absolute()), *command[at + 1 :])

    def shell(self, stopping: threading.Event) -> Shell:
        return Shell(self.check_timeout, stopping)

    def setup_in(self, repository: Repository) -> str | None:
        return self.setup or next(reversed(repository.setting("mesh.setup")), None)

    def lander(self, repository: Repository, shell: Shell, **selection: str | None) -> Lander:
        """
        Build the `Lander` that merges finished tasks into the target branch.

        *selection* has further arguments for the `landing_queue` operation, which lists those
        tasks.
        """
        branch, via = self.branch, self.via or DEFAULT_REMOTE
        if branch is None or not repository.is_branch_name(branch):
            raise UsageError(
                f"{branch!r:.80} is not a valid branch name",
                hint="use a git branch name, such as main",
            )
        remote = open_remote(repository, via, branch)
        worktree = Worktree.named(repository, "landing")
        merger = Merger(worktree, branch, shell, self.check or None, self.setup_in(repository))
        # In a shallow clone, a lander could miss that a task has already landed.
        selection |= {"branch": branch, "via": via, "repository": repository.full_identity()}
        return Lander(remote, merger, selection)

    def workspace(self, folder: Path, shell: Shell, under: str | None) -> Workspace:
        if not self.uses_worktrees:
            with suppress(LocalError):
                identity = Repository.open(folder).identity()
                return SharedFolder(folder, task_filter={"repository": identity})
            return SharedFolder(folder)
        repository = Repository.open(folder)
        lander = None if self.branch is None else self.lander(repository, shell, under=under)
        return GitWorkspace(
            repository, repository.identity(), shell, self.setup_in(repository), lander
        )
