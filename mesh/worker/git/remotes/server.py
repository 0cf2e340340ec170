"""Exchanging commits through a git server, which also decides races between landers."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from attrs import define, field

from mesh.core.branches import prefix_of, saved_branch
from mesh.core.errors import MeshError, Precondition, Unavailable
from mesh.worker.git.branches.task_branch import CONTINUED
from mesh.worker.git.clones.process import Result
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes import failures
from mesh.worker.git.remotes.pre_push import PrePush
from mesh.worker.git.remotes.publishing import UNPUBLISHED
from mesh.worker.git.remotes.push_rate import PushRate, RateReached
from mesh.worker.git.remotes.pusher import lease
from mesh.worker.git.remotes.remote import ChangeRefused, TargetRefused
from mesh.worker.git.remotes.server_link import ServerLink
from mesh.worker.git.remotes.server_target import ServerTarget
from mesh.worker.git.worktrees.worktree import Worktree
from mesh.worker.protocols import Client

#: `UNDELETED/VIA/BRANCH` is a needless branch that is still on the server.
UNDELETED: Final = "refs/mesh/undeleted"
#: Suffixes of the branches that are always overwritten: for a checkpoint, and for finding out what
#: a server refuses.
CHECKPOINT: Final = ".checkpoint"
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
    rate: PushRate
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
        self.link = ServerLink(self.repository, self.via, rate=self.rate)
        self._target = ServerTarget(self.link, self.branch)

    def fetch(self, client: Client) -> str:
        return self._target.fetch(client)

    def known_tip(self) -> str:
        return self._target.known_tip()

    # -- tasks -----------------------------------------------------------------------------------

    def obtain(self, client: Client, task: str, commit: str) -> bool:  # noqa: ARG002 - the interface
        return self.repository.has(commit)

    def publish(self, client: Client, task: str, branch: str, commit: str) -> None:
        if refusal := self._refused.pop(commit, None):
            raise _change_refused(refusal)
        old = self.link.known(branch)
        if old == commit:
            return
        # First, so that no lander takes the commit for a person's if it is never delivered.
        with suppress(MeshError):
            client.call("landing_push", {"node": task, "commit": commit})
        if old is not None and not self.repository.contains(commit, old):
            continued = self.repository.resolve(f"{CONTINUED}/{branch}")
            if continued is None or not self.repository.contains(continued, old):
                branch = saved_branch(branch, commit)
                old = None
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
        link = self.link
        options = () if old is None else (lease(branch, old),)
        result = link.upload_lfs(commit, branch) or link.pusher.move_with_others(
            commit, branch, *options
        )
        if options and "[rejected]" in result.output:
            result = self.link.upload(commit, branch)  # It may have been deleted, or moved ahead.
        elif (
            "[remote rejected]" in result.output
            and old
            and not self.repository.contains(commit, old)
        ):
            # Some servers forbid every forced push.
            result = self.link.upload(commit, saved_branch(branch, commit))
        if "[rejected]" in result.output:
            # Another attempt has published different commits. Both are kept.
            result = self.link.upload(commit, saved_branch(branch, commit))
        if result.code == 0 and self.repository.resolve(f"{CONTINUED}/{branch}"):
            self.repository.git.run("update-ref", "-d", f"{CONTINUED}/{branch}")
        return self.link.refusal(result)

    def checkpoint(self, client: Client, task: str, branch: str, commit: str) -> None:  # noqa: ARG002
        # Workers fetch only branches, so a checkpoint cannot hide outside refs/heads.
        name = f"{branch}{CHECKPOINT}"
        head = self._without_ci(commit)
        link = self.link
        if (refusal := self.hook.for_checkpoints().refusal(head, name, link.known(name))) is None:
            failure = link.upload_lfs(head, name)
            result = failure or link.pusher.move(head, name, "--force", may_wait=False)
            refusal = link.refusal(result)
        if refusal:
            raise _change_refused(refusal)

    def clean_up(
        self, task: str, tip: str, *, delivered: str | None = None, keep: str = ""
    ) -> None:
        obsolete = self._obsolete(task, tip, delivered)
        obsolete.pop(keep, None)
        self._delete(obsolete)

    def _obsolete(self, task: str, tip: str, delivered: str | None) -> dict[str, str | None]:
        """
        Return the branches of *task* that are needless once the target is at *tip*.

        Each comes with the commit at which it must still be, or with None if any will do.
        """
        repository = self.repository
        folder = self.link.tracking("")
        holders = list(filter(None, (delivered, tip)))
        obsolete: dict[str, str | None] = {}
        for reference, commit in repository.references(f"{folder}{prefix_of(task)}*").items():
            if reference.endswith((CHECKPOINT, _PROBE)):
                obsolete[reference.removeprefix(folder)] = None
            elif any(repository.has(it) and repository.contains(it, commit) for it in holders):
                obsolete[reference.removeprefix(folder)] = commit
        obsolete.pop(self.branch, None)
        return obsolete

    def _delete(self, branches: Mapping[str, str | None]) -> None:
        try:
            self.link.pusher.delete(branches)
        except RateReached:
            raise  # The landing is not recorded yet, so the next lander comes here again.
        except Unavailable:
            for branch in branches:
                if commit := self.link.known(branch):
                    self.delete_later(branch, commit)

    def delete_later(self, branch: str, commit: str) -> None:
        """Leave *branch* to `finish_deletions`, if the server has it at *commit*."""
        if self.link.known(branch) == commit:
            self.repository.set_reference(f"{UNDELETED}/{self.via}/{branch}", commit)

    def finish_deletions(self, references: Mapping[str, str]) -> None:
        """Delete the branches that *references* list as `UNDELETED`, unless they have moved."""
        folder = f"{UNDELETED}/{self.via}/"
        left = {
            name.removeprefix(folder): commit
            for name, commit in references.items()
            if name.startswith(folder)
        }
        self.link.pusher.delete({it: at for it, at in left.items() if self.link.known(it) == at})
        for branch, commit in left.items():
            self.repository.git.run("update-ref", "-d", f"{folder}{branch}", commit)

    def checkpoints(self) -> dict[str, str]:
        """Return the commit of each checkpoint's branch, as of the last fetch or push."""
        found = self.repository.references(self.link.tracking(f"mesh/*{CHECKPOINT}"))
        return {name.removeprefix(self.link.tracking("")): it for name, it in found.items()}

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
        delivered: str | None = None,
    ) -> bool:
        assert self.repository.contains(commit, onto), "the lease below must not rewrite history"
        refusal = self.hook.refusal(commit, self.branch, onto, worktree)
        is_hooks = refusal is not None
        if refusal is None:
            obsolete = {} if task is None else self._obsolete(task, commit, delivered)
            if (result := self._advance(client, commit, onto, obsolete)) is None:
                return False
            if result.code == 0:
                self._target.remember(commit)
                self._blameless.clear()
                return True
            # This also covers a push that took effect although its answer was lost.
            is_overtaken = "[rejected]" in result.output or failures.is_passing(result)
            if self.fetch(client) != onto or is_overtaken:
                return False
            refusal = self.link.refusal(result)
        tree = self.repository.tree_of(commit)
        if task is not None and tree not in self._blameless:
            self._raise_if_refused_on_task_branch(task, commit, onto, by_hook=is_hooks)
            self._blameless.add(tree)
        raise TargetRefused(
            f"the push to {self.branch} was refused: {refusal}",
            hint="if the branch is protected, set pull-request = true in the project file, or add "
            "--pull-request; or land on an integration branch: "
            f"`mesh land integration --instead-of {self.branch}` for the waiting tasks, "
            "and `--land integration` for workers",
        )

    def _advance(
        self, client: Client, commit: str, onto: str, obsolete: Mapping[str, str | None]
    ) -> Result | None:
        """Push the target, if possible with the deletion of *obsolete*; None if it has moved."""
        # Without a lease, the push would also succeed if the branch had been deleted or rewound.
        link = self.link
        old = None if self._target.start == onto else onto
        if failure := link.upload_lfs(commit, self.branch):
            return failure
        has_landed = link.pusher.move_and_delete(commit, self.branch, old, obsolete)
        if has_landed:
            return Result(0, "", "")
        if has_landed is not None and self.fetch(client) != onto:
            return None
        return link.pusher.move(commit, self.branch, lease(self.branch, old))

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
        references = self.repository.references
        prefix = prefix_of(task)
        pushed = references(f"{self.link.tracking(prefix)}*")
        is_pending = references(f"{UNPUBLISHED}/{self.via}/{prefix}*")
        return not is_pending and not all(name.endswith((CHECKPOINT, _PROBE)) for name in pushed)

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
            self._delete({name: None})
        return refusal


def _change_refused(refusal: str) -> ChangeRefused:
    return ChangeRefused(
        f"the task's commits were refused: {refusal}",
        hint="remove the cause from every commit of the task",
    )
