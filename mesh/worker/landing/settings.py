"""The git settings of a worker or lander, and the objects that are built from them."""

from __future__ import annotations

import re
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from attrs import field, frozen

from mesh.core.errors import LocalError, UsageError
from mesh.worker.clock import SYSTEM, Clock
from mesh.worker.git.attempts.workspace import GitWorkspace
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes.remote import DEFAULT_REMOTE
from mesh.worker.git.remotes.transports import open_remote
from mesh.worker.landing.early_check import EarlyCheck
from mesh.worker.landing.job import LandingJob
from mesh.worker.landing.lander import Lander
from mesh.worker.landing.merge import Merger, check_worktree
from mesh.worker.landing.protection import parse_protected
from mesh.worker.landing.target import TargetBranch
from mesh.worker.protocols import Workspace
from mesh.worker.services import Services
from mesh.worker.shell import TIMEOUT_S, Shell
from mesh.worker.workspaces import SharedFolder

_INTERPRETER: Final = re.compile(r"(ba|z)?sh|python[\d.]*|node|ruby|perl")


def mergers(
    repository: Repository, shell: Shell, check: str | None, setup: str | None
) -> Callable[[int], Merger]:
    """Return a lander's `open_merger`."""
    keep = tuple(filter(None, repository.setting("mesh.keep")))

    def open_merger(job: int) -> Merger:
        return Merger(check_worktree(repository, job), shell, check, setup, keep)

    return open_merger


@frozen(kw_only=True)
class GitSettings:
    """
    The git settings of `mesh work` and `mesh land`.

    *branch* is the branch to merge finished work into, or None to merge nothing.
    """

    worktree: bool = False
    branch: str | None = None
    check: str | None = None
    check_timeout: int = TIMEOUT_S
    via: str | None = None
    setup: str | None = None
    check_jobs: int = 1
    push_rate: int | None = None
    squash: bool = False
    stack: bool = False
    repair: bool = True
    protect: tuple[str, ...] = field(default=(), converter=parse_protected)
    tests: tuple[str, ...] = field(default=(), converter=parse_protected)
    services: Services = field(factory=Services)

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
        script = Path(command[at])
        repository = Repository.open(Path.cwd())
        if (at == 0 and "/" not in command[0]) or not script.is_file():
            return command
        is_committed = repository.git.succeeds("cat-file", "-e", f"HEAD:./{script}")
        if is_committed and Path.cwd() == repository.top:
            return command
        return (*command[:at], str(script.absolute()), *command[at + 1 :])

    @classmethod
    def of(cls, repository: Repository | None) -> GitSettings:
        """Return the settings of a command that has no options for them, such as a gate's."""
        if repository is None:
            return cls()
        values = repository.setting("mesh.checkTimeout")
        if values and not (values[-1].isdecimal() and int(values[-1])):
            raise UsageError(
                f"mesh.checkTimeout is {values[-1]!r:.40}, which is not a number of seconds",
                hint="correct it: git config mesh.checkTimeout SECONDS",
            )
        start = next(reversed(repository.setting("mesh.start")), None) or None
        variables = tuple(dict.fromkeys(filter(None, repository.setting("mesh.env"))))
        timeout_s = int(values[-1]) if values else TIMEOUT_S
        return cls(check_timeout=timeout_s, services=Services(start, variables))

    def shell(self, stopping: threading.Event | None = None, clock: Clock = SYSTEM) -> Shell:
        return Shell(self.check_timeout, stopping or clock.event(), clock, self.services)

    def setup_in(self, repository: Repository) -> str | None:
        return self.setup or next(reversed(repository.setting("mesh.setup")), None)

    def lander(self, repository: Repository, shell: Shell, **selection: str | None) -> Lander:
        """
        Build the `Lander` that merges finished tasks into the target branch.

        *selection* has further arguments for the `landing_queue` operation, which lists those
        tasks.
        """
        branch = self.branch
        via = self.via or DEFAULT_REMOTE
        if branch is None or not repository.is_branch_name(branch):
            raise UsageError(
                f"{branch!r:.80} is not a valid branch name",
                hint="use a git branch name, such as main",
            )
        remote = open_remote(
            repository, via, branch, shell, self.setup_in(repository), push_rate=self.push_rate
        )
        check = self.check or None
        setup = self.setup_in(repository)
        open_merger = mergers(repository, shell, check, setup)
        # In a shallow clone, a lander could miss that a task has already landed.
        selection |= {"branch": branch, "via": via, "repository": repository.full_identity()}
        target = TargetBranch(
            remote, selection, self.squash, self.repair, protect=self.protect, tests=self.tests
        )
        target.schedule.is_thrifty = repository.is_set_up
        return Lander(target, shell, open_merger, check, self.check_jobs, setup=setup)

    def workspace(
        self,
        folder: Path,
        shell: Shell,
        under: str | None,
        to_writer: Callable[[Lander], object] | None = None,
        *,
        agent: str | None = None,
    ) -> tuple[Workspace, LandingJob | None]:
        """
        Build the workspace of a worker that was started in *folder*, and its landing job.

        *to_writer* routes the lander through pull requests. *agent* is the value of `--agent`.
        """
        if not self.uses_worktrees:
            with suppress(LocalError):
                identity = Repository.open(folder).identity()
                return SharedFolder(folder, task_filter={"repository": identity}), None
            return SharedFolder(folder), None
        repository = Repository.open(folder, shell.clock)
        workspace = GitWorkspace(
            repository, repository.identity(), shell, self.setup_in(repository)
        )
        if self.branch is None:
            return workspace, None
        lander = self.lander(repository, shell, under=under)
        if to_writer is not None:
            to_writer(lander)
            workspace.needs_pull_request = True
        workspace.remote = lander.remote
        workspace.check = self.check
        workspace.stacks = self.stack
        workspace.protect = self.protect
        workspace.tests = self.tests
        job = LandingJob(lander)
        if agent or self.stack:
            workspace.early_check = EarlyCheck(lander, to_writer is not None, job.restart_expecting)
        return workspace, job
