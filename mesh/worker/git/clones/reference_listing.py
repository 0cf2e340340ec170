"""Listing a folder of git references again and again, without a process while it stays the same."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from attrs import define, field

from mesh.worker.git.clones.repository import Repository


@define
class ReferenceListing:
    """The references whose names start with *folder*, which ends in a slash."""

    repository: Repository
    folder: str
    _stamp: object = field(init=False, default=None)
    _listed: dict[str, str] = field(init=False, factory=dict)

    def read(self) -> dict[str, str]:
        # The stamp first, so that a change during the listing is seen the next time.
        if (stamp := self._take_stamp()) != self._stamp:
            self._listed = self.repository.references(self.folder)
            self._stamp = stamp
        return dict(self._listed)

    def _take_stamp(self) -> dict[Path, object]:
        """Describe the files in which git may keep these references: loose, packed or in tables."""
        common = self.repository.common
        stamp: dict[Path, object] = {}
        walk = os.walk(common / self.folder)
        loose = [Path(parent, name) for parent, _, names in walk for name in names]
        for path in (*loose, common / "reftable" / "tables.list"):
            with suppress(OSError):
                stamp[path] = path.read_bytes()
        with suppress(OSError):
            status = (common / "packed-refs").stat()
            stamp[common] = status.st_ino, status.st_size, status.st_mtime_ns
        return stamp
