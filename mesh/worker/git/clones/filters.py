"""
Git's filters, and other programs that its settings make it run on a worktree's files.

A setting may name a script of the repository, which a task can edit. So under confinement, a step
that would run one is confined too, or left to the user.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from mesh.core.errors import Unavailable
from mesh.worker.git.clones.process import NETWORK_S_MAX, Git, Result

_KEYS: Final = r"filter\..*\.(clean|smudge|process)|core\.fsmonitor"
#: What `git lfs install` sets, and git's own monitor.
_HARMLESS: Final = re.compile(
    r"filter\.lfs\.\w+\ngit-lfs (filter-process|clean|smudge)( --skip)?( -- %f)?"
    r"|core\.fsmonitor(\n(true|false|))?"
)


def scripts(
    config: Callable[..., Result], *, is_for_new: bool = False, only_filters: bool = False
) -> list[str]:
    """
    Return the settings with which git may run a file of the repository; *config* runs `git config`.

    *is_for_new* means in a worktree that does not exist yet, and may include other settings files.
    """
    keys = rf"^({_KEYS}|includeif\..*)$" if is_for_new else f"^({_KEYS})$"
    entries = config("-z", "--get-regexp", keys).output.split("\0")[:-1]
    found = [entry.partition("\n")[0] for entry in entries if not _HARMLESS.fullmatch(entry)]
    return [key for key in found if key.startswith("filter.") or not only_filters]


def uses_lfs(git: Git, commit: str) -> bool:
    """Whether *commit* stores any path in Git LFS."""
    search = ("grep", "-qE", "^[^#]*[[:space:]]filter=lfs", commit)
    return git.succeeds(*search, "--", ":(glob)**/.gitattributes")


def fetch_lfs(git: Git, commit: str) -> None:
    """Download the Git LFS files of *commit*, for a confined checkout, which has no credentials."""
    remotes = git.run("remote").output.split()
    if remotes and "GIT_LFS_SKIP_SMUDGE" not in git.environment:
        chosen = git.run("config", "remote.lfsdefault").output.strip() or "origin"
        # The checkout names any file that is still missing.
        with suppress(Unavailable):
            remote = chosen if chosen in remotes else remotes[0]
            git.run("lfs", "fetch", remote, commit, timeout_s=NETWORK_S_MAX)
