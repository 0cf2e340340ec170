"""Choosing the `Remote` that `--via` names."""

from __future__ import annotations

from mesh.worker.git.bundles import BundleRemote
from mesh.worker.git.remote import DEFAULT_REMOTE, VIA_MESH, Remote
from mesh.worker.git.repository import Repository
from mesh.worker.git.server import ServerRemote
from mesh.worker.protocols import Client


def open_remote(repository: Repository, via: str, branch: str) -> Remote:
    if via == VIA_MESH:
        return BundleRemote(repository, branch)
    return ServerRemote(repository, via, branch)


def fetch_delivery(repository: Repository, client: Client, task: str, commit: str) -> bool:
    """
    Fetch the commit that an agent submitted for *task*; return whether this clone now has it.

    It comes from wherever that agent uploaded it: a git remote, or a git bundle stored in the mesh.
    """
    change = client.call("diff", {"node": task})
    via, target = change["via"], change["target"]
    if target is None or not repository.is_branch_name(target):
        return False
    # Remotes can have other names in this clone, and only its own settings say where they are.
    if via is None or via not in {VIA_MESH, *repository.git("remote").split("\n")}:
        via = DEFAULT_REMOTE
    remote = open_remote(repository, via, target)
    remote.fetch(client)
    return remote.obtain(client, task, commit)
