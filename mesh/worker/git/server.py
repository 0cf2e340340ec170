"""Exchanging commits through a git server, which also decides races between landers."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from attrs import define, field

from mesh.core.branches import prefix_of
from mesh.core.errors import Precondition, Unavailable
from mesh.worker.git import failures
from mesh.worker.git.pre_push import PrePush
from mesh.worker.git.publishing import UNPUBLISHED
from mesh.worker.git.remote import ChangeRefused, TargetRefused
from mesh.worker.git.repository import Repository
from mesh.worker.git.server_link import ServerLink
from mesh.worker.git.server_target import ServerTarget
from mesh.worker.git.task_branch import CONTINUED
from mesh.worker.git.worktree import Worktree
from mesh.worker.protocols import Client

#: Suffixes of the branches that are always overwritten: for a checkpoint, and for finding out what
#: a server refuses.
_CHECKPOINT: Final = ".checkpoint"
_PROBE: Final = ".probe"
#: GitHub, GitLab, Gitea, Bitbucket and Azure start no CI for a push whose head says this.
_SKIP_CI: Final = "[skip ci]"


@define
class ServerRemote:
    """Exchanges commits by fetching from and pushing to a configured git remote."""

    repository: Repository
    via: str
    branch: str
    hook: PrePush
    link: ServerLink = field(init=False)
    _target: ServerTarget = field(init=False)
    #: The trees that only the target has refused since the last landing. They are not tried again
    #: on a task's branch.
    _blameless: set[str] = field(init=False, factory=set)
    #: The latest commit that could not be published for its content, so that `Publisher` need not
    #: find that out again.
    _refused: dict[str, str] = field(init=False, factory=dict)

    def __attrs_post_init__(self) -> None:
        if self.via.startswith("-") or not self.repository.setting(f"remote.{self.via}.url"):
            raise Precondition(
                f"the repository {self.repository.top} has no remote {self.via!r:.80}",
                hint="name one with --via REMOTE, or land without a git server: --via mesh",
            )
        self.link = ServerLink(self.repository, self.via)
        self._target = ServerTarget(self.link, self.branch)

    def fetch(self, client: Client) -> str:
        return self._target.fetch(client)

    def known_tip(self) -> str:
        return self._target.known_tip()

    # -- tasks -----------------------------------------------------------------------------------

    def obtain(self, client: Client, task: str, commit: str) -> bool:  # noqa: ARG002 - the interface
        return self.repository.has(commit)

    def publish(self, client: Client, task: str, branch: str, commit: str) -> None:  # noqa: ARG002
        if refusal := self._refused.pop(commit, None):
            raise _change_refused(refusal)
        old = self.link.known(branch)
        if old == commit:
            return
        if old is not None and not self.repository.contains(commit, old):
            continued = self.repository.resolve(f"{CONTINUED}/{branch}")
            if continued is None or not self.repository.contains(continued, old):
                branch, old = f"{branch}.saved-{commit[:12]}", None
        if self._publish(commit, branch, old) is None:
            return
        self._raise_if_refused_without_change(branch, old)
        # A hook may be flaky, and a server may have had a bad moment.
        if refusal := self._publish(commit, branch, old):
            self._refused = {commit: refusal}
            raise _change_refused(refusal)

    def _publish(self, commit: str, branch: str, old: str | None) -> str | None:
        if refusal := self.hook.refusal(commit, branch, old):
            return refusal
        lease = () if old is None else (f"--force-with-lease=refs/heads/{branch}:{old}",)
        result = self.link.upload(commit, branch, *lease)
        if lease and "[rejected]" in result.output:
            result = self.link.upload(commit, branch)  # It may have been deleted, or moved ahead.
        elif (
            "[remote rejected]" in result.output
            and old
            and not self.repository.contains(commit, old)
        ):
            # Some servers forbid every forced push.
            result = self.link.upload(commit, f"{branch}.saved-{commit[:12]}")
        if "[rejected]" in result.output:
            # Another attempt has published different commits. Both are kept.
            result = self.link.upload(commit, f"{branch}.saved-{commit[:12]}")
        if result.code == 0:
            self.repository.git.run("update-ref", "-d", f"{CONTINUED}/{branch}")
        return self.link.refusal(result)

    def checkpoint(self, client: Client, task: str, branch: str, commit: str) -> None:  # noqa: ARG002
        # Released workers fetch only branches, so a checkpoint cannot hide outside refs/heads.
        name, head = f"{branch}{_CHECKPOINT}", self._without_ci(commit)
        refusal = self.hook.for_checkpoints().refusal(head, name, self.link.known(name))
        if refusal := refusal or self.link.refusal(self.link.upload(head, name, "--force")):
            raise _change_refused(refusal)

    def clean_up(
        self, task: str, tip: str, *, delivered: str | None = None, keep: str = ""
    ) -> None:
        pattern, references = f"{self.link.tracking(prefix_of(task))}*", self.repository.references
        names = references(f"{pattern}{_CHECKPOINT}", f"{pattern}{_PROBE}")
        for holder in filter(self.repository.has, (tip, delivered)):
            names |= references(pattern, merged_into=holder)
        self._delete(
            {name.removeprefix(self.link.tracking("")) for name in names} - {self.branch, keep}
        )

    def _delete(self, branches: set[str]) -> None:
        if branches:
            with suppress(Unavailable):
                self.link.push(*(f":refs/heads/{branch}" for branch in sorted(branches)))

    def _without_ci(self, commit: str) -> str:
        """
        Return an empty commit on top of *commit*, whose push starts no CI.

        Nothing builds on it, so the mark never reaches the target, whose CI it would turn off. The
        subject is that of *commit*, in case the server has rules for messages.
        """
        subject = self.repository.git("log", "-1", "--no-show-signature", "--format=%s", commit)
        return self.repository.commit_tree(
            f"{commit}^{{tree}}", [commit], f"{subject} {_SKIP_CI}\n"
        )

    # -- the target ------------------------------------------------------------------------------

    def push(
        self,
        client: Client,
        commit: str,
        *,
        onto: str,
        worktree: Worktree | None = None,
        task: str | None = None,
    ) -> bool:
        assert self.repository.contains(commit, onto), "the lease below must not rewrite history"
        old = None if self._target.start == onto else onto
        refusal = self.hook.refusal(commit, self.branch, onto, worktree)
        is_hooks = refusal is not None
        if refusal is None:
            # A plain push would also succeed if the branch had been deleted or rewound meanwhile.
            lease = f"--force-with-lease=refs/heads/{self.branch}:{old or ''}"
            result = self.link.upload(commit, self.branch, lease)
            if result.code == 0:
                self._target.remember(commit)
                self._blameless.clear()
                return True
            # This also covers a push that took effect although its answer was lost.
            is_overtaken = "[rejected]" in result.output or failures.is_passing(result)
            if self.fetch(client) != onto or is_overtaken:
                return False
            refusal = self.link.refusal(result)
        tree = self.repository.git("rev-parse", f"{commit}^{{tree}}")
        if task is not None and tree not in self._blameless:
            self._raise_if_refused_on_task_branch(task, commit, onto, by_hook=is_hooks)
            self._blameless.add(tree)
        raise TargetRefused(
            f"the push to {self.branch} was refused: {refusal}",
            hint="if the branch is protected, add --pull-request; or land on an integration "
            f"branch: `mesh land integration --instead-of {self.branch}` for the waiting tasks, "
            "and `--land integration` for workers",
        )

    # -- whose fault a refusal is ----------------------------------------------------------------

    def _raise_if_refused_on_task_branch(
        self, task: str, commit: str, onto: str, *, by_hook: bool
    ) -> None:
        branch = prefix_of(task)
        if by_hook:
            refusal = self.hook.refusal(commit, branch, onto)
        else:
            refusal = None if self._is_published(task) else self._probe(commit, branch)
        if refusal is not None:
            self._raise_if_refused_without_change(branch, onto)
            raise _change_refused(refusal)

    def _is_published(self, task: str) -> bool:
        references, prefix = self.repository.references, prefix_of(task)
        pushed = references(f"{self.link.tracking(prefix)}*")
        is_pending = references(f"{UNPUBLISHED}/{self.via}/{prefix}*")
        return not is_pending and not all(name.endswith((_CHECKPOINT, _PROBE)) for name in pushed)

    def _raise_if_refused_without_change(self, branch: str, old: str | None) -> None:
        tip = self.known_tip()
        refusal = self.hook.refusal(self._without_ci(tip), branch, old and tip)
        if refusal := refusal or self._probe(tip, branch):
            raise TargetRefused(
                f"a push to {branch} is refused even without the task's change: {refusal}",
                hint=f"make the server and the hook accept {self.branch} on branches named mesh/*",
            )

    def _probe(self, commit: str, branch: str) -> str | None:
        """Return why the server refuses *commit* next to *branch*; None if it accepts it."""
        name = f"{branch}{_PROBE}"
        refusal = self.link.refusal(self.link.upload(self._without_ci(commit), name, "--force"))
        if refusal is None:
            self._delete({name})
        return refusal


def _change_refused(refusal: str) -> ChangeRefused:
    return ChangeRefused(
        f"the task's commits were refused: {refusal}",
        hint="remove the cause from every commit of the task",
    )
