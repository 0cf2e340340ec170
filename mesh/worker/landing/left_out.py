"""
Commits on a task's branch that have not landed with it.

Only the delivered commit was reviewed, so they are not merged. The task is flagged instead.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from mesh.core.branches import ID_CHARACTERS, prefix_of
from mesh.core.errors import MeshError
from mesh.worker.git.clones.process import valid_unicode
from mesh.worker.git.remotes.remote import Remote
from mesh.worker.git.remotes.server import ServerRemote
from mesh.worker.protocols import Client


def task_branches(server: ServerRemote, task: str = "") -> dict[str, str]:
    """Return the commits of the server's branches for *task*, or for all, as of the last fetch."""
    found = server.repository.references(server.link.tracking(f"{prefix_of(task)}*"))
    named = ((name.removeprefix(server.link.tracking("")), it) for name, it in found.items())
    # A word after a dot marks a checkpoint, a saved copy or a pull request.
    return {name: it for name, it in named if "." not in name or name.split(".")[-1].isdecimal()}


def report_commits(client: Client, remote: Remote, task: str, landed: Sequence[str]) -> None:
    """Flag *task* for each of its branches that has more than the target and what has *landed*."""
    if not isinstance(remote, ServerRemote):
        return
    with suppress(MeshError):
        for branch, commit in task_branches(remote, task).items():
            known = [it for it in (*landed, remote.known_tip()) if remote.repository.has(it)]
            listing = ("log", "--no-show-signature", "--no-merges", "--format=%h %s (%an)")
            if lines := remote.repository.git(*listing, commit, "--not", *known, "--").splitlines():
                more = f" and {len(lines) - 1} more" if lines[1:] else ""
                text = f"commit {lines[0][:200]}{more} on {remote.via}/{branch} did not land"
                is_on_top = any(remote.repository.contains(commit, it) for it in known[:-1])
                report(client, task, commit, valid_unicode(text), diverges=not is_on_top)


def report(client: Client, task: str, key: str, text: str, **more: object) -> None:
    arguments = {"node": task, "key": key, "text": text, **more}
    if client.call("landing_left_out", arguments):
        client.echo(f"flagged {task[:ID_CHARACTERS]}  {text.splitlines()[0]}")
