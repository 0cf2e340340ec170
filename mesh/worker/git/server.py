"""Exchanging commits through a git server, which also decides races between landers."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import Final

from attrs import define

from mesh.core.errors import Precondition, Unavailable
from mesh.worker.git.process import NETWORK_S_MAX, Result
from mesh.worker.git.remote import Offline, TargetRefused
from mesh.worker.git.repository import Repository
from mesh.worker.git.task_branch import prefix_of
from mesh.worker.git.worktree import Worktree
from mesh.worker.protocols import Client

#: After a failure the server is left alone for this long, or for a multiple of the time it cost.
RETRY_S: Final = 3.0
RETRY_FACTOR: Final = 2
#: The suffix of the branch for a snapshot of uncommitted work. Only such branches are overwritten.
_CHECKPOINT: Final = ".checkpoint"
#: What a server reports while another push holds the reference.
_CONTENDED: Final = ("cannot lock ref", "failed to update ref", "failed to lock")


@define
class ServerRemote:
    """Exchanges commits by fetching from and pushing to a configured git remote."""

    repository: Repository
    via: str
    branch: str
    _retry_at_s: float = 0.0
    _failure: str = ""

    def __attrs_post_init__(self) -> None:
        if self.via.startswith("-") or not self.repository.setting(f"remote.{self.via}.url"):
            raise Precondition(
                f"the repository {self.repository.top} has no remote {self.via!r:.80}",
                hint="name one with --via REMOTE, or land without a git server: --via mesh",
            )

    def fetch(self, client: Client) -> str:  # noqa: ARG002 - the interface
        # A pattern, unlike a plain name, may match nothing.
        patterns = [f"+refs/heads/{n}*:{self._tracking(n)}*" for n in (self.branch, "mesh/")]
        options = ("--quiet", "--prune", "--no-tags", "--no-write-fetch-head")
        result = self._communicate(
            "fetch", *options, "--no-recurse-submodules", self.via, *patterns
        )
        if result.code:
            raise self._unreachable(result.reason)
        return self.known_tip()

    def known_tip(self) -> str:
        names = (self._tracking(self.branch), f"refs/heads/{self.branch}", self._tracking("HEAD"))
        return (
            next(filter(None, map(self.repository.resolve, names)), None) or self.repository.head()
        )

    def obtain(self, client: Client, task: str, commit: str) -> bool:  # noqa: ARG002 - the interface
        return self.repository.has(commit)

    def publish(self, client: Client, task: str, branch: str, commit: str) -> None:  # noqa: ARG002
        tip = self.repository.resolve(f"refs/heads/{branch}") or commit
        result = self._push(f"{tip}:refs/heads/{branch}")
        if tip != commit:
            result = self._push(f"+{commit}:refs/heads/{branch}{_CHECKPOINT}")
        elif "[rejected]" in result.output:
            # Another attempt has published different commits. Both are kept.
            result = self._push(f"{commit}:refs/heads/{branch}.saved-{commit[:12]}")
        if result.code and "rejected]" in result.output:
            raise TargetRefused(
                f"the git remote {self.via} refused the branch {branch}: {_refusal(result)}",
                hint="configure the remote to allow pushes to branches named mesh/*",
            )
        if result.code:
            raise self._unreachable(result.reason)

    def push(
        self,
        client: Client,
        commit: str,
        *,
        onto: str,
        worktree: Worktree | None = None,  # noqa: ARG002 - the interface
        task: str | None = None,  # noqa: ARG002
    ) -> bool:
        result = self._push(f"{commit}:refs/heads/{self.branch}")
        if result.code == 0:
            self.repository.git.run("update-ref", self._tracking(self.branch), commit)
            return True
        # This also covers a push that took effect although its answer was lost.
        if self.fetch(client) != onto or any(
            text in result.output + result.errors for text in _CONTENDED
        ):
            return False
        if "[remote rejected]" not in result.output:
            raise self._unreachable(result.reason)
        raise TargetRefused(
            f"the git remote {self.via} refused the push to {self.branch}: {_refusal(result)}",
            hint="if the branch is protected, land on an integration branch and open a pull "
            f"request from it: `mesh land integration --instead-of {self.branch}` for the waiting "
            "tasks, and `--land integration` for workers",
        )

    def checkpoint(self, client: Client, task: str, branch: str, commit: str) -> None:
        self.publish(client, task, branch, commit)

    def clean_up(self, task: str, tip: str, *, delivered: str | None = None) -> None:
        pattern = f"{self._tracking(prefix_of(task))}*"
        merged = self.repository.references(pattern, merged_into=tip)
        if self.repository.has(delivered):
            merged |= self.repository.references(pattern, merged_into=delivered)
        names = [*merged, *self.repository.references(f"{pattern}{_CHECKPOINT}")]
        branches = {name.removeprefix(self._tracking("")) for name in names} - {self.branch}
        if branches:
            with suppress(Unavailable):
                self._push(*(f":refs/heads/{branch}" for branch in sorted(branches)))

    def _tracking(self, branch: str) -> str:
        return f"refs/remotes/{self.via}/{branch}"

    def _push(self, *refspecs: str) -> Result:
        return self._communicate("push", "--porcelain", "--no-follow-tags", self.via, *refspecs)

    def _communicate(self, *arguments: str) -> Result:
        # Concurrent commands in one clone would fail on each other's remote-tracking references.
        with self.repository.lock("remote"):
            began_s = time.monotonic()
            if began_s < self._retry_at_s:
                raise Offline(self._failure, hint="the work is kept and sent later")
            try:
                result = self.repository.git.run(*arguments, timeout_s=NETWORK_S_MAX)
            except Unavailable as error:
                result = Result(128, "", error.message)
            if result.code == 128:
                raise self._unreachable(result.reason, RETRY_FACTOR * (time.monotonic() - began_s))
            return result

    def _unreachable(self, reason: str, pause_s: float = 0.0) -> Unavailable:
        self._retry_at_s = time.monotonic() + max(RETRY_S, pause_s)
        self._failure = f"cannot exchange commits with {self.via}: {reason}"
        return Offline(self._failure, hint="the work is kept and sent later")


def _refusal(result: Result) -> str:
    """Return the git server's reason for refusing a push, and git's summary of it."""
    messages = [
        line[7:].strip() for line in result.errors.splitlines() if line.startswith("remote:")
    ]
    summary = [line.split("\t")[-1] for line in result.output.splitlines() if line.startswith("!")]
    return " ".join(filter(None, [*messages, *summary]))[:600]
