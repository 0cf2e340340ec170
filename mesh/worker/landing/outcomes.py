"""
How recent checks have ended in a set-up clone, in any of its processes.

This authorizes no push. It tells a changed environment from a broken target, and which check needs
a clean set-up.
"""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Final, NamedTuple

from mesh.storage.replacing import replace_file
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.worktrees.installed_files import read

_FILE: Final = "check-outcomes"
_KEPT_MAX: Final = 256


class Outcomes(NamedTuple):
    """What one check has done on one tree."""

    has_passed: bool = False
    failed_last: bool = False


def recall(repository: Repository, key: str) -> Outcomes:
    known = read(repository.state / _FILE) if repository.is_set_up else {}
    return Outcomes(*known.get(key, ()))


def remember(repository: Repository, key: str, *, passed: bool) -> None:
    if not repository.is_set_up:
        return
    with suppress(OSError), repository.lock(_FILE):
        known = read(repository.state / _FILE)
        before = Outcomes(*known.pop(key, ()))
        known[key] = Outcomes(passed or before.has_passed, not passed)
        replace_file(repository.state / _FILE, json.dumps(dict(list(known.items())[-_KEPT_MAX:])))
