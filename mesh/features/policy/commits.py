"""
A task's change in a checkout that it shares with other work, as `mesh done` measures it.

No worker has recorded a base there, so the base is where git's reflog says that the branch stood
when the task was claimed. The dates of commits play no part.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

import trio

from mesh.core import reflog

#: Timeout for git, after which commits go unchecked. A log of several days takes under a second.
GIT_S: Final = 10.0
#: The caller chooses the folder, and a repository's configuration can name programs to run.
_SAFE_OPTIONS: Final = ("-c", "log.showSignature=false", "-c", "core.fsmonitor=false")
_NAMES: Final = ("-r", "-z", "--name-only", "--no-renames", "--ignore-submodules=none")


class Span(NamedTuple):
    """The Unix seconds in which a claim began and ended; `end_s` is None while it lasts."""

    start_s: int
    end_s: int | None


class Measured(NamedTuple):
    """A task's latest commit, if there is one, and the files that its work changes."""

    commit: str | None
    files: list[str]


async def measure(
    folder: str,
    branch: str | None,
    spans: Sequence[Span],
    earlier: Collection[str],
    *,
    with_merged: bool = True,
) -> Measured:
    """
    Measure the work that was committed on *branch*, or else on HEAD, during *spans*.

    Commits that were only merged or pulled do not count, and nor does a file that has been changed
    back. *earlier* are the files of a rejected delivery, which may come from another checkout.
    *with_merged* counts the commits of unpublished side branches that were merged in.
    """
    name, tip = await _tip(folder, branch)
    if tip is None:
        return Measured(None, [])
    moves = await _moves(folder, name)
    made = {move.commit for move in (*moves, *await _moves(folder, "HEAD")) if move.is_new_commit}
    # Without a reflog, the task's work is what has not been published.
    unpublished = () if moves else ("--not", "--remotes")
    own: set[str] = set()
    for span in spans:
        start = _position(moves, span.start_s - 1)
        end = tip if span.end_s is None else _position(moves, span.end_s)
        if end is not None:
            # After a rebase, the commits from before the claim have new ids.
            since = (
                (end,) if start is None else ("--cherry-pick", "--right-only", f"{start}...{end}")
            )
            own.update(await _commits(folder, *since, *unpublished))
    if not with_merged:
        own &= made
    elif moves and not own <= made:
        own &= made.union(await _commits(folder, tip, "--not", *await _shared(folder, name)))
    listing = "".join(f"{commit}\n" for commit in own)
    files = set(await _files(folder, "--stdin", "--root", "--no-commit-id", stdin=listing))
    if (base := _position(moves, spans[0].start_s - 1)) is not None:
        differing = set(await _files(folder, base, tip))
        return Measured(tip, sorted((files & differing) | (set(earlier) - files)))
    return Measured(tip, sorted(files.union(earlier)))


async def changed_files(folder: str, base: str, commit: str) -> list[str]:
    return await _files(folder, "--end-of-options", base, commit)


async def absent(folder: str, commit: str, files: Collection[str]) -> set[str]:
    """Return those of *files* that *commit* lacks; none if git cannot tell."""
    listing = ("ls-tree", "-rz", "--name-only", "--full-tree", "--end-of-options", commit)
    present = (await _git(folder, *listing)).split("\0")
    is_known = len(present) > 1 or await _git(folder, "cat-file", "-t", "--end-of-options", commit)
    return set(files).difference(present) if is_known else set()


def _position(moves: Sequence[reflog.Move], at_s: int) -> str | None:
    """Return where a branch stood after the second *at_s*; None if it had no commit."""
    move = next((move for move in moves if move.at_s <= at_s), None)
    if move is None and moves and not moves[-1].message.startswith("commit (initial)"):
        move = moves[-1]  # The branch was created later, from this commit.
    return None if move is None else move.commit


async def _tip(folder: str, branch: str | None) -> tuple[str, str | None]:
    for name in filter(None, (branch, "HEAD")):
        args = ("rev-parse", "--verify", "--quiet", "--end-of-options", f"{name}^{{commit}}")
        if output := await _git(folder, *args):
            return name, output.split()[-1]
    return "HEAD", None


async def _shared(folder: str, name: str) -> list[str]:
    """Return the arguments of `git rev-list` for the branches where others' work arrives."""
    own = await _git(folder, "rev-parse", "--symbolic-full-name", name)
    mains = ("refs/heads/main", "refs/heads/master")
    listed = await _git(folder, "for-each-ref", "--format=%(refname)", *mains)
    return ["--remotes", *set(listed.split()).difference(own.split())]


async def _moves(folder: str, name: str) -> list[reflog.Move]:
    return reflog.parse(await _git(folder, *reflog.LISTING, name, "--"))


async def _commits(folder: str, *selection: str) -> list[str]:
    limit = f"--max-count={reflog.ENTRIES_MAX}"
    return (await _git(folder, "rev-list", "--no-merges", limit, *selection, "--")).split()


async def _files(folder: str, *args: str, stdin: str = "") -> list[str]:
    output = await _git(folder, "diff-tree", *_NAMES, *args, stdin=stdin)
    return [name for name in output.split("\0") if name]


async def _git(folder: str, *args: str, stdin: str = "") -> str:
    """Return git's output; nothing if it fails, is missing or times out."""
    with trio.move_on_after(GIT_S):
        try:
            process = await trio.run_process(
                ["git", *_SAFE_OPTIONS, "-C", folder, *args],
                stdin=stdin.encode(),
                capture_stdout=True,
                capture_stderr=True,
                check=False,
            )
        except OSError:
            return ""
        return process.stdout.decode(errors="replace") if process.returncode == 0 else ""
    return ""
