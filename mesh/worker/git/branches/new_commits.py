"""The commits that publishing a task's branch would send, and the files that each has changed."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from attrs import field, frozen

from mesh.worker.git.clones.repository import Repository

#: The modes of a removed file, and of a submodule.
_WITHOUT_CONTENT: Final = frozenset({"000000", "160000"})


@frozen
class NewCommit:
    """
    A commit that has not left this machine.

    Attributes:
        text: Its headers and its message.
        blobs: The content of each file in which it differs from all of its parents, by path.
    """

    id: str
    parents: list[str]
    text: str
    blobs: dict[str, str] = field(factory=dict)


def new_commits(repository: Repository, tip: str, known: Iterable[str]) -> list[NewCommit]:
    """Return the history of *tip* that neither a remote nor *known* has, parents first."""
    listing = ("--topo-order", "--reverse", "--parents", "--header", tip, "--not", "--remotes")
    commits = {}
    for entry in filter(None, repository.git("rev-list", *listing, *known, "--").split("\0")):
        ids, _, text = entry.partition("\n")
        commit, *parents = ids.split()
        commits[commit] = NewCommit(commit, parents, text)
    if not commits:
        return []
    options = ("--stdin", "-z", "-r", "-c", "--root", "--raw", "--no-renames", "--no-abbrev")
    asked = "".join(f"{commit}\n" for commit in commits)
    words = iter(repository.git("diff-tree", *options, stdin=asked).split("\0"))
    blobs: dict[str, str] = {}
    for word in words:
        if word in commits:
            blobs = commits[word].blobs
        elif word.startswith(":"):
            # A colon for each parent, the modes and the ids with the result last, and a status.
            fields = word.split()
            path = next(words)
            if fields[word.count(":")] not in _WITHOUT_CONTENT:
                blobs[path] = fields[-2]
    return list(commits.values())
