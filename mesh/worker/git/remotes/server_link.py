"""Running the git commands that talk to a server, and backing off while they fail."""

from __future__ import annotations

import glob
import math
import re
import shutil
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

from attrs import Factory, define, field

from mesh.core.errors import Unavailable
from mesh.worker.git.branches import leftovers
from mesh.worker.git.clones.process import NETWORK_S_MAX, Result, valid_unicode
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes import failures
from mesh.worker.git.remotes.pre_push import update_line
from mesh.worker.git.remotes.push_rate import PushRate
from mesh.worker.git.remotes.pusher import OPTIONS, Pusher
from mesh.worker.git.remotes.remote import CredentialsRefused, Offline, ScopeMissing
from mesh.worker.machine import MachineTrouble
from mesh.worker.shell import mask

#: After a failure the server is left alone for this long, or for a multiple of the time it cost.
RETRY_S: Final = 3.0
RETRY_FACTOR: Final = 2
#: The pause after a refused login is this many times longer, because servers ban such clients.
LOGIN_FACTOR: Final = 20
#: Time limit for uploading Git LFS files. The next try skips those that have arrived.
LFS_S_MAX: Final = 600.0
#: A fetch lets git see whether the clone needs packing at most this often.
MAINTENANCE_S: Final = 600.0


