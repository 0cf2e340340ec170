"""Variants of a commit on which a check is tried, made without a worktree."""

from __future__ import annotations

import tempfile
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from mesh.worker.git.clones.repository import Difference, Repository


def edited(repository: Repository, tree: str, states: Mapping[str, Difference]) -> str:
    """Return the tree in which the paths of *tree*, which may be a commit, have these *states*."""
    # The mode 0 removes a path. Those come first, since a file may have become a folder.
    entries = sorted(f"{mode} {blob}\t{path}\0" for path, (mode, blob) in states.items())
    with tempfile.TemporaryDirectory(dir=repository.state) as folder:
        git = repository.git.using(GIT_INDEX_FILE=str(Path(folder) / "index"))
        git("read-tree", tree)
        git("update-index", "--replace", "-z", "--index-info", stdin="".join(entries))
        return git("write-tree")


def probes(
    repository: Repository, commit: str, parts: Iterable[Sequence[str]]
) -> dict[str, Difference]:
    """
    Return the largest file of each part, with the state that empties it.

    A syntax error would show less about a check, since a linter finds that without any test.
    """
    sizes = {}
    modes = {}
    for entry in repository.git.paths("ls-tree", "-r", "--long", commit):
        head, _, path = entry.partition("\t")
        mode, _, _, size = head.split()
        if mode.startswith("100") and int(size):
            sizes[path] = int(size)
            modes[path] = mode
    empty = repository.git("hash-object", "-w", "--stdin")
    largest = (max(names, key=lambda name: sizes.get(name, 0)) for names in parts if names)
    return {path: Difference(modes[path], empty) for path in largest if path in sizes}
