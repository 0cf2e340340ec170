"""Choosing the `Remote` that `--via` names."""

from __future__ import annotations

from contextlib import suppress

from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes.bundles import BundleRemote
from mesh.worker.git.remotes.pre_push import PrePush
from mesh.worker.git.remotes.push_rate import PushRate
from mesh.worker.git.remotes.remote import (
    DEFAULT_REMOTE,
    VIA_MESH,
    NoLander,
    Remote,
    TargetVanished,
)
from mesh.worker.git.remotes.server import ServerRemote
from mesh.worker.protocols import Client
from mesh.worker.shell import Shell


def open_remote(
    repository: Repository,
    via: str,
    branch: str,
    shell: Shell,
    setup: str | None = None,
    *,
    push_rate: int | None = None,
) -> Remote:
    """*shell* runs the pre-push hook, and *setup* prepares a worktree for it."""
    hook = PrePush(repository, via, shell, setup)
    if via == VIA_MESH:
        return BundleRemote(repository, branch, hook)
    rate = PushRate(repository, via, push_rate, shell.stopping)
    return ServerRemote(repository, via, branch, hook, rate)


def fetch_delivery(repository: Repository, client: Client, task: str, commit: str) -> bool:
    """
    Fetch the commit that an agent submitted for *task*; return whether this clone now has it.

    It comes from wherever that agent uploaded it: a git remote, or a git bundle stored in the mesh.
    """
    change = client.call("diff", {"node": task})
    via = change["via"]
    target = change["target"]
    if target is None or not repository.is_branch_name(target):
        return False
    # Remotes can have other names in this clone, and only its own settings say where they are.
    if via is None or via not in {VIA_MESH, *repository.git("remote").split("\n")}:
        via = DEFAULT_REMOTE
    remote = open_remote(repository, via, target, Shell())
    with suppress(TargetVanished, NoLander):
        remote.fetch(client)
    return remote.obtain(client, task, commit)
