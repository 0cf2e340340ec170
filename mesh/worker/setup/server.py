"""Finding where a clone's work lands: its git remote, the target, and the forge's protection."""

from __future__ import annotations

import os
from contextlib import suppress
from functools import partial
from http import HTTPStatus

from attrs import frozen

from mesh.core.errors import MeshError, Precondition, UsageError
from mesh.worker.forge import discovery
from mesh.worker.forge.discovery import TOKEN_VARIABLES, Location
from mesh.worker.forge.github import GitHub
from mesh.worker.forge.protocol import ForgeRefused, TokenRefused
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes.remote import DEFAULT_REMOTE, VIA_MESH, Offline
from mesh.worker.git.remotes.server_link import ServerLink
from mesh.worker.project.clone import CloneSettings
from mesh.worker.project.file import PATH


@frozen
class Target:
    """
    A branch on which tasks land.

    Attributes:
        via: The git remote, or `mesh`.
        tip: Its commit, or the one at which it will start.
        trouble: Why the server could not be asked, so that *tip* may be outdated.
    """

    branch: str
    via: str
    tip: str
    trouble: str | None = None


@frozen
class Protection:
    """What the forge at *site* says of the target. If *is_protected* is None, *why_unknown*."""

    site: str
    is_protected: bool | None
    why_unknown: str = ""
    is_token_refused: bool = False

    def doubt(self, branch: str, settings: CloneSettings) -> Precondition | None:
        """Return why nothing may land on *branch* until a person has acted, if that is so."""
        direct = "to push straight to it: git config mesh.pullRequest false"
        if settings.value("pull-request") and self.is_token_refused:
            return Precondition(
                f"{self.site} has refused the token: {self.why_unknown}",
                hint="give this machine a valid token",
            )
        if settings.is_set("pull-request"):
            return None
        if self.is_protected is None:
            return Precondition(
                f"it is unknown whether {self.site} protects {branch}, since {self.why_unknown}",
                hint=f"give this machine a valid token; or, {direct}",
            )
        if self.is_protected:
            # Its rules may exempt this user, whose agents would then pass them too.
            return Precondition(
                f"{branch} is protected on {self.site}",
                hint=f"add pull-request = true to {PATH}; or, {direct}",
            )
        return None


def find_remote(repository: Repository) -> str:
    """Return the git remote of a clone that names none; `mesh` if it has no remote."""
    remotes = repository.git("remote").split()
    if not remotes or DEFAULT_REMOTE in remotes:
        return DEFAULT_REMOTE if remotes else VIA_MESH
    followed = repository.configured(f"branch.{_current_branch(repository)}.remote")
    for name in filter(remotes.__contains__, followed if remotes[1:] else remotes):
        return name
    raise Precondition(
        f"this clone has the git remotes {', '.join(remotes)}, and no {DEFAULT_REMOTE}",
        hint="name the one to land on: git config mesh.via REMOTE",
    )


def find_target(repository: Repository, via: str, branch: str | None) -> Target:
    """Fetch *branch*, or else the server's default branch. Raises Precondition, Unavailable."""
    if via == VIA_MESH:
        branch = branch or _current_branch(repository)
        if not branch:
            raise Precondition(
                "no branch is checked out", hint="switch to the branch on which tasks are to land"
            )
        # The lander publishes its own branch, which may be ahead of the copy in the mesh.
        own = repository.resolve(f"refs/heads/{branch}") or repository.head()
        shared = repository.resolve(f"refs/remotes/{VIA_MESH}/{branch}") or own
        return Target(branch, via, own if repository.contains(own, shared) else shared)
    if not repository.configured(f"remote.{via}.url"):
        raise Precondition(
            f"this clone has no git remote {via!r:.80}",
            hint="name the one to land on: git config mesh.via REMOTE",
        )
    link = ServerLink(repository, via)
    trouble = None
    try:
        default = link.default_branch()
        names = (branch or "", default or _current_branch(repository))
        link.fetch(*dict.fromkeys(filter(None, names)))
    except Offline as error:
        head = repository.git.run("symbolic-ref", "-q", link.tracking("HEAD")).output.strip()
        default = head.removeprefix(link.tracking(""))
        trouble = error.message
    default = default or _current_branch(repository)
    if (tip := link.known(branch or default) or link.known(default)) is None:
        raise Precondition(
            trouble or f"the git remote {via} has no branch on which tasks could land",
            hint="try again when it can be reached"
            if trouble
            else f"push one: git push {via} HEAD",
        )
    return Target(branch or default, via, tip, trouble)


def _current_branch(repository: Repository) -> str:
    return repository.git("branch", "--show-current")


def find_protection(
    repository: Repository, target: Target, settings: CloneSettings
) -> Protection | None:
    """Ask the target's forge; None if the remote is a folder, or the mesh."""
    location = None
    if url := settings.text("forge-url"):
        location = Location.parse(url)
    elif target.via != VIA_MESH:
        with suppress(UsageError):
            location = Location.of_remote(repository.git("remote", "get-url", "--", target.via))
    if location is None:
        return None
    variables = dict(os.environ)
    if not (url or location.is_hosted_by_github or settings.value("pull-request")):
        # Any server can claim to be GitHub Enterprise, and nobody has chosen this one yet.
        variables = {k: v for k, v in variables.items() if k not in GitHub.hosted_token_variables}
    command = settings.text("forge-token-command")
    renew = partial(discovery.printed_token, command) if command else None
    try:
        tokens = (
            dict.fromkeys(TOKEN_VARIABLES, renew())
            if renew
            else discovery.find_tokens(location, variables)
        )
        if not tokens:
            names = (
                "GH_TOKEN" if location.is_hosted_by_github else "GITEA_TOKEN or GH_ENTERPRISE_TOKEN"
            )
            why = f"there is no token in {names}, and none from `gh auth login`"
            return Protection(location.host, None, why)
        rules = discovery.connect(location, tokens, renew=renew).rules(target.branch)
    except MeshError as error:
        is_forbidden = isinstance(error, ForgeRefused) and error.status == HTTPStatus.FORBIDDEN
        is_refused = is_forbidden or error.code == TokenRefused.code
        return Protection(location.host, None, error.message, is_token_refused=is_refused)
    return Protection(location.host, rules.is_protected)
