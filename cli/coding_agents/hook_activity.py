"""
A record of which coding agents are set up on this machine, and when each hook last ran.

The time is the modification time of `hooks/AGENT/EVENT` in the home. This reveals a hook that an
agent silently ignores, and costs only a `touch`.
"""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from mesh.features.coding_agents.hook_formats import moment_of

#: The file that lists the folders in which an agent was set up, one per line.
FOLDERS_FILE: Final = "places"
#: The file whose time is the last hook timeout, and how long hooks then skip the node.
_TIMEOUT_FILE: Final = "late"
_SKIP_S: Final = 30.0


def record_call(home: Path, agent: str, event: str) -> None:
    """Record the time at which a coding agent called its hook for *event*. Raises OSError."""
    if not moment_of(event):
        return
    marker = home / "hooks" / agent / event
    try:
        marker.touch()
    except FileNotFoundError:
        marker.parent.mkdir(parents=True, exist_ok=True)
        marker.touch()


def has_timed_out(home: Path) -> bool:
    """Whether a coding agent's hook recently timed out waiting for the local node."""
    with suppress(FileNotFoundError):
        return 0 <= time.time() - (home / "hooks" / _TIMEOUT_FILE).stat().st_mtime < _SKIP_S
    return False


def record_timeout(home: Path) -> None:
    """
    Record that a hook timed out waiting for the node, so that hooks skip it for a while.

    Raises OSError.
    """
    (home / "hooks" / _TIMEOUT_FILE).touch()


def record_setup(home: Path, agent: str, folder: Path, *, is_set_up: bool) -> None:
    """Record that `mesh setup` has configured a coding agent in *folder*, or was undone there."""
    path = home / "hooks" / agent / FOLDERS_FILE
    before = path.read_text().splitlines() if path.exists() else []
    folders = [line for line in before if line != str(folder)]
    if is_set_up:
        folders.append(str(folder))
    path.parent.mkdir(parents=True, exist_ok=True)
    if folders:
        path.write_text("\n".join(folders) + "\n")
    else:
        path.unlink(missing_ok=True)
