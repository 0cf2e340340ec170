"""
Exchanging commits as git bundles in the mesh's files, without a git server.

A task's commits are a bundle attached to the task. The target branch is a short chain of bundles
that only the lander extends (`mesh.features.landing.role`): the first holds the history, and each
further one what was added since the one before. Every clone mirrors the tip as `mesh/BRANCH`.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from attrs import define, field

from mesh.core.errors import Conflict, MeshError, Unavailable
from mesh.worker.git.branches import leftovers
from mesh.worker.git.clones.filters import uses_lfs
from mesh.worker.git.clones.process import MECHANICAL, is_commit_id
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes.pre_push import PrePush
from mesh.worker.git.remotes.push_rate import PushRate
from mesh.worker.git.remotes.remote import DEFAULT_REMOTE, VIA_MESH, ChangeRefused, NoLander
from mesh.worker.git.worktrees.worktree import Worktree
from mesh.worker.protocols import Client
from mesh.worknode.outputs.files import FILE_BYTES_MAX

if TYPE_CHECKING:
    from mesh.features.files.views import FileView
    from mesh.features.landing.role import RoleView, Segment

#: Bundles in the target's chain. At this length, all but the first are replaced by one.
SEGMENTS_MAX: Final = 16
#: Time limit for storing or fetching one bundle. An interrupted download is resumed.
TRANSFER_S_MAX: Final = 600.0
_ROLE: Final = "bundle"


@define
class BundleRemote:
    """Exchanges commits as git bundles stored in the mesh, so that no git server is needed."""

    repository: Repository
    branch: str
    hook: PrePush
    via: str = field(default=VIA_MESH, init=False)
    rate: PushRate = field(init=False)
    _identity: str = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.rate = PushRate(self.repository, self.via)
        self._identity = self.repository.full_identity()

    @property
    def mirror(self) -> str:
        """The remote-tracking ref that mirrors the target branch in this clone."""
        return f"refs/remotes/{VIA_MESH}/{self.branch}"

    @property
    def target(self) -> dict[str, str]:
        """The arguments by which the `lander_*` operations identify the target."""
        return {"repository": self._identity, "branch": self.branch}

    def role(self, client: Client) -> RoleView:
        return client.call("lander_show", self.target)

    # -- the target ------------------------------------------------------------------------------

    def fetch(self, client: Client) -> str:
        with self.repository.lock("remote"):
            segments = self.role(client)["segments"]
            if not segments:
                return self.known_tip()
            self._fetch_chain(client, segments, self.mirror)
            return segments[-1]["commit"]

    def known_tip(self) -> str:
        if tip := self.repository.resolve(self.mirror):
            return tip
        # Until a lander has published the branch, a git server's copy is the only public one.
        for pattern in (DEFAULT_REMOTE, "*"):
            for tip in self.repository.references(f"refs/remotes/{pattern}/{self.branch}").values():
                return tip
        raise NoLander(
            f"no lander has published {self.branch} in the mesh yet",
            hint=f"on one machine, run: mesh land {self.branch} --via mesh",
        )

    def push(
        self,
        client: Client,
        commit: str,
        *,
        onto: str,
        worktree: Worktree | None = None,  # noqa: ARG002 - the interface
        task: str | None = None,
        delivered: str | None = None,  # noqa: ARG002
    ) -> bool:
        if task is not None:
            self._require_no_lfs(onto, commit)
        role = self.role(client)
        segments = role["segments"]
        if not role["is_mine"]:
            raise Conflict(
                f"{role['holder'] or 'no machine'} is in charge of merging into {self.branch}, "
                "not this node",
                hint="run `mesh land --via mesh` on the machine in charge; if there is none or it "
                "is gone, run it here with --take-over",
            )
        if segments[-1]["commit"] != onto:
            return False
        kept = segments[:1] if len(segments) >= SEGMENTS_MAX else segments
        added = self._attach(client, role["folder"], commit, kept[-1]["commit"], pin=True)
        advance = {"onto": onto, "commit": commit, "file": added, "keep": len(kept)}
        if not client.call("lander_advance", {**self.target, **advance})["advanced"]:
            self._delete(client, {added} - {s["file"] for s in self.role(client)["segments"]})
            return False
        self.repository.set_reference(self.mirror, commit)
        self._delete(client, {replaced["file"] for replaced in segments[len(kept) :]})
        return True

    def assume_role(self, client: Client, *, take_over: bool) -> RoleView:
        """
        Make this node the only one that may merge finished tasks into the target git branch.

        Return the record of which node is in charge and what it has published. A node that was not
        in charge before continues from the newest commit of the branch that this clone can obtain.
        """
        arguments = {**self.target, "take_over": take_over}
        role = client.call("lander_assume", arguments)
        if role["is_mine"]:
            return role
        with suppress(Unavailable):
            self.fetch(client)
        # This is the one place where a user's own branch is published.
        known = map(self.repository.resolve, (self.mirror, f"refs/heads/{self.branch}"))
        tip = next(filter(None, known), None) or self.repository.head()
        file = None
        try:
            file = self._attach(client, role["folder"], tip, None, pin=True)
        except MeshError as error:
            client.echo(
                "the repository's history is not shared through the mesh, so every clone needs "
                f"commit {tip[:12]}: {error.message}"
            )
        client.call("lander_assume", {**arguments, "commit": tip, "file": file})
        self.repository.set_reference(self.mirror, tip)
        return self.role(client)

    def _fetch_chain(self, client: Client, segments: Sequence[Segment], reference: str) -> None:
        """
        Import the git bundles *segments* in order, after the last whose tip this clone has.

        The ref *reference* is advanced to the tip of each.
        """
        missing = len(segments)
        while missing and not self.repository.has(segments[missing - 1]["commit"]):
            missing -= 1
        if missing:
            self.repository.set_reference(reference, segments[missing - 1]["commit"])
        for segment in segments[missing:]:
            if not self._unbundle(client, segment["file"], segment["commit"]):
                raise Unavailable(
                    f"cannot get commit {segment['commit'][:12]} of {self.branch} from the mesh",
                    hint="run `git fetch` from a clone that has the commit",
                )
            self.repository.set_reference(reference, segment["commit"])

    # -- tasks -----------------------------------------------------------------------------------

    def obtain(self, client: Client, task: str, commit: str) -> bool:
        if self.repository.has(commit):
            return True
        files = self._bundles(client, task)
        file = next(
            (bundle["id"] for bundle in reversed(files) if bundle["meta"].get("tip") == commit),
            None,
        )
        if file is None:
            return False
        with suppress(Unavailable):
            if self._unbundle(client, file, commit):
                return True
            # It may be based on a tip that only an earlier lander had.
            for segments in self.role(client)["superseded"]:
                with suppress(Unavailable):
                    self._fetch_chain(client, segments, "refs/mesh/superseded")
            return self._unbundle(client, file, commit)
        return False

    def publish(self, client: Client, task: str, branch: str, commit: str) -> None:  # noqa: ARG002
        self._require_no_lfs(self.known_tip(), commit)
        self._publish(client, task, commit, {})

    def checkpoint(self, client: Client, task: str, branch: str, commit: str) -> None:
        if refusal := self.hook.for_checkpoints().refusal(commit, branch, self.known_tip()):
            raise ChangeRefused(refusal)
        is_committed = self.repository.resolve(f"refs/heads/{branch}") == commit
        self._publish(client, task, commit, {} if is_committed else {"snapshot": "yes"})

    def _publish(self, client: Client, task: str, commit: str, meta: Mapping[str, str]) -> None:
        base = self.repository.resolve(self.mirror)
        if base is not None and self.repository.contains(base, commit):
            return
        earlier = {
            bundle["id"] for bundle in self._bundles(client, task) if bundle["meta"].get("snapshot")
        }
        self._delete(client, earlier - {self._attach(client, task, commit, base, meta=meta)})

    def _require_no_lfs(self, tip: str, commit: str) -> None:
        if uses_lfs(self.repository.git, commit) and not uses_lfs(self.repository.git, tip):
            raise ChangeRefused(
                "the task's commits use Git LFS, whose files cannot travel with --via mesh",
                hint="commit the files themselves, and remove `filter=lfs` from .gitattributes",
            )

    def _delete(self, client: Client, files: Iterable[str | None]) -> None:
        for file in filter(None, files):
            with suppress(MeshError):
                client.call("file_delete", {"file": file})

    def clean_up(self, task: str, tip: str, *, delivered: str | None = None) -> None:
        """
        Do nothing: the git bundle with a merged task's commits is kept until it expires.

        If another machine takes over merging into the target branch, it may have to redo the merge.
        """

    def _bundles(self, client: Client, task: str) -> list[FileView]:
        files = client.call("file_list", {"node": task, "role": _ROLE})
        return [file for file in files if file["state"] == "available"]

    # -- bundles ---------------------------------------------------------------------------------

    def _attach(
        self,
        client: Client,
        node: str,
        commit: str,
        base: str | None,
        *,
        pin: bool = False,
        meta: Mapping[str, str] | None = None,
    ) -> str:
        """Attach a git bundle of *base*..*commit* to the item *node*; return the file's id."""
        git = self.repository.git
        reference = _reference(commit)
        with tempfile.TemporaryDirectory(dir=self.repository.state) as folder:
            path = Path(folder) / f"{commit[:12]}.bundle"
            with self.repository.lock("bundle"):
                self.repository.set_reference(reference, commit)
                try:
                    git(
                        "bundle",
                        "create",
                        "-q",
                        str(path),
                        reference,
                        *([f"^{base}"] if base else []),
                    )
                finally:
                    git.run(*MECHANICAL, "update-ref", "-d", reference)
            if base is not None and (size := path.stat().st_size) > FILE_BYTES_MAX:
                raise ChangeRefused(
                    f"the new commits take {size:,} bytes, and --via mesh carries at most "
                    f"{FILE_BYTES_MAX:,} at once",
                    hint="remove the large files from every commit",
                )
            details = [["tip", commit], ["base", base or ""], *map(list, (meta or {}).items())]
            arguments = {"files": [str(path)], "role": _ROLE, "meta": details, "pin": pin}
            attached = client.call_once(
                "attach", {"node": node, **arguments}, timeout_s=TRANSFER_S_MAX
            )
            return str(attached[0]["id"])

    def _unbundle(self, client: Client, file: str | None, commit: str) -> bool:
        """
        Download the git bundle *file* and import it; return whether it contained *commit*.

        Raises Unavailable if the download fails.
        """
        if file is None or not is_commit_id(commit):
            return False
        with tempfile.TemporaryDirectory(dir=self.repository.state) as folder:
            path = str(Path(folder) / "incoming.bundle")
            try:
                client.call_once("file_get", {"file": file, "to": path}, timeout_s=TRANSFER_S_MAX)
            except MeshError as error:
                raise Unavailable(
                    f"cannot download the git bundle of commit {commit[:12]}: {error.message}"
                ) from error
            # No reference is written: the name inside a bundle is whatever its author chose.
            options = ("--quiet", "--no-tags", "--no-write-fetch-head", "--no-recurse-submodules")
            arguments = ("fetch", *options, path, _reference(commit))
            fetched = leftovers.fetching(
                self.repository, lambda: self.repository.git.run(*arguments)
            )
        return not fetched.code and self.repository.has(commit)


def _reference(commit: str) -> str:
    return f"refs/mesh/bundle/{commit}"
