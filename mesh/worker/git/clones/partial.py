"""A partial clone fetches objects when git needs them, which a confined git cannot do."""

from __future__ import annotations

from contextlib import suppress

from mesh.core.errors import Unavailable
from mesh.worker.confinement import is_confined
from mesh.worker.git.clones.process import NETWORK_S_MAX
from mesh.worker.git.clones.repository import Repository


def needs_fetching(repository: Repository) -> bool:
    """Whether the clone may lack objects that git in a worktree could not get."""
    return is_confined() and any((repository.common / "objects" / "pack").glob("*.promisor"))


def fetch_between(repository: Repository, before: str | None, after: str) -> None:
    """Fetch both versions of the files in which two commits differ; without *before*, all."""
    before = before or repository.git("hash-object", "-t", "tree", "--stdin")
    # To count the lines, git fetches what it lacks in one request. The caller's own command names
    # any object that is still missing.
    with suppress(Unavailable):
        repository.git.run("diff-tree", "-r", "--shortstat", before, after, timeout_s=NETWORK_S_MAX)