@define
class ServerLink:
    """
    The git remote *via* of a clone.

    Its methods raise `Offline` or `CredentialsRefused`, or `MachineTrouble` if the cause is here.
    """

    repository: Repository
    via: str
    #: Variables that only the commands which reach the server get.
    secrets: Mapping[str, str] = field(factory=dict, repr=False, kw_only=True)
    rate: PushRate = field(
        default=Factory(lambda self: PushRate(self.repository, self.via), takes_self=True),
        kw_only=True,
    )
    pusher: Pusher = field(
        init=False, default=Factory(Pusher, takes_self=True), repr=False, eq=False
    )
    _retry_at_s: float = 0.0
    _failure: Unavailable | None = None
    #: How many fetches have begun, and the number of the last that has succeeded, by its prefixes.
    _fetches: int = 0
    _fetched: dict[tuple[str, ...], int] = field(factory=dict)
    _maintain_at_s: float = -math.inf

    def tracking(self, branch: str) -> str:
        return f"refs/remotes/{self.via}/{branch}"

    def known(self, branch: str) -> str | None:
        """Return where the server had *branch* at the last exchange."""
        return self.repository.resolve(self.tracking(branch))

    def fetch(self, *prefixes: str) -> None:
        """
        Fetch the branches whose names start with one of *prefixes*; there may be none.

        Threads share a fetch that has begun after they all asked.
        """
        patterns = [f"+refs/heads/{name}*:{self.tracking(name)}*" for name in prefixes]
        options = ["--quiet", "--prune", "--no-tags", "--no-write-fetch-head"]
        written = [glob.escape(self.tracking(name)) for name in prefixes]
        too_early = self._fetches
        with self.repository.lock("remote"):
            if self._fetched.get(prefixes, 0) > too_early:
                return
            self._fetches += 1
            if (now_s := self.repository.clock.now()) < self._maintain_at_s:
                options.append("--no-auto-gc")
            else:
                self._maintain_at_s = now_s + MAINTENANCE_S
            arguments = ("fetch", *options, "--no-recurse-submodules", self.via, *patterns)
            run = partial(self.run_locked, arguments)
            self.require(leftovers.fetching(self.repository, run, *written))
            self._fetched[prefixes] = self._fetches

    def fetch_pull(self, number: int) -> None:
        """Fetch the head of a pull request, which a forge keeps after its branch is deleted."""
        # A pattern may match nothing, whereas a missing name would read as an outage.
        pattern = f"+refs/pull/{number}/head*:refs/mesh/pull/head*"
        options = ("--quiet", "--no-tags", "--no-write-fetch-head", "--no-recurse-submodules")
        self.require(self._run("fetch", *options, self.via, pattern))

    def default_branch(self) -> str | None:
        listed = self.require(self._run("ls-remote", "--symref", self.via, "HEAD")).output
        for line in listed.splitlines():
            if line.startswith("ref: refs/heads/") and line.endswith("\tHEAD"):
                return line.removeprefix("ref: refs/heads/").removesuffix("\tHEAD")
        return None

    def has_branch(self, name: str) -> bool:
        return bool(self.require(self._run("ls-remote", self.via, f"refs/heads/{name}")).output)

    def log_in_for_pushes(self, commit: str) -> None:
        """Make a dry run of a push, which sends nothing."""
        refspec = f"{commit}:refs/heads/mesh/preflight"
        self.require(self._run("push", *OPTIONS, "--dry-run", "--force", self.via, refspec))

    def upload(self, commit: str, branch: str, *options: str) -> Result:
        """Move *branch* to *commit*, after uploading its Git LFS files."""
        return self.upload_lfs(commit, branch) or self.pusher.move(commit, branch, *options)

    def upload_lfs(self, commit: str, branch: str) -> Result | None:
        """Upload the Git LFS files of a push, as the usual hook would; return any failure."""
        repository = self.repository
        if shutil.which("git-lfs") and (
            (repository.common / "lfs" / "objects").exists() or repository.setting("lfs.storage")
        ):
            url = repository.git("remote", "get-url", "--push", self.via)
            line = f"{update_line(commit, branch, self.known(branch))}\n"
            result = self._run("lfs", "pre-push", self.via, url, stdin=line, timeout_s=LFS_S_MAX)
            if result.code:
                return self._with_file_names(result, commit)
        return None

    def _with_file_names(self, result: Result, commit: str) -> Result:
        """Make Git LFS's error fit for an agent: name files instead of hashes, and drop advice."""
        text = f"{result.output}\n{result.errors}"
        text = re.sub(r"(?m)^(Locking support detected|\s*\$ git config).*\n", "", text)
        listed = self.repository.git.run("lfs", "ls-files", "--long", commit).output
        for digest, path in re.findall(r"(?m)^(\w{64}) [*-] (.+)$", listed):
            text = text.replace(digest, valid_unicode(path))
        return Result(result.code, "", text)

    def refusal(self, result: Result) -> str | None:
        """Return why the server refused a push, or None if it succeeded. Raises otherwise."""
        if result.code and failures.is_refusal(result):
            said = f"the git remote {self.via} said: {failures.refusal_text(result)}"
            if failures.lacks_scope(result):
                raise ScopeMissing(said, hint="let the token that git pushes with write workflows")
            return said
        self.require(result)
        return None

    def require(self, result: Result, cost_s: float = 0.0) -> Result:
        """Return *result* if it is a success. Otherwise raise, and leave the server alone."""
        if result.code == 0:
            return result
        self.repository.git.require_intact(result)
        pause_s = max(RETRY_S, RETRY_FACTOR * cost_s)
        reason = mask(result.reason)
        if failures.is_about_credentials(result):
            pause_s = max(pause_s, LOGIN_FACTOR * RETRY_S)
            self._failure = CredentialsRefused(
                f"the git remote {self.via} refused this machine's credentials: {reason}",
                hint=f"renew the login or key, so that `git push {self.via}` works without a "
                f"prompt in {self.repository.top}",
            )
        else:
            self._failure = Offline(
                f"cannot exchange commits with {self.via}: {reason}",
                hint="the work is kept and sent later",
            )
        self._retry_at_s = self.repository.clock.now() + pause_s
        raise self._failure

    def _run(self, *arguments: str, stdin: str = "", timeout_s: float = NETWORK_S_MAX) -> Result:
        # Concurrent commands in one clone would fail on each other's remote-tracking references.
        with self.repository.lock("remote"):
            return self.run_locked(arguments, stdin, timeout_s)

    def end_rest(self) -> None:
        """Let the next command try the server, whatever the last failure was."""
        self._retry_at_s = 0.0

    def require_rested(self) -> None:
        """Raise the last failure again, while the server is left alone because of it."""
        failure = self._failure
        if failure is not None and self.repository.clock.now() < self._retry_at_s:
            raise type(failure)(failure.message, hint=failure.hint)

    def run_locked(
        self, arguments: Sequence[str], stdin: str = "", timeout_s: float = NETWORK_S_MAX
    ) -> Result:
        """Run a command that reaches the server. The caller holds the clone's lock `remote`."""
        self.require_rested()
        began_s = self.repository.clock.now()
        git = self.repository.git.using(**self.secrets)
        try:
            result = git.run(*arguments, stdin=stdin, timeout_s=timeout_s)
        except MachineTrouble:
            raise
        except Unavailable as error:
            result = Result(128, "", error.message)
        has_answered = failures.is_refusal(result) or failures.lacks_atomic(result)
        if result.code == 128 and not (has_answered or result.shows_damage):
            self.require(result, self.repository.clock.now() - began_s)
        return result
