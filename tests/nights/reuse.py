"""Worktrees that are made from spares, and commands that leave all they can in theirs."""

from __future__ import annotations

from random import Random
from unittest.mock import patch

from mesh.worker.git.worktrees import spares

_KEPT = "as committed\n"


class Reuse:
    """Most nights treat their few files as a large repository."""

    def __init__(self, night):
        self.night = night
        self.is_drawn = Random(f"{night.seed} reuse").random() < 0.7

    def installed(self):
        return patch.object(spares, "FILES_MIN", 0 if self.is_drawn else spares.FILES_MIN)

    def files(self):
        """Return further files of the first commit, for `git fast-import`."""
        return f"M 644 inline lib/kept\ndata {len(_KEPT)}\n{_KEPT}" * self.is_drawn

    def use(self, folder, owner):
        """Look for the traces of other commands than *owner*'s, and leave some."""
        night, lib = self.night, folder / "lib"
        if not self.is_drawn or not lib.exists():
            return
        traces = {path.name for path in lib.iterdir()} - {"kept"}
        traces |= {(lib / "kept").read_text()} - {_KEPT}
        if traces - {f"{owner}.cache"}:
            night.violate("a worktree has nothing of another task or check", f"{owner}: {traces}")
        (lib / f"{owner}.cache").touch()
        night.git(folder, "update-index", "--assume-unchanged", "lib/kept", may_fail=True)
        # Only a check's edit can stay hidden: the worker commits those of an agent.
        if owner.startswith("check"):
            (lib / "kept").write_text(f"{owner}.cache")

    def is_spare(self, folder):
        """Whether a check *folder* holds nothing but its shelf."""
        return self.is_drawn and [path.name for path in folder.iterdir()] == [".mesh-spare"]
