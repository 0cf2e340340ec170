"""
Unresolved conflicts: finding them in an index or a commit, and keeping them across attempts.

A commit cannot hold an unmerged file, and a binary file has no markers. So a commit of unfinished
work lists the unmerged index entries in trailers, and the next attempt puts them back.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from mesh.worker.git.branches.change import Change
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.worktrees.worktree import Worktree, search

_TRAILER: Final = "Mesh-Unresolved: "
_ENTRY: Final = re.compile(r"([0-7]{6}) ([0-9a-f]{40,64}) ([123])\t([^\0]+)")
#: The line that ends a conflict. The attribute `conflict-marker-size` can make it longer.
_MARKER: Final = "^>{7,} [[:print:]]*"
#: Labels that git gives a commit or a stash. Examples in documentation rarely have them.
_GENERATED: Final = re.compile(r">+ ([0-9a-f]{40}|(parent of )?[0-9a-f]{7,} \(|Stashed changes)")
#: Git takes a file for binary if it has a zero byte this early.
_PROBE_BYTES: Final = 8_000
_OURS = "2"
_THEIRS = "3"


class Side(NamedTuple):
    """One version of an unmerged file."""

    mode: str
    object: str


#: The versions of each unmerged file, by path and by git's stage number.
type Unmerged = Mapping[str, Mapping[str, Side]]


def unresolved(worktree: Worktree, tree: str) -> Unmerged:
    """
    Return the unmerged files of *worktree*, whose files are in *tree*, that nobody has resolved.

    Editing a file resolves it, with or without `git add`, unless markers are left.
    """
    unmerged = _parse(worktree.git.paths("ls-files", "--unmerged"))
    marked = search(worktree.repository, tree, _MARKER, list(unmerged))
    return {
        path: sides
        for path, sides in unmerged.items()
        if path in marked or _is_as_git_left_it(worktree, tree, path, sides)
    }


def _is_as_git_left_it(worktree: Worktree, tree: str, path: str, sides: Mapping[str, Side]) -> bool:
    """Whether a conflict to which git could add no markers still shows the side that git chose."""
    kept = sides.get(_OURS) or sides.get(_THEIRS)
    if (
        kept is None
        or worktree.repository.git.run("rev-parse", f"{tree}:{path}").output != f"{kept.object}\n"
    ):
        return False
    if not all(stage in sides and sides[stage].mode[:3] == "100" for stage in (_OURS, _THEIRS)):
        return True
    driver = worktree.git.paths("check-attr", "merge", "--", path)[-1]
    if driver not in {"unspecified", "set", "text"}:
        return True
    contents = (worktree.repository.git.run("cat-file", "blob", s.object) for s in sides.values())
    return any("\0" in content.output[:_PROBE_BYTES] for content in contents)


def trailers(unmerged: Unmerged) -> str:
    """Return the paragraph of a commit message from which `recorded` reads *unmerged*."""
    lines = "".join(f"{_TRAILER}{json.dumps(entry)}\n" for entry in _entries(unmerged))
    return lines and f"\n{lines}"


def recorded(repository: Repository, commit: str) -> Unmerged:
    """Return the conflicts that were unresolved when *commit* was made."""
    entries = []
    for line in repository.text_of(commit).split("\n"):
        if line.startswith(f'{_TRAILER}"'):
            with suppress(ValueError):
                entries.append(json.loads(line.removeprefix(_TRAILER)))
    return _parse(entries)


def restore(worktree: Worktree, unmerged: Unmerged) -> None:
    """Make git list the files as unmerged again, unless it does already. No file is changed."""
    current = _parse(worktree.git.paths("ls-files", "--unmerged")) if unmerged else {}
    if missing := {path: sides for path, sides in unmerged.items() if path not in current}:
        nothing = "0" * len(worktree.head())
        entries = [*(f"0 {nothing} 0\t{path}" for path in missing), *_entries(missing)]
        worktree.git("update-index", "-z", "--index-info", stdin="\0".join([*entries, ""]))


def left_in(change: Change) -> list[str]:
    """Return the files in which a change has an unresolved conflict, or adds markers."""
    return sorted({*recorded(change.repository, change.commit), *marked_in(change)})


def marked_in(change: Change) -> list[str]:
    """Return the files to which a change adds conflict markers that git has written."""
    repository = change.repository
    # Not against the merge of the bases: where they disagree, that can have the same markers.
    files = repository.changed_files(change.bases[0], change.commit)
    added = search(repository, change.commit, _MARKER, files)
    if not added:
        return []
    found = set()
    before = [search(repository, base, _MARKER, list(added)) for base in change.bases]
    # A merge that differs from both of its parents may have been committed as git left it.
    listing = ("--merges", "-c", "--format=", "--name-only", "--no-show-signature", change.commit)
    merged = {
        path.strip("\n") for path in repository.git.paths("log", *listing, "--not", *change.bases)
    }
    for path, markers in added.items():
        new = set(markers).difference(*(old.get(path, ()) for old in before))
        if any(path in merged or _GENERATED.match(marker) for marker in new):
            found.add(path)
    return sorted(found)


def _parse(entries: Sequence[str]) -> Unmerged:
    unmerged: dict[str, dict[str, Side]] = defaultdict(dict)
    for match in filter(None, map(_ENTRY.fullmatch, entries)):
        mode, name, stage, path = match.groups()
        unmerged[path][stage] = Side(mode, name)
    return dict(unmerged)


def _entries(unmerged: Unmerged) -> list[str]:
    return [
        f"{side.mode} {side.object} {stage}\t{path}"
        for path, sides in unmerged.items()
        for stage, side in sides.items()
    ]
