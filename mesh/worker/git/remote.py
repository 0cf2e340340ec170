"""The interface between landing and the way in which commits travel between machines."""

from __future__ import annotations

from typing import Final, Protocol

from mesh.worker.protocols import Client

#: The value of `--via` that selects bundles in the mesh's files. Any other names a git remote.
VIA_MESH: Final = "mesh"
DEFAULT_REMOTE: Final = "origin"


class Remote(Protocol):
    """
    The interface for exchanging git commits between machines, by git server or by bundles.

    It covers the tasks' commits and the target branch into which they are merged. Methods that
    communicate raise `Unavailable` if that is impossible now, and `Denied` if the other side
    refuses.
    """

    @property
    def branch(self) -> str:
        """The name of the target branch, into which finished tasks are merged."""

    @property
    def via(self) -> str:
        """How commits travel: the name of a git remote, or `mesh` for replicated git bundles."""

    def fetch(self, client: Client) -> str:
        """Fetch the target branch into this clone, and return its tip commit."""

    def known_tip(self) -> str:
        """
        Return the target branch's tip as of the last fetch, without using the network.

        If the branch does not exist yet, this is the commit at which it will start.
        """

    def obtain(self, client: Client, task: str, commit: str) -> bool:
        """
        Download *commit*, which another machine made for *task*; return whether it is here now.

        Call `fetch` first.
        """

    def publish(self, client: Client, task: str, branch: str, commit: str) -> None:
        """
        Upload a task's *commit* to the git server or the mesh, for other machines to fetch.

        It is either the head of the task's git *branch*, or a snapshot of uncommitted work on it.
        """

    def push(self, client: Client, commit: str, *, onto: str) -> bool:
        """Advance the target branch from *onto* to its descendant *commit*; False if it moved."""

    def clean_up(self, task: str, tip: str) -> None:
        """
        Delete the branches that were pushed to the git server for a merged *task*, if possible.

        *tip* is the target branch's head. A branch that it does not contain is kept, unless that
        only has a snapshot of uncommitted work.
        """
