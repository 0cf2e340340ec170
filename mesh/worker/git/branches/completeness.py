"""
Whether a task's commit holds all of its work.

Git commits only a pointer for a nested repository, a submodule or a file in Git LFS. That is enough
only if every other clone can get what it points to.
"""

from __future__ import annotations

import tempfile
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Final

from mesh.core.errors import Unavailable
from mesh.worker.git.branches.change import Change
from mesh.worker.git.clones.process import MECHANICAL, NETWORK_S_MAX
from mesh.worker.git.worktrees.worktree import Worktree, name_files, search

_GITLINK: Final = "160000"
_LFS_OBJECT: Final = "^oid sha256:[0-9a-f]{64}"


def absorb_repositories(worktree: Worktree, start: str) -> list[str]:
    """
    Turn the repositories that were created in *worktree* since *start* into plain folders.

    Project generators often run `git init`. A clone is left alone: it is more likely something that
    the command only read. Returns a note on each, which says where its history went.
    """
    notes = []
    while paths := [path for path in _nested(worktree, start) if not _is_clone(worktree, path)]:
        for path in paths:
            worktree.git("update-index", "--force-remove", "--", path)
            if (history := _history(worktree, path)) is not None:
                kept = worktree.folder.with_name(f"{worktree.folder.name}.repositories") / path
                kept.mkdir(parents=True, exist_ok=True)
                names = (kept / f"{number}.git" for number in count(1))
                moved = history.rename(next(name for name in names if not name.exists()))
                notes.append(f"Committed the new repository {path} as files. Its history: {moved}")
    return notes


def gaps(
    worktree: Worktree, change: Change, status: Sequence[str], already_modified: Collection[str]
) -> list[str]:
    """
    Return a reason for each part of the work in *worktree* that other clones could not get.

    *change* is checked out there, with this `status`. *already_modified* are the submodules that
    the set-up command changes.
    """
    reasons = []
    may_nest = status or moved_pointers(worktree, change.base, change.commit)
    if nested := _nested(worktree, change.base) if may_nest else []:
        reasons.append(
            f"{name_files(nested)}: a separate git repository, whose files cannot be committed; "
            "delete it, ignore it, remove its .git folder, or add it with `git submodule add`"
        )
    if modified := [path for path in modified_submodules(worktree) if path not in already_modified]:
        reasons.append(
            f"{name_files(modified)}: a submodule with uncommitted changes, which cannot land "
            "with this repository; undo them, or commit and push them in the submodule"
        )
    if unpublished := list(_unpublished_submodules(worktree, change)):
        reasons.append(
            f"{name_files(unpublished)}: a submodule at a commit that its server is not known to "
            "have; push that commit, or return to one that is published"
        )
    if missing := list(_missing_lfs_content(worktree, change)):
        reasons.append(
            f"{name_files(missing)}: a Git LFS pointer whose content is not in this clone; write "
            "the file's real content"
        )
    if status and (skipped := _skipped(worktree, nested)):
        reasons.append(f"{name_files(skipped)}: git cannot add it; make it readable, or delete it")
    return reasons


def modified_submodules(worktree: Worktree) -> list[str]:
    """Return the submodules with uncommitted changes, except those that git is told to ignore."""
    if not (worktree.folder / ".gitmodules").exists():
        return []
    entries = worktree.git.paths("status", "--porcelain=v2", "--no-renames", "-unormal")
    changed = (entry.split(" ", 8) for entry in entries if entry.startswith("1 "))
    return [fields[8] for fields in changed if fields[2][0] == "S" and fields[2][2:] != ".."]


def moved_pointers(worktree: Worktree, before: str, after: str) -> dict[str, str]:
    """Return the commit of each submodule or nested repository that *after* adds or moves."""
    names = (worktree.head() if name == "HEAD" else name for name in (before, after))
    differences = worktree.repository.differences(*names)
    return {path: new.object for path, new in differences.items() if new.mode == _GITLINK}


