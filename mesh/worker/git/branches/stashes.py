"""
The developer's stash, which all worktrees of a clone share, and so an unconfined command too.

Git does not record who has applied or dropped an entry, so the content has to tell.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from mesh.worker.git.branches.new_commits import new_commits
from mesh.worker.git.clones.repository import Repository

#: The commit and the subject of each entry, the latest first.
type Stash = dict[str, str]

_OF_A_TASK: Final = re.compile(r"(?:WIP on|On) mesh/")
#: Older entries are not guarded. A guess.
_ENTRIES_MAX: Final = 50


def read(repository: Repository) -> Stash:
    if not repository.references("refs/stash"):
        return {}
    listing = ("log", "-g", "--no-show-signature", "--format=%H %gs", "refs/stash", "--")
    entries = (line.partition(" ") for line in repository.git(*listing).split("\n"))
    own = [(commit, text) for commit, _, text in entries if commit and not _OF_A_TASK.match(text)]
    return dict(own[:_ENTRIES_MAX])


def is_used(repository: Repository, stash: Stash, start: str, commit: str) -> bool:
    """
    Whether the commits from *start* to *commit* have the changes of an entry of *stash*.

    One file is enough if the entry is gone. Otherwise it takes all, since a task may well make a
    change that the developer had begun.
    """
    if not stash:
        return False
    versions = defaultdict[str, set[str]](set)
    for new in new_commits(repository, commit, [start]):
        for path, blob in new.blobs.items():
            versions[path].add(blob)
    current = read(repository)
    for entry in filter(repository.has, stash):
        files = _files(repository, entry)
        if versions.keys().isdisjoint(files):
            continue
        shared = []
        for path, (old, stashed) in files.items():
            # The changes of an old entry have often been committed since.
            known = _lines(repository, old) | _lines(repository, f"{start}:{path}")
            if added := _lines(repository, stashed) - known:
                shared.append(any(added <= _lines(repository, blob) for blob in versions[path]))
        if any(shared) and (all(shared) or entry not in current):
            return True
    return False


def restore(repository: Repository, stash: Stash) -> bool:
    """Put back the entries that are gone, unless the developer's checkout has their changes."""
    if not stash:
        return False
    with repository.lock("stash"):
        current = read(repository)
        lost = [
            entry
            for entry in reversed(stash)
            if entry not in current
            and repository.has(entry)
            and not any(_popped_lines(repository, entry))
        ]
        for entry in lost:
            repository.git("stash", "store", "--quiet", f"--message={stash[entry]}", entry)
    return bool(lost)


def _files(repository: Repository, entry: str) -> dict[str, tuple[str | None, str]]:
    """Return the blob before and after of each file that *entry* changes or adds."""
    base, _, *untracked = repository.parents_of(entry)
    before = repository.differences(entry, base)
    files: dict[str, tuple[str | None, str]] = {
        path: (before[path].object if int(before[path].mode) else None, state.object)
        for path, state in repository.differences(base, entry).items()
        if state.mode.startswith("100")
    }
    for commit in untracked:
        for line in repository.git.paths("ls-tree", "-r", commit):
            head, _, path = line.partition("\t")
            files[path] = (None, head.split()[2])
    return files


def _lines(repository: Repository, blob: str | None) -> set[str]:
    text = repository.git.run("cat-file", "blob", blob).output if blob else ""
    return {line.strip() for line in text.split("\n")} - {""}


def _popped_lines(repository: Repository, entry: str) -> Iterator[str]:
    for path, (old, new) in _files(repository, entry).items():
        if (file := repository.top / path).is_file():
            own = map(str.strip, file.read_text(errors="surrogateescape").split("\n"))
            yield from (_lines(repository, new) - _lines(repository, old)).intersection(own)
