"""Telling from git's reflog which commits were made in a checkout, and which only arrived there."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

#: Entries that are read. A guess: weeks of work in one checkout.
ENTRIES_MAX: Final = 2_000
#: The arguments of git that list a reflog for `parse`. The reference's name follows.
LISTING: Final = (
    *("log", "--walk-reflogs", f"--max-count={ENTRIES_MAX}", "--no-show-signature"),
    *("--date=unix", "--format=%H %gd %gs", "--end-of-options"),
)
#: The message of any move that a confined command made, be it a commit or a fast-forward.
CONFINED: Final = "commit: in a sandbox"
_ENTRY: Final = re.compile(r"^([0-9a-f]{40,64}) \S*@\{(\d+)\} ?(.*)$", re.MULTILINE)
_COMMITTING: Final = re.compile(
    r"(commit|cherry-pick|revert|am)\b(?!: fast-forward$)"
    r"|[^:]*\((pick|continue|squash|fixup|reword|edit)\): "
    r"|[^:]*: Merge made by "
)


class Move(NamedTuple):
    """A reference was set to *commit* at the Unix time *at_s*."""

    commit: str
    at_s: int
    message: str

    @property
    def is_new_commit(self) -> bool:
        """Whether this step made the commit, unlike a checkout, a reset or a fast-forward."""
        return _COMMITTING.match(self.message) is not None


def parse(listing: str) -> list[Move]:
    """Return the entries of a reflog, newest first."""
    return [Move(commit, int(at_s), message) for commit, at_s, message in _ENTRY.findall(listing)]