def _nested(worktree: Worktree, start: str) -> list[str]:
    """Return the repositories in *worktree* that are neither submodules nor part of *start*."""
    git = worktree.git
    # Git lists a folder in place of its files only if it is a repository.
    others = git.paths("ls-files", "--others", "--exclude-standard")
    paths = {path[:-1] for path in others if path.endswith("/")}
    raw = git.paths("diff-index", "--cached", "--ignore-submodules=none", start, "--")
    modes = zip((entry.split()[:2] for entry in raw[::2]), raw[1::2], strict=True)
    paths |= {path for (old, new), path in modes if new == _GITLINK and old != f":{_GITLINK}"}
    return sorted(paths.difference(worktree.submodules())) if paths else []


def _history(worktree: Worktree, path: str) -> Path | None:
    """Return the `.git` of a folder in *worktree*, unless a link leads to it."""
    history = worktree.folder / path / ".git"
    return history if history.exists() and history.resolve() == history else None


def _is_clone(worktree: Worktree, path: str) -> bool:
    """Whether a nested repository came from elsewhere: it has a remote, or is a worktree."""
    if (history := _history(worktree, path)) is None:
        return (worktree.folder / path / ".git").exists()
    return not history.is_dir() or bool(worktree.git.inside(history.parent).run("remote").output)


def _skipped(worktree: Worktree, nested: Collection[str]) -> list[str]:
    listing = ("--porcelain", "--no-renames", "-uall", "--ignore-submodules=all")
    others = worktree.git.paths("status", *listing)
    # Line-ending attributes can make a readable file look modified for ever.
    paths = (entry[3:] for entry in others if entry[0] == "?" or not _is_readable(worktree, entry))
    return [path for path in paths if path.rstrip("/") not in nested]


def _is_readable(worktree: Worktree, entry: str) -> bool:
    return worktree.git.succeeds("hash-object", "--no-filters", "--", entry[3:])


def _unpublished_submodules(worktree: Worktree, change: Change) -> Iterator[str]:
    submodules = worktree.submodules()
    moved = moved_pointers(worktree, change.base, change.commit) if submodules else {}
    for path in sorted(moved.keys() & submodules.keys()):
        url = next(reversed(worktree.repository.setting(f"submodule.{submodules[path]}.url")), "")
        if not _is_published(worktree, path, url, moved[path]):
            yield path


def _is_published(worktree: Worktree, path: str, url: str, commit: str) -> bool:
    """Whether a branch or tag at *url* has *commit*; offline, as far as the submodule knows."""
    search_ = ("for-each-ref", "--count=1", f"--contains={commit}")
    # The submodule's own remote may be the user's checkout, from which it was cloned.
    with tempfile.TemporaryDirectory(prefix="mesh-submodule-") as folder, suppress(Unavailable):
        clone = ("clone", "--quiet", "--bare", "--filter=tree:0", "--", url, folder)
        worktree.git.run(*MECHANICAL, *clone, timeout_s=NETWORK_S_MAX)
        if (Path(folder) / "HEAD").exists():
            return bool(worktree.repository.git.run("--git-dir", folder, *search_).output)
    return bool(worktree.git.inside(worktree.folder / path).run(*search_, "refs/remotes").output)


def _missing_lfs_content(worktree: Worktree, change: Change) -> Iterator[str]:
    repository = worktree.repository
    files = change.files()
    asked = "".join(f"{path}\0" for path in files)
    answers = worktree.git("check-attr", "-z", "--stdin", "filter", stdin=asked).split("\0")
    tracked = [path for path, value in zip(files, answers[2::3], strict=True) if value == "lfs"]
    # A pointer that was only moved needs no content here: the server has it.
    known = search(repository, change.base, _LFS_OBJECT, files if tracked else [])
    store = repository.lfs_objects
    for path, lines in search(repository, change.commit, _LFS_OBJECT, tracked).items():
        name = lines[0].partition(":")[2]
        if lines not in known.values() and not (store / name[:2] / name[2:4] / name).exists():
            yield path
