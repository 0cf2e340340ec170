"""The fetch before an agent starts, which may end the pause that follows a failed fetch."""

from __future__ import annotations

from mesh.worker.git.remotes.remote import Offline, Remote
from mesh.worker.git.remotes.server import ServerRemote
from mesh.worker.protocols import Client


def fetch_for_agent(remote: Remote, client: Client) -> str:
    """
    Like `Remote.fetch`, but try again at once if the node knows of a landing that the clone lacks.

    The news of that landing suggests that the network is back, and an agent that starts without it
    would work on old code. Refused credentials are not tried again, since servers ban such clients.
    """
    try:
        return remote.fetch(client)
    except Offline:
        if not (isinstance(remote, ServerRemote) and _lacks_landing(remote, client)):
            raise
    remote.link.end_rest()
    return remote.fetch(client)


def _lacks_landing(server: ServerRemote, client: Client) -> bool:
    repository = server.repository
    target = {"repository": repository.identity(), "branch": server.branch}
    if (landed := client.call("landing_last", target)["commit"]) is None:
        return False
    tip = server.link.known(server.branch)
    return not (tip and repository.has(landed) and repository.contains(tip, landed))
