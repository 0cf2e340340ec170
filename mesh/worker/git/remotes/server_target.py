"""
Following the target on a git server, and deciding what its absence means.

A target that never existed starts from the server's default branch. So does one whose last tip was
merged into a default branch that already existed, as when a pull request is merged and its branch
deleted. Any other has vanished: creating it again could undo a rename or drop landed work.
"""

from __future__ import annotations

from urllib.parse import quote

from attrs import define

from mesh.worker.git.remotes.remote import Offline, TargetVanished
from mesh.worker.git.remotes.server_link import ServerLink
from mesh.worker.protocols import Client


@define
class ServerTarget:
    """
    The target *branch* on a git server.

    Attributes:
        start: The commit at which the last fetch allowed the branch to be created.
    """

    link: ServerLink
    branch: str
    start: str | None = None
    _remembered: str | None = None
    _knows_default: bool = False

    def fetch(self, client: Client) -> str:
        """Fetch the target and the tasks' branches; return the tip on which to build."""
        # The fetch deletes this reference if the branch is gone.
        if self._remembered is None and (tip := self.link.known(self.branch)):
            self.remember(tip)
        self.link.fetch(self.branch, "mesh/")
        if (tip := self.link.known(self.branch)) is None:
            self.start = None
            self.start = start = self._find_start(client)
            return start
        self.remember(tip)
        if not self._knows_default:
            default = self.link.default_branch()
            if default is not None:
                self.link.repository.set_reference(self._note("default", default), tip)
            self._knows_default = True
        return tip

    def remember(self, tip: str) -> None:
        """Note that the target exists, in a reference that no `git fetch --prune` deletes."""
        self.start = None
        if tip != self._remembered:
            self.link.repository.set_reference(self._note("tip"), tip)
            self._remembered = tip

    def known_tip(self) -> str:
        link = self.link
        tip = link.known(self.branch) or self.start or self._last_tip() or link.known("HEAD")
        if tip is None:
            raise Offline(
                f"{link.repository.top} has never fetched {self.branch} from {link.via}",
                hint="work starts when the server can be reached",
            )
        return tip

    def _find_start(self, client: Client) -> str:
        link = self.link
        branch = self.branch
        default = link.default_branch()
        if default is not None:
            link.fetch(default)
        if default is None or (start := link.known(default)) is None:
            raise TargetVanished(
                f"the git remote {link.via} has neither the branch {branch} nor a default branch",
                hint=f"push a first commit: git push {link.via} COMMIT:refs/heads/{branch}",
            )
        for tip in filter(None, (self._last_tip(), self._last_landing(client))):
            if not self._was_merged(tip, default, start):
                raise TargetVanished(
                    f"the branch {branch} is gone from the git remote {link.via}; it was at "
                    f"{tip[:12]}",
                    hint=f"if it was renamed, run `mesh land NEW --instead-of {branch}` and "
                    f"restart workers with `--land NEW`; to start it again from {default}: "
                    f"git push {link.via} {start[:12]}:refs/heads/{branch}",
                )
        link.repository.set_reference(self._note("default", default), start)
        return start

    def _was_merged(self, tip: str, default: str, default_tip: str) -> bool:
        """Whether *tip* was merged into *default*, as opposed to the target renamed to it."""
        repository = self.link.repository
        if not (repository.has(tip) and repository.contains(default_tip, tip)):
            return False
        if repository.resolve(self._note("default", default)):
            return True
        if repository.resolve(self._note("default", self.branch)):
            return False
        # This clone never saw the branch. Only a merge commit shows that there were two.
        return tip not in repository.git("rev-list", "--first-parent", default_tip).split()

    def _last_tip(self) -> str | None:
        return self.link.repository.resolve(self._note("tip"))

    def _last_landing(self, client: Client) -> str | None:
        """Ask the mesh, because another clone may have created the branch."""
        target = {"repository": self.link.repository.identity(), "branch": self.branch}
        return client.call("landing_last", target)["commit"]

    def _note(self, *names: str) -> str:
        """Return a reference under which this clone notes something about the target."""
        parts = (self.link.via, self.branch, *names)
        return f"refs/mesh/target/{'/'.join(quote(part, safe='') for part in parts)}"
