"""
Keeping this machine's secrets out of the commits that leave it.

Only known values are looked for. The formats that the masker also hides would hold back every test
that has a made-up key. A value that the target has is public.
"""

from __future__ import annotations

import json
import mmap
import os
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import batched
from typing import Final

from attrs import frozen

from mesh.observe import masking
from mesh.worker.file_secrets import assigned_secrets, secrets_in
from mesh.worker.git.branches import conflicts
from mesh.worker.git.branches.new_commits import NewCommit, new_commits
from mesh.worker.git.clones.edited_trees import edited
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.worktrees import local_files
from mesh.worker.git.worktrees.worktree import name_files

#: Objects per command line.
_BLOBS_MAX: Final = 500
#: Such a value, like `postgres`, is a secret only where a file assigns it to a secret's name.
_ORDINARY: Final = re.compile(r"[A-Za-z_. -]{1,20}|\d{1,12}")
_LFS_POINTER: Final = "version https://git-lfs.github.com/spec/"
_LFS_OBJECT: Final = re.compile(r"^oid sha256:((\w\w)(\w\w)\w{60})$", re.MULTILINE)
_TRAILER: Final = "Mesh-Withheld: "
_MESSAGE: Final = "a commit's message"


@frozen
class Leak:
    """
    Work that had secrets.

    Attributes:
        clean: The same work, in commits that never had them.
        places: Where they were.
        withheld: The files that still had one at the end, and whose changes *clean* lacks.
    """

    clean: str
    places: list[str]
    withheld: list[str]


def find_leak(repository: Repository, tip: str, target: str, title: str) -> Leak | None:
    """Search all that publishing *tip* would send. *title* is for the commit that replaces it."""
    values = _known_secrets(repository)
    commits = new_commits(repository, tip, [target]) if values else []
    found = _search(repository, commits, values)
    public = {
        value
        for value in set().union(*found.values())
        if repository.git.run("grep", "-qF", "-f", "-", target, "--", stdin=value).code == 0
    }
    leaking = {name for name, secrets in found.items() if secrets - public}
    places: dict[str, None] = {}
    dirty: set[str] = set()
    parents: list[str] = []
    for commit in commits:
        own = [path for path, blob in commit.blobs.items() if not leaking.isdisjoint((path, blob))]
        own += [_MESSAGE] if commit.id in leaking else []
        if own or dirty.intersection(commit.parents):
            places |= dict.fromkeys(own)
            parents += [parent for parent in commit.parents if parent not in dirty]
            dirty.add(commit.id)
    if not dirty:
        return None
    parents = _independent(repository, parents) if parents else [target]
    # The last parent is what was merged in, whose changes must not be undone.
    withheld = [
        path
        for path, state in repository.differences(parents[-1], tip).items()
        if int(state.mode) and not leaking.isdisjoint((path, state.object))
    ]
    earlier = repository.differences(tip, parents[-1])
    tree = edited(repository, tip, {path: earlier[path] for path in withheld})
    unresolved = conflicts.recorded(repository, tip)
    mask = masking.Masker(os.environ).mask
    names = "".join(f"{_TRAILER}{json.dumps(mask(path))}\n" for path in withheld)
    message = f"{title}\n{conflicts.trailers(unresolved)}{names and f'\n{names}'}"
    clean = repository.commit_tree(tree, parents, message)
    return Leak(clean, list(map(mask, places)), list(map(mask, withheld)))


def explanation(withheld: Sequence[str]) -> str:
    return (
        f"{name_files(withheld)} had a secret of the worker's machine, such as a key, so the "
        "changes there were undone. Redo any that the task needs, without the secret"
    )


def withheld_from(repository: Repository, commit: str) -> list[str]:
    """Return the files whose changes *commit* lacks, if it has replaced work with secrets."""
    names = []
    for line in repository.text_of(commit).split("\n"):
        if line.startswith(f'{_TRAILER}"'):
            with suppress(ValueError):
                names.append(json.loads(line.removeprefix(_TRAILER)))
    return names


def _known_secrets(repository: Repository) -> set[str]:
    # The files are read again, since the worker that has copied them may have been killed.
    names = [name for name in local_files.present(repository) if not name.endswith(".md")]
    paths = [*(repository.top / name for name in names), *repository.top.glob(".env*")]
    values = {value for path in paths for value in secrets_in(path)}
    variables = dict(entry.partition("=")[::2] for entry in repository.setting("mesh.env"))
    return values | masking.Masker(os.environ).values | set(masking.secret_values(variables))


def _search(
    repository: Repository, commits: Sequence[NewCommit], values: Collection[str]
) -> dict[str, set[str]]:
    """Return the *values* in each commit's text, file name and blob that has any."""
    texts = {commit.id: commit.text for commit in commits}
    texts |= {path: path for commit in commits for path in commit.blobs}
    found = {name: _secrets_in(text, values) for name, text in texts.items()}
    blobs = sorted({blob for commit in commits for blob in commit.blobs.values()})
    for blob in _matching(repository, blobs, (*values, _LFS_POINTER)):
        text = repository.git("cat-file", "blob", blob)
        found[blob] = _secrets_in(text, values) | _in_large_file(repository, text, values)
    return {name: secrets for name, secrets in found.items() if secrets}


def _matching(repository: Repository, blobs: Iterable[str], words: Iterable[str]) -> Iterator[str]:
    patterns = "\n".join(words)
    for batch in batched(blobs, _BLOBS_MAX, strict=False):
        search = ("grep", "--no-color", "--no-recurse-submodules", "-laF", "-f", "-", *batch, "--")
        result = repository.git.run(*search, stdin=patterns)
        # Exit code 1 means that nothing matches. Any other failure must not pass for that.
        if result.code != 1 or result.errors.strip():
            yield from repository.git.output_of(search, result).split()


def _secrets_in(text: str, values: Iterable[str]) -> set[str]:
    found = {value for value in values if value in text}
    if ordinary := set(filter(_ORDINARY.fullmatch, found)):
        found -= ordinary.difference(map(str.strip, assigned_secrets(text)))
    return found


def _in_large_file(repository: Repository, pointer: str, values: Iterable[str]) -> set[str]:
    """Search the content that Git LFS would upload for *pointer*."""
    if not (pointer.startswith(_LFS_POINTER) and (name := _LFS_OBJECT.search(pointer))):
        return set()
    path = repository.lfs_objects / name[2] / name[3] / name[1]
    if not (path.is_file() and path.stat().st_size):
        return set()
    with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
        distinct = (value for value in values if not _ORDINARY.fullmatch(value))
        return {value for value in distinct if data.find(os.fsencode(value)) >= 0}


def _independent(repository: Repository, commits: Sequence[str]) -> list[str]:
    """Return those of *commits* that no other contains, in their order."""
    kept = repository.git("merge-base", "--independent", *commits).split()
    return [commit for commit in dict.fromkeys(commits) if commit in kept]
