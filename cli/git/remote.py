"""The interface between landing and the way in which commits travel between machines."""

from __future__ import annotations

from typing import Final, Protocol

from cli.worker.protocols import Client

#: The value of `--via` that selects bundles in the mesh's files. Any other names a git remote.
VIA_MESH: Final = "mesh"
DEFAULT_REMOTE: Final = "origin"


class Remote(Protocol):
    """
    A target branch, and the place where the commits of tasks are exchanged.

    Methods that communicate raise `Unavailable` if that is impossible now, and `Denied` if the
    other side refuses.
    """

    @property
    def branch(self) -> str:
        """The target branch."""

    @property
    def via(self) -> str:
        """`VIA_MESH`, or the name of a git remote."""

    def fetch(self, client: Client) -> str:
        """Bring the target up to date in this clone, and return its tip."""

    def known_tip(self) -> str:
        """Return the tip as of the last fetch, or the commit at which a new target will start."""

    def obtain(self, client: Client, task: str, commit: str) -> bool:
        """Get a commit that was published for *task*; return whether it is here. Fetch first."""

    def publish(self, client: Client, task: str, branch: str, commit: str) -> None:
        """Share *commit*, which is the tip of the task's *branch* or a snapshot of it."""

    def push(self, client: Client, commit: str, *, onto: str) -> bool:
        """Advance the target from *onto* to its child *commit*; false if the target has moved."""

    def clean_up(self, task: str, tip: str) -> None:
        """Delete what was published for a task that has landed, if possible."""
