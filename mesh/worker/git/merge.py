"""Merging a delivered commit into the target and checking the result, in a private worktree."""

from __future__ import annotations

import re
from typing import Final

from attrs import frozen

from mesh.core.errors import Precondition
from mesh.worker.git.preparation import prepare
from mesh.worker.git.process import MECHANICAL
from mesh.worker.git.repository import Repository
from mesh.worker.git.task_branch import name_files, one_line
from mesh.worker.git.worktree import Worktree, unresolved_files
from mesh.worker.shell import Shell, ShellResult, mask

_TRAILER: Final = "Mesh-Task"
#: Shell exit codes for a program that is missing or not executable.
_CANNOT_RUN: Final = (126, 127)
#: Output quoted in a rejection, which is stored in the log. The attached file has more.
_QUOTED_CHARACTERS_MAX: Final = 3_000


@frozen
class Merged:
    """The result of a successful merge: its commit, and the passed check if one is configured."""

    commit: str
    check: ShellResult | None


@frozen
class Unchanged:
    """The result of merging a task's commit that adds nothing to the target branch."""


@frozen
class Rejected:
    """The result of a merge that needs rework, for example after a conflict or a failed check."""

    reason: str
    check: ShellResult | None = None


def merge_message(title: str, key: str) -> str:
    """
    Return the merge commit message for a task, with *key* in a `Mesh-Task` trailer.

    `find_landing` searches for that trailer.
    """
    return f"Merge: {one_line(title)}\n\n{_TRAILER}: {key}\n"


def find_landing(repository: Repository, tip: str, key: str) -> tuple[str, str] | None:
    """
    Find a task's merge commit, by its trailer `Mesh-Task: KEY`, in the history of commit *tip*.

    Returns it and its second parent (the task's commit), or None if the task is not merged.
    """
    assert re.fullmatch(r"[a-z0-9/]+", key), "the node builds keys from an id and a number"
    # Not only first parents: after a `git pull`, earlier landings are behind a second parent.
    search = ("--merges", "--max-count=1", "--parents", "-E", f"--grep=^{_TRAILER}: {key}$")
    commits = repository.git("rev-list", *search, tip).split()
    return (commits[0], commits[2]) if commits else None


@frozen
class Merger:
    """
    Creates and checks merge commits in a private worktree, without pushing them.

    The caller holds the lock that allows one merge at a time in this clone.

    Attributes:
        check: A shell command that must succeed on each merge commit.
        setup: A shell command that prepares a fresh worktree for the check.
    """

    worktree: Worktree
    branch: str
    shell: Shell
    check: str | None = None
    setup: str | None = None

    def merge(self, tip: str, commit: str, message: str) -> Merged | Unchanged | Rejected:
        """
        Merge a task's *commit* onto *tip*, the target branch's head, and run the check command.

        Raises Precondition if the check cannot run on this machine.
        """
        repository = self.worktree.repository
        common = repository.git.run("merge-base", tip, commit).output.strip()
        if not common:
            return Rejected(f"commit {commit[:12]} has no history in common with {self.branch}")
        if common == commit:
            return Unchanged()
        if unresolved := unresolved_files(repository, common, commit):
            return Rejected(f"conflict markers are left in {name_files(unresolved)}")
        self._reset(tip)
        if conflicts := self.worktree.merge(commit, message, "--no-ff", "--commit", "--no-squash"):
            return Rejected(f"merge conflict with {self.branch} in {name_files(conflicts)}")
        merged, tree, before = self.worktree.git(
            "rev-parse", "HEAD", "HEAD^{tree}", f"{tip}^{{tree}}"
        ).split()
        if tree == before:
            return Unchanged()
        check = self._run_check()
        if check is None or not check.has_failed:
            return Merged(merged, check)
        if check.code in _CANNOT_RUN or check.command != self.check:
            self._raise_if_machine_is_broken(tip, check)
        output = check.output[-_QUOTED_CHARACTERS_MAX:].strip()
        return Rejected(
            f"`{mask(check.command)}` {check.ending} after the merge with {self.branch}:\n{output}",
            check,
        )

    def _raise_if_machine_is_broken(self, tip: str, failed: ShellResult) -> None:
        """
        Raise Precondition if a command that *failed* after a merge also fails without it.

        This is only for a missing program or a failed set-up. The check is rerun on *tip*, the
        target branch's head before the merge; the same failure there is not the task's fault.
        """
        self._reset(tip)
        baseline = self._run_check()
        if baseline is not None and (baseline.command, baseline.code) == (
            failed.command,
            failed.code,
        ):
            raise Precondition(
                f"`{failed.command}` cannot run on this machine: {baseline.output[-300:].strip()}",
                hint=(
                    "correct the command or install what it needs; until then the task waits to "
                    "be merged"
                ),
            )

    def _run_check(self) -> ShellResult | None:
        if self.check is None:
            return None
        if failed := prepare(self.worktree, self.shell, self.setup):
            return failed
        return self.shell.run(self.check, self.worktree.folder)

    def _reset(self, tip: str) -> None:
        """Check out commit *tip* and delete all other files, so that no check affects the next."""
        git = self.worktree.git
        if not (
            self.worktree.is_usable()
            and not (self.worktree.folder / ".gitmodules").exists()
            and git.succeeds(*MECHANICAL, "checkout", "--quiet", "--force", "--detach", tip)
            and git.succeeds("clean", "-ffdxq")
        ):
            self.worktree.remove()
            self.worktree.add(tip)
