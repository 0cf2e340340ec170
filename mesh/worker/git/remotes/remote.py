"""The interface between landing and the way in which commits travel between machines."""

from __future__ import annotations

from typing import Final, Protocol

from mesh.core.errors import Denied, Unavailable
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes.push_rate import PushRate
from mesh.worker.git.worktrees.worktree import Worktree
from mesh.worker.obstacles import LandingError
from mesh.worker.protocols import Client

#: The value of `--via` that selects bundles in the mesh's files. Any other names a git remote.
VIA_MESH: Final = "mesh"
DEFAULT_REMOTE: Final = "origin"


class Offline(LandingError, Unavailable):
    """The git server cannot be reached. This may pass by itself."""

    code = "offline"
    is_shared = True
    exits_as = Unavailable


class CredentialsRefused(LandingError, Unavailable):
    """The git server refuses this machine's login. Work goes on as if it were offline."""

    code = "credentials_refused"
    is_shared = True
    retryable = False


class ScopeMissing(LandingError, Denied):
    """This machine's login may not push some kind of file. No agent can change that."""

    code = "credentials_refused"
    exits_as = Denied


class TargetVanished(LandingError, Unavailable):
    """The target was deleted or renamed on the git server. Work goes on from its last tip."""

    code = "target_vanished"
    is_shared = True
    retryable = False


class NoLander(Unavailable):
    """With `--via mesh`, no lander has published the target, so there is nothing to start from."""

    code = "no_lander"
    retryable = False


class TargetRefused(LandingError, Denied):
    """The server or the pre-push hook refuses only the target, or a push without the change too."""

    code = "target_refused"
    is_shared = True
    exits_as = Denied


class ChangeRefused(Denied):
    """The server or the pre-push hook refuses a task's commits for what they contain."""

    code = "change_refused"


class Remote(Protocol):
    """
    The interface for exchanging git commits between machines, by git server or by bundles.

    It covers the tasks' commits and the target branch into which they are merged. Methods that
    communicate raise `Unavailable` if that is impossible now, and `Denied` if the other side
    refuses. An error that is not `retryable` needs a person, except for `ChangeRefused`.
    """

    @property
    def repository(self) -> Repository: ...

    @property
    def branch(self) -> str:
        """The name of the target branch, into which finished tasks are merged."""

    @property
    def via(self) -> str:
        """How commits travel: the name of a git remote, or `mesh` for replicated git bundles."""

    @property
    def rate(self) -> PushRate:
        """The limit on pushes. The methods wait for it, or raise `RateReached` after a stop."""

    def fetch(self, client: Client) -> str:
        """Fetch the target branch into this clone, and return its tip commit."""

    def known_tip(self) -> str:
        """
        Return the target branch's tip as of the last fetch, without using the network.

        If the branch does not exist yet, this is the commit at which it will start. It is never
        one that only this clone has; without any other, this raises `Unavailable`.
        """

    def obtain(self, client: Client, task: str, commit: str) -> bool:
        """
        Download *commit*, which another machine made for *task*; return whether it is here now.

        Call `fetch` first.
        """

    def publish(self, client: Client, task: str, branch: str, commit: str) -> None:
        """Upload *commit*, the head of a task's *branch*, for other machines to fetch."""

    def checkpoint(self, client: Client, task: str, branch: str, commit: str) -> None:
        """
        Upload *commit*, a snapshot of unfinished work on *branch*, without starting CI.

        It never waits for the rate, but raises `RateReached`.
        """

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
        """
        Advance the target branch from *onto* to its descendant *commit*; False if it moved.

        The pre-push hook runs in *worktree*, which has *commit* checked out and is set up, or else
        in a temporary one. A refusal can be blamed on the change only if *task* is given.
        The same push may then do the work of `clean_up`, to which *delivered* belongs.
        """

    def clean_up(self, task: str, tip: str, *, delivered: str | None = None) -> None:
        """
        Delete the branches that were pushed to the git server for a landed *task*, if possible.

        A branch is kept if neither *tip*, the target's head, nor the commit *delivered* contains
        it, unless it only has a checkpoint.
        """
