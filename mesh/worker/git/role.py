"""Housekeeping of the one machine that merges into the target branch with `--via mesh`."""

from __future__ import annotations

from attrs import define

from mesh.core.errors import Conflict
from mesh.worker.git.bundles import BundleRemote
from mesh.worker.git.process import MECHANICAL
from mesh.worker.protocols import Client


@define
class RoleHolder:
    """
    Housekeeping for the one machine that may merge finished tasks into a git branch.

    This is for `mesh land --via mesh`, where there is no git server and the branch is replicated
    between nodes as git bundles. It keeps the local branch in sync with that copy. It also requeues
    merges that a predecessor made after it was replaced, which never reached the branch.
    """

    remote: BundleRemote
    _audited: int | None = None
    _synced: tuple[str | None, str] | None = None

    def maintain(self, client: Client) -> None:
        """
        Sync the local git branch with its copy in the mesh, and requeue merges that it lacks.

        Only one machine may merge tasks into the branch. If this one replaced a machine that was
        still running, that machine's later merges are missing and must be redone. This is called
        between passes over the merge queue.

        Raises:
            Conflict: Another machine has taken over merging into the branch.
        """
        remote, role = self.remote, self.remote.role(client)
        if not role["is_mine"]:
            raise Conflict(
                f"{role['holder']} has taken over merging into {remote.branch} (epoch "
                f"{role['epoch']})",
                hint=(
                    "stop running `mesh land` here; merges made here after the takeover are not on "
                    "the shared branch, and that machine will redo them"
                ),
            )
        local = remote.repository.resolve(f"refs/heads/{remote.branch}")
        if self._synced != (local, role["segments"][-1]["commit"]):
            tip = remote.fetch(client)
            self._sync_branch(client, local, tip)
            self._synced = (local, tip)
        if self._audited != role["superseded_writes"]:
            self._audit(client)
            self._audited = role["superseded_writes"]

    def _audit(self, client: Client) -> None:
        """
        Requeue tasks that are recorded as merged, but whose merge the target git branch lacks.

        Only one machine may merge into the branch. One that was replaced while disconnected keeps
        merging into its own copy, so those merges must be redone here.
        """
        landings = client.call("lander_audit", self.remote.target)
        if not landings:
            return
        history = set(self.remote.repository.git("rev-list", self.remote.fetch(client)).split())
        for landing in landings:
            if landing["commit"] not in history:
                client.call("landing_reopen", {"node": landing["id"], "commit": landing["commit"]})
                client.echo(f"reopened {landing['short']}  it was landed after the handover")

    def _sync_branch(self, client: Client, local: str | None, tip: str) -> None:
        """
        Fast-forward the local git branch to *tip*, the head of its copy in the mesh.

        If the local branch is ahead instead, its new commits are published to the other machines.
        """
        repository, branch = self.remote.repository, self.remote.branch
        if local == tip:
            return
        if local is not None and repository.contains(local, tip):
            if self.remote.push(client, local, onto=tip):
                client.echo(f"published {local[:12]}, which was committed to {branch} here")
            return
        checkout = repository.checkout_of(branch)
        if local is not None and not repository.contains(tip, local):
            client.echo(f"the local {branch} has diverged; to publish it: git merge mesh/{branch}")
        elif checkout is None:
            repository.git(*MECHANICAL, "update-ref", f"refs/heads/{branch}", tip, local or "")
        else:
            git = repository.git.inside(checkout)
            update = ("merge", "--quiet", "--ff-only", "--no-overwrite-ignore", tip)
            if git("status", "--porcelain", "-uno") or not git.succeeds(*MECHANICAL, *update):
                client.echo(
                    f"{checkout} has uncommitted changes and was left alone; to update it: "
                    f"git merge --ff-only mesh/{branch}"
                )
